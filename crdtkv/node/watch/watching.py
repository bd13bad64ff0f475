"""`Watching`: answers clients that watch keys.

A watch is a series of polls: the client sends its cursor, and the node answers with the next page after it, first of
the stored entries (the initial state), then of changes. So the only state that a node keeps for a watcher is a poll
that waits for a change, and a slow watcher costs it nothing. A watcher that returns too late, or after a restart of
this node, receives the initial state again. A key may be sent twice; none is skipped, because every cursor names the
change up to which everything was sent, and keys that the log has dropped are read from the store.

A node answers for the partitions of which it is a home replica that counts, like a read at `ONE`: it sends the entries
it holds, once they are durable here. When it does not count any more, it refuses polls, and the client uses another
replica. So it does when a bucket has moved away, and for older clients while it is stale (`giving_way`).

The log reports a key whose tombstone was collected, but the store cannot. So each page of a repeated scan is refused if
the horizon of its bucket has passed the time of the cursor (`wire.watch_cursor`). The first scan leaves out dead keys.

A drop leaves no tombstones to send, so it ends a watch: the node refuses the polls that wait, and the cursors from
before. A client that resumes at another replica, or after a restart, finds out by the generation that its polls name.
"""

from collections import deque
from collections.abc import Sequence
from functools import partial
from itertools import islice
from random import Random

from crdtkv.crdt.entry import may_expire
from crdtkv.crdt.packing import loaded
from crdtkv.crdt.visibility import bytes_at, is_visible_at
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded, Unavailable, WatchExpired
from crdtkv.node.kernel.agreed_time import TOLERANCE_MS
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.holdings import FULL_TEXT
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.kernel.requester import Withdrawals
from crdtkv.node.read.pages import read_page
from crdtkv.node.replica.disk_gate import WAIT_S, DiskGate, Need, Work, keys_in_partition
from crdtkv.node.replica.horizons import Horizons
from crdtkv.node.replica.key_index import partitions_with
from crdtkv.node.replica.replica import Replica
from crdtkv.node.requests.router import UNKNOWN
from crdtkv.node.watch.compared_times import ComparedTimes
from crdtkv.node.watch.expiry_schedule import ExpirySchedule
from crdtkv.node.watch.giving_way import GivingWay
from crdtkv.node.watch.log_times import LogTimes
from crdtkv.node.watch.waiting_polls import Poll, WaitingPolls
from crdtkv.ring.catalog import watched_bucket_dropped
from crdtkv.ring.partition_set import first_in, from_bits, mask_of
from crdtkv.ring.token import identity_in, partition_in
from crdtkv.storage.rows import data_row
from crdtkv.storage.store import SCAN_BYTES, Store
from crdtkv.wire.client_messages import ErrorReply, WatchReply, WatchRequest
from crdtkv.wire.key_range import MAX_PAGE_ROWS
from crdtkv.wire.sizes import SMALL, weight_of_item
from crdtkv.wire.table import weight_of
from crdtkv.wire.watch_cursor import NEW, UNSTATED, Cursor

MAX_WAIT_MS = 60_000
#: The most pages of the store, or changes, that one poll reads, so that a watcher of few keys does not block the node.
MAX_PAGES = 8
MAX_CHANGES = 10_000
#: The most polls that one step reads for; the others are deferred.
POLLS_A_STEP = 64
#: With more polls than this, one that is more changes behind than this searches the log by its prefixes.
SEARCH_FROM = 32


