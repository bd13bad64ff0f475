"""`Coordinator`: handles the reads, queries and scans of clients (`mutation_flow` handles the writes).

Every request takes the same steps: check it, place it on the ring, forward it if other nodes answer for the key
(`router`), refuse it if the level cannot be met or the node is full, and only then begin a call.

`LINEARIZABLE` is the protocol of Attiya, Bar-Noy and Dolev. A write first reads a majority, which gives it a timestamp
above all that was written before, then writes to a majority. A read returns only a value that a majority holds, after a
write-back if need be. Home replicas count, fallback replicas and learners do not, and all of them use one ring epoch.
Values must be ordered by that timestamp alone, so this level is for registers.

Source: Attiya, Bar-Noy, Dolev, "Sharing Memory Robustly in Message-Passing Systems" (1995).
"""

from collections.abc import Sequence
from functools import partial

from crdtkv.causality.dot import Dot
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.queries import Query, prepare, query_from_wire
from crdtkv.crdt.visibility import is_visible_at
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded, ReadTimeout, StaleReplica, Unavailable
from crdtkv.node.geo_rpc.remote_calls import RemoteQuorums
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.requester import Requester, requester_of
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.read.background_read_repair import BackgroundReadRepair
from crdtkv.node.read.digest_reading import ClientRead, DigestReads, Shown
from crdtkv.node.read.pages import PageRequest, Pages, RangePage
from crdtkv.node.replica.expiry_queue import ENTRY_BYTES_MIN
from crdtkv.node.replica.replica import Replica
from crdtkv.node.requests.router import UNKNOWN, RequestRouter, check_linearizable, deadline_of
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.wire.client_messages import (
    EntriesReply,
    GetRequest,
    MutateReply,
    QueryReply,
    QueryRequest,
    RangeRequest,
    ScanReply,
    ScanRequest,
    WaitRequest,
)
from crdtkv.wire.compat.requests import UNINDEXED
from crdtkv.wire.key_range import MAX_PAGE_ROWS, KeyRange

#: The largest answer to several reads, in bytes.
RUN_BYTES = 256 * 1024


