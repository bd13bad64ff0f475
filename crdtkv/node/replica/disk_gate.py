"""`DiskGate`: holds back the work that would make a step wait for the disk.

Work waits while the host reads its cold rows (`Effects.fetch`, `Fetched`), and work that writes also waits while the
store is stalled. Then it runs as if it had only just arrived: nothing about it was checked or decided before, so to
the protocol the wait is a delay in the network. Nothing overtakes a waiting write of the same key.

Work is refused if too much is waiting, or when it has waited too long. While the disk keeps up, the gate is not
`is_active` and is not consulted.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Final

from crdtkv.errors import CrdtkvError, StorageError
from crdtkv.node.kernel.events import Fetched, Peer
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import MAX_PREFIX_BYTES, prefixes_in
from crdtkv.node.kernel.requester import Withdrawals
from crdtkv.node.replica.key_index import identities_between, is_indexed, matching
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.ring.token import MAX_PARTITIONS, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.patching import PatchingStore
from crdtkv.storage.read_ahead import Slot
from crdtkv.storage.store import SCAN_BYTES, Store
from crdtkv.wire.key_range import prefix_end
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import (
    ReadPartition,
    ReadRange,
)
from crdtkv.wire.table import ROWS, WRITES

# The storage keys that a request will read, for `disk_gate`; the request has not been validated yet.

#: The most index rows that are read to find the entries of a page.
INDEX_ROWS_MAX: Final = 2_048

#: The requests for a replica's page, whose keys the key index knows.
PAGED: Final = frozenset((ReadRange, ReadPartition))


def storage_keys_of(identities: Iterable[object]) -> list[bytes]:
    """Return the storage keys of those identities that may be valid."""
    return [storage_key_of(one) for one in identities if type(one) is bytes and len(one) <= MAX_PREFIX_BYTES]


def keys_of_page(store: Store, request: Any, at_most: int) -> list[bytes]:
    """Return the first storage keys of the page that one of `PAGED` asks for; none if the index cannot tell.

    Raises:
        StorageError: the index could not be read.
    """
    limit = min(max(request.limit, 1), at_most, INDEX_ROWS_MAX)
    try:
        prefixes = prefixes_in(request.prefixes)
        if isinstance(request, ReadRange):
            return _of_range(store, request, prefixes, limit)
    except StorageError:
        raise
    except CrdtkvError:
        return []
    if not 0 <= request.partition < MAX_PARTITIONS:
        return []
    return keys_in_partition(store, request.partition, prefixes, request.after)[:limit]


def keys_in_partition(store: Store, partition: int, prefixes: tuple[bytes, ...], after: bytes) -> list[bytes]:
    """Return the storage keys above `after` with one of the prefixes, in order; none if they are too many to sort."""
    found = matching(store, rows.partition_index(partition), prefixes, INDEX_ROWS_MAX) or []
    return sorted([key for key in map(storage_key_of, found) if key > after])


def _of_range(store: Store, request: Any, prefixes: tuple[bytes, ...], limit: int) -> list[bytes]:
    if request.skips_at is not None or not is_indexed(store):
        return []
    found: set[bytes] = set()
    for prefix in prefixes:
        start, stop = max(request.start, prefix), min(request.stop, prefix_end(prefix))
        found.update(identities_between(store, rows.KEY_INDEX, start, stop, limit, request.reverse))
    return [storage_key_of(identity) for identity in sorted(found, reverse=request.reverse)[:limit]]


#: The bounds on what waits: messages, and rows that are being read or kept. `MemoryBudget` bounds their bytes.
WAITING_MAX: Final = 4_096
ROWS_MAX: Final = 16_384
#: The longest wait of a client's request, and of other work, which comes in larger batches.
REQUEST_WAIT_S: Final = 1.0
WAIT_S: Final = 5.0
#: A step resumes work on about this many keys; the rest waits for the next step.
KEYS_A_STEP: Final = 256
#: How often a stalled store is asked whether it has caught up.
STALL_POLL_S: Final = 0.01
#: The refusal of a request that the disk has no time for.
DISK_TEXT: Final = "the node's disk is overloaded: back off and retry"
DISK_RETRY_MS: Final = 100


class Need:
    """Why work must wait: it uses the storage `keys`, of which it reads the `cold` rows, and perhaps `writes` them."""

    __slots__ = ("cold", "keys", "writes")

    def __init__(self, keys: list[bytes], cold: list[bytes], writes: bool) -> None:
        self.keys = keys
        self.cold = cold
        self.writes = writes


class Work:
    """What the gate holds: it calls `resume`, or `refuse` at `until_s` (monotonic), or neither if the peer is gone.

    `numbers` are the ids by which a client can withdraw it.
    """

    __slots__ = ("numbers", "peer", "refuse", "resume", "size", "until_s")

    def __init__(
        self,
        peer: Peer | None,
        size: int,
        until_s: float,
        resume: Callable[[], None],
        refuse: Callable[[], None],
        numbers: range = range(0),
    ) -> None:
        self.peer = peer
        self.numbers = numbers
        self.size = size
        self.until_s = until_s
        self.resume = resume
        self.refuse = refuse


class _Waiter:
    __slots__ = ("need", "slots", "unread", "work")

    def __init__(self, need: Need, work: Work, slots: list[Slot]) -> None:
        self.need = need
        self.work = work
        self.slots = slots
        self.unread = [*slots]

    def has_rows(self) -> bool:
        while self.unread and self.unread[-1].is_read:
            self.unread.pop()
        return not self.unread


class DiskGate(Scheduled):
    """The work of one node that waits for its disk, in the order of arrival."""

    def __init__(self, kernel: Kernel, store: PatchingStore, entries: StoredEntries) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._ahead = store.ahead
        self._entries = entries
        self._gauge = store.gauge
        entries.index.defers = self._defers_check
        self._waiting: list[_Waiter] = []
        self.waiting_bytes = 0
        #: The number of waiting writes of each storage key.
        self._writing: dict[bytes, int] = {}
        self._is_stalled = False
        #: Whether a waiter may be ready, and the earliest time at which one may have to be refused.
        self._has_news = False
        self._expires_at = 0.0
        #: Whether the last `run_due` resumed anything.
        self.has_resumed = False

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def is_active(self) -> bool:
        """Whether any work might have to wait now."""
        return self._gauge.is_slow or self._is_stalled or bool(self._writing)

    @property
    def page_rows(self) -> int:
        """The number of entries that are likely to fill a page; 0 while the disk is fast, and no page has to wait."""
        return SCAN_BYTES // max(self._ahead.value_bytes, 1) + 1 if self._gauge.is_slow else 0

    def page_bytes(self, limit: int) -> int:
        """Return the likely size of a page of at most `limit` rows that waits for the disk; 0 if none has to."""
        return min(limit, self.page_rows) * self._ahead.value_bytes

    def begin_step(self) -> None:
        """Find out whether writes must wait in this step."""
        if self._gauge.is_stalled() != self._is_stalled:
            self._is_stalled = not self._is_stalled
            self._has_news = True

    def need_of(self, messages: Sequence[Message]) -> Need | None:
        """Return why messages must wait, None if they may be handled now.

        Raises:
            StorageError: the disk failed.
        """
        keys: list[bytes] = []
        writes = False
        for message in messages:
            row = ROWS[type(message)]
            if row.keys is not None:
                keys += storage_keys_of(row.keys(message))
                writes = writes or bool(row.traits & WRITES)
            elif type(message) in PAGED and self._gauge.is_slow:
                need = self.need_of_rows([*map(rows.data_row, keys_of_page(self._store, message, self.page_rows))])
                if need is not None:
                    return need
        return self.need_of_keys(keys, writes)

    def need_of_keys(self, keys: list[bytes], writes: bool) -> Need | None:
        """Return why work on these storage keys must wait, None if it may be done now.

        Raises:
            StorageError: the disk failed.
        """
        must_wait = writes and self._is_stalled and bool(keys)
        cold: list[bytes] = []
        reads_notes = writes and len(self._entries.tombstones) > 0
        for key in keys:
            must_wait = must_wait or key in self._writing
            is_cached = self._entries.is_cached(key)
            if (is_cached and not reads_notes) or not self._gauge.is_slow:
                continue
            if not self._cluster.is_home(self._cluster.shards.shard_of(key)):
                continue
            if not is_cached and self._is_cold(rows.data_row(key)):
                cold.append(rows.data_row(key))
            if reads_notes and self._is_cold(rows.tombstone_row(key)):
                cold.append(rows.tombstone_row(key))
        return Need(keys, cold, writes) if must_wait or cold else None

    def need_of_rows(self, wanted: list[bytes]) -> Need | None:
        """Return why work that reads these rows from the store, past the entry cache, must wait; None if it need not.

        Raises:
            StorageError: the disk failed.
        """
        cold = [row for row in wanted if self._is_cold(row)]
        return Need([], cold, False) if cold else None

    def hold(self, need: Need, work: Work) -> None:
        """Begin to read the cold rows and let the work wait; refuse it at once if there is no room."""
        is_full = self.waiting_bytes >= self._step.budget.disk_wait_bytes
        if is_full or len(self._waiting) >= WAITING_MAX or len(self._ahead.slots) >= ROWS_MAX:
            self._refuse(work)
        else:
            self._add(need, work)

    def serve_own(self, request: Message, resume: Callable[[], None], refuse: Callable[[], None]) -> None:
        """Gate a request that a coordinator makes of its own replica, so that the other replicas read meanwhile.

        Raises:
            StorageError: the disk failed.
        """
        self.run_or_hold(self.need_of([request]) if self.is_active else None, REQUEST_WAIT_S, resume, refuse)

    def run_or_hold(
        self, need: Need | None, wait_s: float, resume: Callable[[], None], refuse: Callable[[], None]
    ) -> None:
        """Do the node's own work now if it has no `need`, else hold it for at most `wait_s`."""
        if need is None:
            resume()
        else:
            self.hold(need, Work(None, 0, self._step.now.monotonic_s + wait_s, resume, refuse))

    def defers(self, wanted: list[bytes], resume: Callable[[], None], give_up: Callable[[], None]) -> bool:
        """Hold a background job and return True if any of its rows is cold. There is always room: jobs are few."""
        cold = self._cold_among(wanted)
        if cold:
            self._add(Need([], cold, False), Work(None, 0, self._step.now.monotonic_s + WAIT_S, resume, give_up))
        return bool(cold)

    def _add(self, need: Need, work: Work) -> None:
        slots = [self._ahead.want(row, self._step.effects.fetch) for row in need.cold]
        self._expires_at = min(self._expires_at, work.until_s) if self._waiting else work.until_s
        waiter = _Waiter(need, work, slots)
        self._waiting.append(waiter)
        self.waiting_bytes += work.size
        if slots:
            self._step.stats.count("disk_read_waits")
            self._has_news = self._has_news or waiter.has_rows()
        if need.writes:
            self._step.stats.count("disk_write_waits", int(self._is_stalled))
            for key in need.keys:
                self._writing[key] = self._writing.get(key, 0) + 1

    def fetched(self, event: Fetched) -> None:
        """Take rows that the host has read."""
        self._ahead.arrived(event.rows, event.values)
        self._has_news = True

    def forget(self, peer: Peer) -> None:
        """Drop the messages of a link that has ended, as if they had been lost with it."""
        self._drop(lambda work: work.peer == peer)

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Drop the requests whose callers have gone."""
        self._drop(lambda work: work.peer is not None and withdrawals.drops(work.peer, work.numbers))

    def _drop(self, is_gone: Callable[[Work], bool]) -> None:
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            if is_gone(waiter.work):
                self._has_news = True
                self._leave(waiter)
            else:
                self._waiting.append(waiter)

    def run_due(self) -> None:
        """Resume the work that can proceed, and refuse what has waited too long."""
        self.has_resumed = False
        if not self._waiting or not (self._has_news or self._step.now.monotonic_s >= self._expires_at):
            return
        self._has_news = False
        now_s, left = self._step.now.monotonic_s, KEYS_A_STEP
        waiting, self._waiting = self._waiting, []
        blocked: set[bytes] = set()
        for waiter in waiting:
            need, work = waiter.need, waiter.work
            if now_s >= work.until_s:
                self._refuse(work)
                self._leave(waiter)
                continue
            is_ready = waiter.has_rows() and not (need.writes and self._is_stalled) and blocked.isdisjoint(need.keys)
            if is_ready and left > 0:
                left -= max(len(need.keys), len(need.cold))
                self.has_resumed = True
                try:
                    work.resume()
                except CrdtkvError as error:
                    self._step.contain(error)
                self._leave(waiter)
                continue
            self._has_news = self._has_news or is_ready
            self._expires_at = min(self._expires_at, work.until_s) if self._waiting else work.until_s
            self._waiting.append(waiter)
            if need.writes:
                blocked.update(need.keys)

    def next_timer(self) -> float | None:
        """Return when waiting work must be looked at without an event."""
        if not self._waiting:
            return None
        now_s = self._step.now.monotonic_s
        if self._has_news:
            return now_s
        return min(self._expires_at, now_s + STALL_POLL_S) if self._is_stalled else self._expires_at

    def _defers_check(self, wanted: list[bytes], check: Callable[[], None]) -> bool:
        """As `defers`, for checks of the scrub, which are left out if there is no room."""
        cold = self._cold_among(wanted)
        if cold:
            self.hold(Need([], cold, False), Work(None, 0, self._step.now.monotonic_s + WAIT_S, check, lambda: None))
        return bool(cold)

    def _cold_among(self, wanted: list[bytes]) -> list[bytes]:
        if not self._gauge.is_slow:
            return []
        is_cached = self._entries.is_cached
        return [
            row
            for row in wanted
            if not (rows.is_data(row) and is_cached(rows.storage_key_in(row))) and self._is_cold(row)
        ]

    def _is_cold(self, row: bytes) -> bool:
        """Return whether a row needs a slot: also if it has one, so that the slot stays until it is used."""
        return row in self._ahead.slots or self._gauge.is_cold(row)

    def _refuse(self, work: Work) -> None:
        self._step.stats.count("disk_waits_refused")
        work.refuse()

    def _leave(self, waiter: _Waiter) -> None:
        self.waiting_bytes -= waiter.work.size
        for slot in waiter.slots:
            self._ahead.release(slot)
        if waiter.need.writes:
            for key in waiter.need.keys:
                self._writing[key] -= 1
                if not self._writing[key]:
                    del self._writing[key]


class Preread:
    """Runs a recurring background job when the rows that it is about to read have been read (`DiskGate`).

    The next round of one job. While it `is_waiting`, the job needs no timer, and `run` does nothing.
    """

    def __init__(self, gate: DiskGate) -> None:
        self._gate = gate
        self.is_waiting = False

    def run(self, wanted: Callable[[], list[bytes]], job: Callable[[], None]) -> None:
        """Call `job` now, or when the cold ones of the `wanted` rows are read, or not at all if that takes too long.

        Anything may have changed by then, so the job must check its own conditions.
        """
        if self.is_waiting:
            return
        self.is_waiting = self._gate.is_active and self._gate.defers(wanted(), partial(self._resume, job), self._end)
        if not self.is_waiting:
            job()

    def _resume(self, job: Callable[[], None]) -> None:
        self._end()
        job()

    def _end(self) -> None:
        self.is_waiting = False