class Watching(Scheduled):
    """The polls of watching clients at one node."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        store: Store,
        keys: KeyCheck,
        random: Random,
        gate: DiskGate,
        horizons: Horizons,
        compared: ComparedTimes,
    ) -> None:
        self._compared = compared
        self._horizons = horizons
        self._times = LogTimes()
        self._giving_way = GivingWay(kernel)
        self._gate = gate
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._changes = replica.entries.changes
        self._store = store
        self._keys = keys
        self._random = random
        self._waiting = WaitingPolls(kernel.step.budget.watch_prefix_bytes)
        #: This step's polls, and the size of its pages; and the requests that came too late for it, with their sizes.
        self._polled = self._told_bytes = 0
        self._deferred: deque[tuple[Peer, WatchRequest, int]] = deque()
        self._deferred_bytes = 0
        self._expiries = ExpirySchedule()
        #: The latest wall clock time at which an entry with an expiry was sent.
        self._judged_ms = 0
        #: All waiting polls have received everything up to this change.
        self._looked_at = 0
        #: By the first shard of a placement: the partitions of this node, as a mask; under the epoch `_of_epoch`.
        self._homes: dict[int, int] = {}
        self._of_epoch = 0
        #: What decided, at the last `run_due`, which polls are served.
        self._served_before: tuple[int, bool] | None = None
        self._generations = self._cluster.generations
        #: By bucket that this process has seen dropped: the change from which cursors are valid.
        self._dropped_at: dict[bytes, int] = {}

    def __len__(self) -> int:
        """Return the number of waiting polls."""
        return len(self._waiting)

    def poll(self, peer: Peer, request: WatchRequest) -> None:
        """Answer with the next page after the client's cursor; if there is none, let the poll wait."""
        if not self._deferred and self._has_time:
            self._poll(peer, request, may_wait_for_disk=True)
        elif self._deferred_bytes < self._step.budget.watch_prefix_bytes:
            self._defer(peer, request)
        else:
            self._refuse(peer, request.id, Overloaded(FULL_TEXT))

    def follow(self) -> None:
        """End the watches of the buckets that were dropped since the last call."""
        before, self._generations = self._generations, self._cluster.generations
        for bucket in [name for name, generation in self._generations.items() if generation != before.get(name)]:
            self._dropped_at[bucket] = self._changes.skip()
            for number in self._waiting:
                if bucket in _buckets_of(self._waiting.get(number)):
                    poll = self._waiting.take(number)
                    self._refuse(poll.peer, poll.id, watched_bucket_dropped(bucket.decode()))

    def _defer(self, peer: Peer, request: WatchRequest) -> None:
        size = SMALL + weight_of_item([*request])
        self._deferred.append((peer, request, size))
        self._deferred_bytes += size

    @property
    def _has_room(self) -> bool:
        """Whether this step may read another page. Polls are handled before requests, and leave half to those."""
        return self._told_bytes < self._step.budget.answer_bytes // 2

    @property
    def _has_time(self) -> bool:
        return self._polled < POLLS_A_STEP and self._has_room

    def _poll(self, peer: Peer, request: WatchRequest, may_wait_for_disk: bool) -> None:
        self._polled += 1
        self._note_expired()  # the polls of a watcher that lags never wait
        try:
            poll = self._checked(peer, request)
            cursor = self._cursor(poll)
            if self._dropped_at:
                for bucket in _buckets_of(poll):
                    if cursor.since < self._dropped_at.get(bucket, 0):
                        raise watched_bucket_dropped(bucket.decode())
        except CrdtkvError as error:
            self._refuse(peer, request.id, error)
            return
        need = self._need_of(poll, cursor) if may_wait_for_disk and self._gate.page_rows else None
        if need is not None:
            resume = partial(self._poll, peer, request._replace(cursor=cursor.to_bytes()), False)
            refuse = partial(self._refuse, peer, request.id, Overloaded("the node's disk is overloaded: retry"))
            size = sum([len(prefix) for prefix in poll.prefixes])
            self._gate.hold(need, Work(peer, size, self._step.now.monotonic_s + WAIT_S, resume, refuse))
            return
        if self._tell(poll, cursor):
            return
        if request.wait_ms == 0:
            self._answer(poll, [], self._live(poll, self._changes.head))
        elif self._waiting.has_room_for(poll):
            self._waiting.add(poll)
        else:
            self._refuse(
                peer, request.id, Overloaded("this client or the node has too many watches: close some, or retry later")
            )

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Drop the waiting polls of watches that were closed; their clients expect no answer."""
        for peer, request_ids in withdrawals.requests.items():
            for request_id in request_ids:
                self._waiting.drop(peer, request_id)

    def client_gone(self, client: int) -> None:
        """Drop the polls of a client whose link is closed."""
        self._waiting.drop_all_of(client)
        self._giving_way.client_gone(client)
        if self._deferred:
            self._deferred = deque([item for item in self._deferred if item[0] != client])
            self._deferred_bytes = sum([item[2] for item in self._deferred])

    def next_timer(self) -> float | None:
        """Return when the next poll reaches its deadline, or something expires; None if no poll waits."""
        if self._deferred:
            return self._step.now.monotonic_s
        deadline_s = self._waiting.next_timer()
        expiry_ms = self._expiries.next_ms
        if deadline_s is None or expiry_ms is None:
            return deadline_s
        now = self._step.now
        return min(deadline_s, now.monotonic_s + max(0, expiry_ms - now.wall_ms) / 1000)

    def run_due(self) -> None:
        """Answer the polls that have changes now, or whose deadline has passed; called at the end of every step."""
        if self._waiting:
            self._refuse_what_is_not_served()
            self._note_expired()
        head, told = self._changes.head, self._looked_at
        if head != told:
            self._looked_at = head
            for number in self._concerned_behind(told):
                poll = self._waiting.take(number)
                cursor = self._live(poll, told)
                if self._has_time:
                    self._polled += 1
                    self._tell(poll, cursor)
                else:
                    self._defer(poll.peer, poll.request._replace(cursor=cursor.to_bytes(), wait_ms=0))
        for number in self._waiting.overdue(self._step.now.monotonic_s):
            poll = self._waiting.take(number)
            self._answer(poll, [], self._live(poll, head))
        while self._deferred and self._has_time:
            peer, request, size = self._deferred.popleft()
            self._deferred_bytes -= size
            self._poll(peer, request, may_wait_for_disk=True)
        self._polled = self._told_bytes = 0

    def _note_expired(self) -> None:
        """Enter the keys of which something has expired into the log of changes, which is then complete up to now."""
        now_ms, expiries = self._step.now.wall_ms, self._expiries
        if now_ms < self._judged_ms - TOLERANCE_MS:  # the clock was fast, so values were sent as expired too soon
            self._judged_ms = 0
            self._changes.drop_all()
        if expiries.forgotten_from_ms is not None and now_ms >= expiries.forgotten_from_ms:
            expiries.forgotten_from_ms = None
            self._changes.drop_all()
        for storage_key in expiries.take_due(now_ms):
            self._changes.note(storage_key)
        if not self._step.time.is_pending:
            self._times.note(self._changes.head, now_ms)

    def _checked(self, peer: Peer, request: WatchRequest) -> Poll:
        """Check a request.

        Raises:
            InvalidKey, InvalidRequest, UnknownBucket: it is malformed.
            Unavailable: this node does not answer for all of these partitions now.
        """
        prefixes, placements = self._keys.check_prefixes(request.prefixes)
        is_outdated = self._cluster.generation_error(prefixes[0], request.generation) is not None
        # A client that names generations finds the data center by itself, once it has heard of the bucket.
        if request.generation is None:
            for first in placements:
                layout = self._cluster.shards.layout_of(first)
                has_moved = layout is not None and bool(layout.label)
                if not has_moved and not self._cluster.takes_requests(first):
                    where = ", ".join(self._cluster.holders(first))
                    raise InvalidRequest(
                        f"data center {self._cluster.datacenter} does not store this bucket: watch {where}"
                    )
        mask = from_bits(request.partitions, self._cluster.ring.partitions)
        if mask & ~self._served(placements) or is_outdated:
            raise self._cluster.standing.refusal(1)
        limit = min(max(request.limit, 1), MAX_PAGE_ROWS)
        wait_s = min(request.wait_ms, MAX_WAIT_MS) / 1000
        deadline_s = self._step.now.monotonic_s + wait_s
        poll = Poll(peer, request.id, prefixes, mask, limit, deadline_s, request, Cursor.from_bytes(request.cursor))
        if self._giving_way.refuses(poll, placements, is_new=poll.cursor.log != self._changes.identity):
            raise Unavailable.because("the node is missing writes: watch another replica")
        return poll

    def _cursor(self, poll: Poll) -> Cursor:
        """Return the cursor of a poll; the beginning, if it belongs to another log."""
        cursor = poll.cursor
        if cursor.log != self._changes.identity or cursor.since > self._changes.head:
            return self._beginning(poll, min(cursor.as_of_ms, cursor.compared_ms))
        return cursor

    def _beginning(self, poll: Poll, as_of_ms: int) -> Cursor:
        if self._changes.identity is None:
            self._changes.begin(self._random.getrandbits(64), self._has_ended)
        self._step.stats.count("watch_scans_begun")
        from_ms = self._present_ms(poll) if as_of_ms >= UNSTATED else as_of_ms
        return self._live(poll, self._changes.head)._replace(partition=0, as_of_ms=from_ms, skips_dead=as_of_ms == NEW)

    def _live(self, poll: Poll, since: int) -> Cursor:
        """Return the cursor of a watcher that has completed its scan, and has the changes up to `since`."""
        assert self._changes.identity is not None
        as_of_ms = self._times.of(since)
        if as_of_ms is None:
            as_of_ms = min(poll.cursor.as_of_ms, self._present_ms(poll))
        elif as_of_ms == self._step.now.wall_ms:
            as_of_ms = self._present_ms(poll)
        return Cursor(self._changes.identity, since, as_of_ms=as_of_ms)

    def _present_ms(self, poll: Poll) -> int:
        """Return the time of what is stored now, which no horizon has passed, whatever the clock says."""
        return max(self._step.now.wall_ms, self._horizon_ms(poll))

    def _horizon_ms(self, poll: Poll) -> int:
        return max([self._horizons.of(bucket.decode()) for bucket in set(_buckets_of(poll))])

    def _has_ended(self, storage_key: bytes) -> bool:
        tombstones = self._replica.entries.tombstones
        noted = tombstones.get(storage_key) if len(tombstones) else None
        return noted is not None and 0 < noted.ended_ms < self._step.now.wall_ms

    def _need_of(self, poll: Poll, cursor: Cursor) -> Need | None:
        """Return the cold rows of the next page, None if there are none."""
        partitions, limit = self._cluster.ring.partitions, min(poll.limit, self._gate.page_rows)
        if cursor.partition is None:
            changed = self._changed(poll, cursor.since)
            return self._gate.need_of_keys([key for _, key in changed if self._concerns(poll, key)][:limit], False)
        found: list[bytes] = []
        mask = poll.mask & partitions_with(self._store, poll.prefixes, partitions)
        partition, after = first_in(mask, cursor.partition), cursor.after
        for _ in range(MAX_PAGES):
            if partition is None or len(found) >= limit:
                break
            found += keys_in_partition(self._store, partition, poll.prefixes, after)
            partition, after = first_in(mask, partition + 1), b""
        return self._gate.need_of_rows([data_row(key) for key in found[:limit]])

    def _changed(self, poll: Poll, since: int) -> list[tuple[int, bytes]]:
        """Return up to `MAX_CHANGES` changes after `since`; some that do not concern the poll may be left out."""
        lag = self._changes.head - since
        if lag > SEARCH_FROM and len(self._waiting) + len(self._deferred) > SEARCH_FROM:
            found = self._changes.matching(since, poll.prefixes, min(lag, MAX_CHANGES))
            if found is not None:
                return found
        return list(islice(self._changes.behind(since), MAX_CHANGES))

    def _concerns(self, poll: Poll, storage_key: bytes) -> bool:
        if not identity_in(storage_key).startswith(poll.prefixes):
            return False
        return bool(poll.mask >> partition_in(storage_key, self._cluster.ring.partitions) & 1)

    def _tell(self, poll: Poll, cursor: Cursor) -> bool:
        """Answer with the next page, or refuse if there is no room for one; return False if there is none."""
        if self._step.awaits_sync or not self._has_room:
            self._refuse(poll.peer, poll.id, Overloaded(FULL_TEXT))
            return True
        if cursor.partition is None and cursor.since < self._changes.floor:
            cursor = self._beginning(poll, self._live(poll, cursor.since).as_of_ms)
        if cursor.partition is None:
            return self._tell_changed(poll, cursor.since)
        error = None if cursor.skips_dead else self._scan_error(poll, cursor.as_of_ms)
        if error is None:
            self._tell_stored(poll, cursor, cursor.partition)
        else:
            self._refuse(poll.peer, poll.id, error)
        return True

    def _scan_error(self, poll: Poll, as_of_ms: int) -> CrdtkvError | None:
        """Return the refusal of a scan that must report all deletes from a time on, None if the store has them."""
        if as_of_ms < self._horizon_ms(poll):
            return WatchExpired(
                "the watch cannot continue, because its position is older than the bucket's grace period (gc_grace_s) "
                "or from before cluster version 5, and deletes since then may be forgotten: watch again without a "
                "token, and discard the keys that do not arrive before it has caught up"
            )
        if self._cluster.features.barriers and not self._horizons.can_judge(as_of_ms):
            return Unavailable.because("the node has yet to learn which deletes were collected: retry")
        return None

    def _tell_stored(self, poll: Poll, cursor: Cursor, start: int) -> None:
        """Answer with the next page of a scan, from partition `start` on. Skipped keys count toward its limit."""
        partitions, after = self._cluster.ring.partitions, cursor.after
        rows: list[object] = []
        count = size = 0
        # Keys that a skipped partition gets later are in the log of changes.
        mask = poll.mask & partitions_with(self._store, poll.prefixes, partitions)
        partition = first_in(mask, start)
        for _ in range(MAX_PAGES):
            if partition is None or _is_full(poll, count, size):
                break
            room = poll.limit - count
            page, end = read_page(self._store, partitions, partition, poll.prefixes, after, room)
            told = [row for row in page if self._exists(row[1])] if cursor.skips_dead else page
            rows += [[identity_in(storage_key), self._shown(storage_key, entry)] for storage_key, entry in told]
            count += len(page)
            size += sum(len(entry) for _, entry in page)
            if end is None:
                partition, after = first_in(mask, partition + 1), b""
            else:
                after = end
        if partition is None:
            self._answer(poll, rows, self._live(poll, cursor.since))
        else:
            self._answer(poll, rows, cursor._replace(partition=partition, after=after))

    def _exists(self, encoded: bytes) -> bool:
        if may_expire(encoded):
            self._judged_ms = max(self._judged_ms, self._step.now.wall_ms)
        return is_visible_at(encoded, self._replica.expiry_now)

    def _tell_changed(self, poll: Poll, since: int) -> bool:
        """Answer with a page of the changes after `since`; return False if there are none."""
        changed = self._changed(poll, since)
        position = self._changes.head if len(changed) < MAX_CHANGES else changed[-1][0]
        rows: list[object] = []
        size = 0
        for number, storage_key in changed:
            if self._concerns(poll, storage_key):
                entry = self._shown(storage_key, self._replica.entries.read(storage_key)[0])
                rows.append([identity_in(storage_key), entry])
                size += len(entry or b"")
                if _is_full(poll, len(rows), size):
                    position = number
                    break
        if not rows and position == self._changes.head:
            return False
        self._answer(poll, rows, self._live(poll, position))
        return True

    def _shown(self, storage_key: bytes, encoded: bytes | None) -> bytes | None:
        """Return what a watch gets of an entry now; note when more of it expires."""
        if encoded is None or not may_expire(encoded):
            self._expiries.forget(storage_key)
            return encoded
        entry = self._replica.entries.cached_as(storage_key, encoded) or loaded(encoded)
        self._expiries.note(storage_key, entry, self._step.now.wall_ms)
        self._judged_ms = max(self._judged_ms, self._step.now.wall_ms)
        return bytes_at(entry, self._replica.expiry_now)

    def _concerned_behind(self, number: int) -> list[int]:
        """Return the numbers of the polls that wait for a key that changed after change `number`."""
        if not self._waiting or number < self._changes.floor:
            return list(self._waiting)
        partitions = self._cluster.ring.partitions
        found: dict[int, None] = {}
        for _, storage_key in self._changes.behind(number):
            found.update(
                dict.fromkeys(self._waiting.for_key(identity_in(storage_key), partition_in(storage_key, partitions)))
            )
        return list(found)

    def _served(self, placements: Sequence[int]) -> int:
        """Return the partitions, as a mask, of which this node holds all buckets with these placements, and counts."""
        cluster = self._cluster
        if not cluster.may.serve:
            return 0
        if self._of_epoch != cluster.epoch:
            self._of_epoch, self._homes = cluster.epoch, {}
        served = -1
        for first in placements:
            if first not in self._homes:
                partitions = range(cluster.ring.partitions)
                self._homes[first] = mask_of(one for one in partitions if cluster.serves(first + one))
            served &= self._homes[first] if cluster.takes_requests(first) else 0
        return served

    def _refuse_what_is_not_served(self) -> None:
        cluster = self._cluster
        now = cluster.epoch, cluster.may.serve
        if now != self._served_before:
            self._served_before = now
            for number in self._waiting:
                waiting = self._waiting.get(number)
                if waiting.mask & ~self._served([cluster.shards.first_of(one) for one in _buckets_of(waiting)]):
                    poll = self._waiting.take(number)
                    self._refuse(poll.peer, poll.id, cluster.standing.refusal(1))

    def _answer(self, poll: Poll, rows: list[object], cursor: Cursor) -> None:
        """Answer when everything this node holds is durable: rows may have been written in this very step."""
        position = cursor.since if cursor.partition is None else None
        compared_ms = min([self._compared.of(bucket, cursor.since) for bucket in set(_buckets_of(poll))])
        encoded = cursor._replace(compared_ms=compared_ms).to_bytes(self._cluster.features.timed_cursors)
        reply = WatchReply(poll.id, rows, encoded, position, self._changes.head)
        weight = weight_of(reply)
        self._told_bytes += weight
        self._step.effects.send_all_when_durable(poll.peer, [reply], weight)
        self._step.stats.count("watch_changes_sent", len(rows))

    def _refuse(self, peer: Peer, number: int, error: CrdtkvError) -> None:
        if not isinstance(error, Unavailable):  # that only sends the watch to another replica
            self._step.stats.request("watch", UNKNOWN, error.code, 0.0)
        self._step.effects.send(peer, ErrorReply.of(number, error))


def _buckets_of(poll: Poll) -> list[bytes]:
    return [prefix.partition(b"\0")[0] for prefix in poll.prefixes]


def _is_full(poll: Poll, rows: int, size_bytes: int) -> bool:
    return rows >= poll.limit or size_bytes >= SCAN_BYTES