class Coordinator:
    """The reads and scans that clients send to one node."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        router: RequestRouter,
        quorum_calls: QuorumCalls,
        digest_reads: DigestReads,
        pages: Pages,
        elsewhere: RemoteQuorums,
        background: BackgroundReadRepair,
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._router = router
        self._quorum_calls = quorum_calls
        self._digest_reads = digest_reads
        self._pages = pages
        self._elsewhere = elsewhere
        self._background = background

    def get(self, peer: Peer, request: GetRequest) -> None:
        """Answer reads; consecutive reads that this replica can answer alone are answered at once, in one message."""
        step = self._step
        first_id, identities, level_text, timeout_ms, generation = request
        try:
            level = self._router.level(level_text)
        except CrdtkvError as error:
            for number in range(first_id, first_id + len(identities)):
                requester_of(step, peer, number, "get", UNKNOWN, b"").refuse(step, error)
            return
        run: list[object] = []
        run_id = first_id
        run_bytes = factor = required = 0
        may_answer_alone = not level.spans_datacenters and self._cluster.standing.reads
        has_room = step.has_room_for(peer)
        for number, identity in enumerate(identities, first_id):
            requester: Requester | None = None
            try:
                key = self._router.keys.from_client(identity)
                self._cluster.check_generation(key.identity, generation)
                if not has_room:
                    raise Overloaded("too much data was requested at once: read the pending responses, then retry")
                if self._cluster.factor(key.shard) != factor:
                    factor = self._cluster.factor(key.shard)
                    required = level.read_quorum(factor) if factor else 0
                if required == 1 and may_answer_alone and self._cluster.answers_alone(key.shard):
                    entry, is_durable = self._replica.shown(key.storage_key)
                    if is_durable:
                        run.append(entry)
                        if entry is not None:
                            run_bytes += len(entry)
                        if run_bytes >= RUN_BYTES:
                            self._answer_run(peer, request, run_id, run, level.name)
                            run, run_id, run_bytes = [], number + 1, 0
                            has_room = step.has_room_for(peer)
                        continue
                    requester = requester_of(step, peer, number, "get", level.name, key.identity)
                    requester.reply(step, EntriesReply(number, [entry]), is_durable=False)
                else:
                    requester = requester_of(step, peer, number, "get", level.name, key.identity)
                    self._get_with_others(requester, key, level, required, timeout_ms, generation)
            except CrdtkvError as error:
                if requester is not None:
                    requester.release(step)
                requester_of(step, peer, number, "get", level.name, b"").refuse(step, error)
            self._answer_run(peer, request, run_id, run, level.name)
            run, run_id, run_bytes = [], number + 1, 0
            has_room = step.has_room_for(peer)
        self._answer_run(peer, request, run_id, run, level.name)

    def query(self, peer: Peer, request: QueryRequest) -> None:
        """Read a key as `get` does, and answer with the result of a query in place of the entry."""
        step, cluster, entries = self._step, self._cluster, self._replica.entries
        requester = requester_of(step, peer, request.id, "get", self._router.label(request.level), request.identity)
        try:
            level = self._router.level(request.level)
            key = self._router.keys.from_client(request.identity)
            cluster.check_generation(key.identity, request.generation)
            query = query_from_wire(key.type_tag, request.query)
            factor = cluster.factor(key.shard)
            required = level.read_quorum(factor) if factor else 0
            is_alone = required == 1 and not level.spans_datacenters and not level.is_linearizable
            if is_alone and cluster.standing.reads and cluster.answers_alone(key.shard):
                entry = entries.get(key.storage_key)
                self._prepare(key, query)
                self._answer_query(requester, key, query, entry, entries.commits.is_durable(key.storage_key))
                self._background.answered([key.identity], 0, 1)
            else:
                self._get_with_others(requester, key, level, required, request.timeout_ms, request.generation, query)
        except CrdtkvError as error:
            requester.refuse(step, error)

    def scan(self, peer: Peer, request: ScanRequest) -> None:
        """Answer with one page of one partition."""
        step, router, ring, epoch = self._step, self._router, self._cluster.ring, self._cluster.epoch
        requester = requester_of(step, peer, request.id, "scan", router.label(request.level), b"")

        def reply(found: list[tuple[bytes, bytes | None]], after: bytes | None) -> None:
            if not self._refuses_dropped(requester, prefixes[0], request.generation, epoch):
                # Rows of a page may not be durable yet: the answer waits for all writes so far.
                requester.reply(step, ScanReply(request.id, self._as_of_now(found), after), is_durable=False)

        try:
            level = router.level(request.level)
            prefixes, placements = router.keys.check_prefixes(request.prefixes)
            self._cluster.check_generation(prefixes[0], request.generation)
            shard = placements[0] + request.partition
            if request.partition >= ring.partitions:
                raise InvalidRequest(f"the partition must be less than {ring.partitions}, not {request.partition}")
            _check_scan(level, placements)
            if router.forward_elsewhere(requester, request, prefixes[0], shard):
                return
            required = level.read_quorum(self._cluster.factor(shard))
            if router.forward(requester, request, shard, level, required):
                return
            router.check_filled(required)
            router.check_room_for_page()
        except CrdtkvError as error:
            requester.refuse(step, error)
            return
        deadline_s = deadline_of(requester, request.timeout_ms)
        size = self._pages.scan(
            PageRequest(request.partition, prefixes, request.after, min(max(request.limit, 1), MAX_PAGE_ROWS)),
            shard,
            required,
            deadline_s,
            then=reply,
            failed=partial(self._failed, requester, epoch, deadline_s),
        )
        requester.hold(step, size)

    def read_range(self, peer: Peer, request: RangeRequest) -> None:
        """Answer with one page of a key range."""
        step, router, epoch = self._step, self._router, self._cluster.epoch
        requester = requester_of(step, peer, request.id, "scan", router.label(request.level), b"")

        def reply(found: list[tuple[bytes, bytes | None]], end: bytes | None) -> None:
            if not self._refuses_dropped(requester, prefixes[0], request.generation, epoch):
                if request.expired:
                    shown = self._expired_keys(found)
                else:
                    shown = self._live_keys(found) if request.keys_only else self._as_of_now(found)
                requester.reply(step, ScanReply(request.id, shown, end), is_durable=False)

        try:
            level = router.level(request.level)
            prefixes, placements = router.keys.check_prefixes(request.prefixes)
            self._cluster.check_generation(prefixes[0], request.generation)
            _check_scan(level, placements)
            if not self._cluster.features.key_index:
                reply([], UNINDEXED)
                return
            if router.forward_elsewhere(requester, request, prefixes[0], placements[0]):
                return
            required = level.read_quorum(self._cluster.factor(placements[0]))
            router.check_filled(required)
            router.check_room_for_page()
        except CrdtkvError as error:
            requester.refuse(step, error)
            return
        keys = KeyRange(prefixes, request.start, request.stop, request.reverse)
        page = RangePage(keys, min(max(request.limit, 1), MAX_PAGE_ROWS), placements[0])
        if request.skips:
            self._pages.skip_range(page, self._replica.expiry_now, reply)
            return
        deadline_s = deadline_of(requester, request.timeout_ms)
        failed = partial(self._failed, requester, epoch, deadline_s)
        requester.hold(step, self._pages.read_range(page, required, deadline_s, reply, failed))

    def _get_with_others(
        self,
        requester: Requester,
        key: PlacedKey,
        level: ConsistencyLevel,
        required: int,
        timeout_ms: int,
        generation: int | None,
        query: Query | None = None,
    ) -> None:
        check_linearizable(level, key)
        if not self._cluster.serves(key.shard) or self._cluster.is_bypassed(key.shard):
            request = (
                GetRequest(requester.id, [key.identity], level.to_wire(), timeout_ms, generation)
                if query is None
                else QueryRequest(requester.id, key.identity, query.to_wire(), level.to_wire(), timeout_ms, generation)
            )
            if self._router.forward_elsewhere(
                requester, request, key.identity, key.shard, level.is_linearizable
            ) or self._router.forward(requester, request, key.shard, level, required):
                return
        self._router.check_filled(required)
        self._router.check_load()
        self._router.hold_entry(requester, key)
        if query is not None:
            self._prepare(key, query)
        deadline_s = deadline_of(requester, timeout_ms)
        read = ClientRead(requester, key, level.is_sloppy, required, deadline_s, self._cluster.epoch, generation, query)
        if level.spans_datacenters:
            self._get_everywhere(read, level)
        elif required == 1 and (current := self._cluster.current_instead(key.shard)):
            self.read_in_full(read, preferred=current)
        elif not self._digest_reads.add(read, self):
            self.read_in_full(read)

    def _prepare(self, key: PlacedKey, query: Query) -> None:
        """Do the long part of a query now, where `admission` sees it: other replicas answer many reads at once."""
        entry = self._replica.entries.cached_collection(key.storage_key)
        if entry is not None and prepare(entry, query, self._replica.expiry_now):
            self._step.parsed_bytes += entry.size

    def _get_everywhere(self, read: ClientRead, level: ConsistencyLevel) -> None:
        """Read a key in other data centers, and merge what they hold here; then read it here at the level."""
        requester, key, required = read.requester, read.key, read.required
        self._elsewhere.check(key, level)
        if not self._cluster.serves(key.shard):
            raise Unavailable(required, 0)

        failed = partial(self._failed, requester, read.epoch, read.deadline_s)

        def arrived(entries: list[bytes]) -> None:
            if not self._cluster.serves(key.shard):
                failed(Unavailable(required, 0))  # the quorum read here would miss what only this node merges
                return
            try:
                self._cluster.check_generation(key.identity, read.generation)
                for encoded in entries:
                    if encoded != self._replica.entries.read(key.storage_key)[0]:
                        self._replica.merge(key, Entry.from_peer(encoded, key.type_tag))
            except CrdtkvError as error:
                failed(error)
                return
            # The quorum read repairs the other replicas here before it answers.
            self.read_in_full(read)

        self._elsewhere.read(key, level, read.deadline_s, arrived, failed)

    def wait(self, peer: Peer, request: WaitRequest) -> None:
        """Answer when an earlier write is durable at a majority here, and in each of the requested data centers."""
        step, here = self._step, self._cluster.datacenter
        requester = requester_of(step, peer, request.id, "wait", UNKNOWN, request.identity)
        deadline_s = deadline_of(requester, request.timeout_ms)

        def failed(error: CrdtkvError) -> None:
            requester.refuse(step, error)

        def stored(others: list[str]) -> None:
            reply = MutateReply(request.id, 0, request.actor, request.counter, None, [here, *others])
            requester.reply(step, reply, is_durable=False)

        def read(encoded: bytes | None, _: bool) -> None:
            entry = Entry.from_replica(encoded, key.type_tag) if encoded is not None else None
            if entry is None or encoded is None or dot not in entry.context:
                failed(StaleReplica("no reachable replica has the write"))
            else:
                self._elsewhere.write_in(key, encoded, others, deadline_s, stored, failed)

        try:
            key = self._router.keys.from_client(request.identity)
            if self._router.forward_elsewhere(requester, request, key.identity, key.shard):
                return
            dot = Dot(request.actor, request.counter)
            others = self._elsewhere.check_names(key, request.datacenters)
            self._router.check_load()
            self._router.hold_entry(requester, key)
        except CrdtkvError as error:
            failed(error)
            return
        # A quorum read repairs the replicas here before it returns.
        self._quorum_calls.read_majority(key, deadline_s, read, failed)

    def show(self, results: Sequence[Shown]) -> None:
        """Answer reads of which enough replicas hold the same entry, consecutive ones of a client in one message."""
        run: list[object] = []
        run_bytes = 0
        whole: list[Shown] = []
        for result in results:
            read = result.read
            if read.query is None:
                whole.append(result)
            else:
                self._answer_query(read.requester, read.key, read.query, result.entry, result.is_durable)
        for position, result in enumerate(whole):
            is_traced = bool(self._step.times.traces)
            if run and (run_bytes >= RUN_BYTES or is_traced or not _continues(whole[position - 1], result)):
                self._show_run(whole[position - len(run)], run)
                run, run_bytes = [], 0
            entry = None if result.entry is None else self._replica.as_of_now(result.entry.to_bytes())
            if result.read.requester.held:
                result.read.requester.release(self._step)
            run.append(entry)
            run_bytes += len(entry or b"")
        if run:
            self._show_run(whole[-len(run)], run)

    def read_in_full(self, read: ClientRead, answered: Sequence[str] = (), preferred: Sequence[str] = ()) -> None:
        """Read a key of which the replicas may hold different entries; those that have `answered` are asked first."""
        step, requester, key = self._step, read.requester, read.key
        if read.deadline_s <= step.now.monotonic_s:
            requester.refuse(step, ReadTimeout(len(answered), read.required))
            return
        query = read.query

        def then_large(entry: Entry | None, is_durable: bool) -> None:
            assert query is not None
            if not self._refuses_dropped(requester, key.identity, read.generation, read.epoch):
                self._answer_query(requester, key, query, entry, is_durable)

        def then(encoded: bytes | None, is_durable: bool) -> None:
            if query is not None:
                then_large(None if encoded is None else Entry.from_bytes(encoded), is_durable)
            elif not self._refuses_dropped(requester, key.identity, read.generation, read.epoch):
                shown = self._replica.as_of_now(encoded, key.storage_key)
                requester.reply(step, EntriesReply(requester.id, [shown]), is_durable)

        self._quorum_calls.read(
            key,
            self._cluster.responsibles(key.shard, read.is_sloppy),
            read.required,
            read.deadline_s,
            then=then,
            failed=partial(self._failed, requester, read.epoch, read.deadline_s),
            first=answered or preferred,
            waits=requester.waits,
            then_large=None if query is None else then_large,
        )

    def _refuses_dropped(self, requester: Requester, identity: bytes, generation: int | None, epoch: int) -> bool:
        """Refuse a read whose bucket was dropped meanwhile: replicas may have answered from the next one."""
        error = self._cluster.generation_error(identity, generation)
        if generation is None and epoch != self._cluster.epoch and self._cluster.generation_of(identity):
            error = StaleReplica("the bucket may have been dropped during the read: retry")
        if error is not None:
            requester.refuse(self._step, error)
        return error is not None

    def _failed(self, requester: Requester, epoch: int, deadline_s: float, error: CrdtkvError) -> None:
        """Refuse a read. Clients do not retry a timeout, so replace one that a drop or move may have caused."""
        cluster, is_early = self._cluster, self._step.now.monotonic_s < deadline_s
        is_purging = not cluster.stale.keys().isdisjoint(cluster.alive)  # such a node refuses repairs
        if isinstance(error, ReadTimeout) and is_early and (epoch != cluster.epoch or is_purging):
            error = StaleReplica("the ring or a bucket was changing during the read: retry")
        requester.refuse(self._step, error)

    def _answer_query(
        self, requester: Requester, key: PlacedKey, query: Query, entry: Entry | None, is_durable: bool
    ) -> None:
        cached = self._replica.entries.cached_collection(key.storage_key)
        if cached is not None and entry is not None and cached.context == entry.context and cached == entry:
            entry = cached  # it may have been packed during the read, and should keep what the query computes
        try:
            reply = QueryReply.of(requester.id, entry or Entry.empty(key.type_tag), query, self._replica.expiry_now)
        except CrdtkvError as error:
            requester.refuse(self._step, error)
            return
        requester.reply(self._step, reply, is_durable)

    def _answer_run(self, peer: Peer, request: GetRequest, first_id: int, entries: list[object], level: str) -> None:
        """Answer consecutive reads with one message."""
        if entries:
            self._step.effects.send(peer, EntriesReply(first_id, entries))
            self._step.stats.request("get", level, "ok", 0.0, len(entries))
            self._background.answered(request.identities, first_id - request.id, len(entries))
            if self._step.times.traces:
                self._describe_traced(peer, request, first_id, len(entries))

    def _show_run(self, first: Shown, entries: list[object]) -> None:
        """Answer consecutive reads of one client with one message."""
        requester = first.read.requester
        self._step.answer(requester.peer, EntriesReply(requester.id, entries), first.is_durable)
        requester.ended(self._step, "ok", first.is_durable, len(entries))

    def _describe_traced(self, peer: Peer, request: GetRequest, first_id: int, count: int) -> None:
        """Describe those of the reads that belong to a trace."""
        for number in range(first_id, first_id + count):
            identity = request.identities[number - request.id]
            assert isinstance(identity, bytes)
            requester = requester_of(self._step, peer, number, "get", request.level, identity)
            if requester.is_described(self._step):
                requester.describe(self._step, "ok")

    def _live_keys(self, rows: list[tuple[bytes, bytes | None]]) -> list[object]:
        now = self._replica.expiry_now
        return [[identity, b""] for identity, entry in rows if entry and is_visible_at(entry, now)]

    def _expired_keys(self, rows: list[tuple[bytes, bytes | None]]) -> list[object]:
        """Leave out tombstones and small entries: a delete would only restart their grace period."""
        now = self._replica.expiry_now
        return [
            [identity, b""]
            for identity, entry in rows
            if entry and len(entry) >= ENTRY_BYTES_MIN and not is_visible_at(entry, now) and is_visible_at(entry, 0)
        ]

    def _as_of_now(self, rows: list[tuple[bytes, bytes | None]]) -> list[object]:
        return [[identity, self._replica.as_of_now(entry)] for identity, entry in rows]


def _check_scan(level: ConsistencyLevel, placements: tuple[int, ...]) -> None:
    if len(placements) > 1:
        raise InvalidRequest("a scan must cover exactly one bucket")
    if level.is_linearizable:
        raise InvalidRequest("scans do not support LINEARIZABLE: read individual registers, or scan at LOCAL_QUORUM")
    if level.spans_datacenters:
        raise InvalidRequest(f"scans are limited to one data center: use LOCAL_QUORUM, not {level}")


def _continues(before: Shown, result: Shown) -> bool:
    """Return whether the answer to a read may follow that of another one in one message."""
    first, second = before.read.requester, result.read.requester
    # Another node that forwards a read waits for an answer of its own.
    is_next = second.id == first.id + 1 and second.peer == first.peer and isinstance(first.peer, int)
    return is_next and second.level == first.level and result.is_durable == before.is_durable
