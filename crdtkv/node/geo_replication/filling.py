"""`Filling`: copies pages of entries from other data centers into one that may lack them, before it compares anything.

The first home replica of each shard reads it from one remote replica (`repair.copying`), stores each page, and passes
it on to the other home replicas. So an entry crosses the distance once, and a plain value is never parsed. The rings of
other data centers are unknown here: an exchange of roots tells which shards a node holds, which of them differ, and
whether it reads pages at all.

Like any copy, this is only a shortcut, and needs no majority and no hints: every node still has its mark, and its
session finds whatever it lacks. Until the pages have arrived, exchanges would move the same entries at many times the
cost. So meanwhile a node compares only roots, with nodes of other data centers that ask, too.

A page is large, because it costs a round trip. Beside clients it is stored and passed on in slices (`kernel.pace`): its
*rest* answers the next request for that shard in the place of the source.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from crdtkv.config.model import GeoConfig
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.plain_values import PlainValues
from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.pace import REPAIR_SHARE, Job
from crdtkv.node.repair.anti_entropy import STORED_ROW_S, AntiEntropy
from crdtkv.node.repair.copying import PAGES_IN_FLIGHT, CopyCall, Copying, Route, arrivals_in
from crdtkv.node.repair.exchange import SILENCE_S, Findings, ListeningCall
from crdtkv.node.repair.shard_pages import page_of
from crdtkv.node.repair.tree_comparison import TreeComparison
from crdtkv.node.replica.entry_pages import Arrival
from crdtkv.node.replica.replica import Replica
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.bulk_messages import FillPage, ReadShard
from crdtkv.wire.compat.repair import Span, wanted_in
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import EntriesTaken, LeafReply, PartitionRows
from crdtkv.wire.table import weight_of

#: The pause while the disk takes no pages.
STALLED_S: Final = 0.05
#: Within what time the first page is expected; and the next one, even from another source, beyond the rate limit.
FIRST_PAGE_WITHIN_S: Final = 2.0
NEXT_PAGE_WITHIN_S: Final = SILENCE_S + 1.0
#: The rows of a page for each MiB/s of the rate limit: more than within a data center, because round trips are long.
ROWS_PER_MIB_PER_S: Final = 128


class _Rest(NamedTuple):
    """The rows of a page `after` a key. Their fence and bucket generations were checked when the page arrived."""

    after: bytes
    page: PartitionRows
    arrived_s: float
    epoch: int


class _PassOnCall(ListeningCall):
    """One page on its way to the other home replicas. `ended` is called once, when none is waited for any more."""

    def __init__(self, kernel: Kernel, replicas: list[str], ended: Callable[[], None]) -> None:
        super().__init__(kernel)
        self._waiting = set(replicas)
        self._ended = ended

    def answered(self, replica: str, message: Message) -> None:
        """Count the answer of a replica, whatever it has stored."""
        if isinstance(message, EntriesTaken):
            self.lost(replica)

    def lost(self, replica: str) -> None:
        """Go on without a replica."""
        if replica in self._waiting:
            self._waiting.remove(replica)
            if not self._waiting:
                self.fail()

    def fail(self) -> None:
        """End the call."""
        self.end()
        self._ended()


class Filling(Route):
    """The pages that one node takes from other data centers, and gives to them."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        store: Store,
        comparison: TreeComparison,
        anti_entropy: AntiEntropy,
        bus: BusLink,
        config: GeoConfig,
        entry_bytes_max: int,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._pages = comparison.pages
        self._keys = comparison.keys
        self._reading = comparison.queue.job
        self._storing = Job(kernel.step.pace, STORED_ROW_S, REPAIR_SHARE)
        #: By shard; and by the number of a call, those that this step has requested.
        self._rests: dict[int, _Rest] = {}
        self._requested: dict[int, _Rest] = {}
        self._bus = bus
        self._store = store
        self._anti_entropy = anti_entropy
        self._entry_bytes_max = entry_bytes_max
        self._plain = PlainValues(Entry.from_peer)
        rate, page_rows = config.compare_max_mib_per_s, int(config.compare_max_mib_per_s * ROWS_PER_MIB_PER_S)
        self._copying = Copying(kernel, store, comparison.keys, self, rows.FILLED_UNTIL, rate, page_rows)
        #: By shard: the nodes of other data centers whose roots differ from this node's.
        self._sources: dict[int, list[str]] = {}
        self._bytes_per_s = rate * 1024 * 1024
        self._has_room_at = 0.0
        self._has_begun = False
        #: Whether there is a page to request, or in flight.
        self.is_active = False

    @property
    def is_going(self) -> bool:
        """Whether this node, or another replica of its shards, is copying pages."""
        return self.is_active or self._step.now.monotonic_s < self._anti_entropy.pages_until_s

    @property
    def shards_left(self) -> int:
        """The number of shards that this node has still to copy, while it has a source for any."""
        return len(self._copying) if self.is_active else 0

    def page_for(self, request: ReadShard) -> LeafReply:
        """Return the page that a node of another data center asks for; its shard must be shared with that one."""
        if not self._cluster.is_home(request.shard):
            return LeafReply(request.id, request.shard, [], [], False)
        page = page_of(self._store, self._cluster.shards, request, self._entry_bytes_max)
        self._reading.charge(len(page.rows) + 1, weight_of(page))
        rest: list[object] = [] if page.end is None else [Span(page.end, b"\xff").to_wire()]
        return LeafReply(request.id, request.shard, page.rows, rest, False)

    def begin(self) -> None:
        """Copy the shared shards of which this node is the first replica, as soon as their sources are known."""
        cluster, own = self._cluster, self._anti_entropy.own
        self._copying.begin([shard for shard in own if cluster.holders(shard) and cluster.is_first_alive(shard)])
        self._has_begun = True

    def end(self) -> None:
        """Give up what is left: nothing is lacking any more."""
        if self._has_begun:
            self._copying.keep(())
            self._rests.clear()
            self._sources, self._has_begun, self.is_active = {}, False, False

    def found(self, findings: Findings) -> None:
        """Take the other node of an exchange as a source of the shards that differ."""
        if not findings.reads_pages or findings.is_unfilled:
            return
        if not self._sources:
            self._anti_entropy.expect_pages(FIRST_PAGE_WITHIN_S)  # other replicas find their sources now, too
        self._copying.silent.discard(findings.peer)
        for shard in findings.asked:
            sources = self._sources.setdefault(shard, [])
            if shard not in findings.unheld and shard not in findings.compared and findings.peer not in sources:
                sources.append(findings.peer)
        self.is_active = self._copying.has_work

    def answered(self, source: str, page: LeafReply) -> bool:
        """Take a page; return False if it answers no request for one that is in flight.

        Raises:
            CrdtkvError: it is malformed.
        """
        call = self._kernel.calls.get(page.id)
        if not isinstance(call, CopyCall) or call.shard != page.shard:
            return False
        rest = wanted_in(page).spans
        if source == call.source:
            whole = PartitionRows(page.id, page.entries, rest[0].after if rest else None)
            self._take_slice(call, whole, self._step.now.monotonic_s)
        return True

    def _take_slice(self, call: CopyCall, page: PartitionRows, arrived_s: float) -> None:
        """Answer a call with the first rows of a page, and keep the rest."""
        count = self._storing.rows(len(page.rows))
        if count < len(page.rows):
            end = arrivals_in(page.rows[count - 1 : count], self._keys)[0][0].storage_key
            rest = PartitionRows(page.id, page.rows[count:], page.end)
            self._rests[call.shard] = _Rest(end, rest, arrived_s, self._cluster.epoch)
            page = PartitionRows(page.id, page.rows[:count], end)
        self._storing.charge(count, weight_of(page))
        call.answered(call.source, page)

    def next_timer(self) -> float | None:
        """Return when to request the next page; the end of one in flight is an event."""
        if not self.is_active or self._copying.is_waiting:
            return None
        return max(self._copying.due_at, self._has_room_at, self._storing.due_at_s)

    def run_due(self) -> None:
        """Request the next pages, if it is time."""
        now_s, entries = self._step.now.monotonic_s, self._replica.entries
        if not self.is_active or now_s < max(self._copying.due_at, self._has_room_at):
            return
        if entries.is_stalled or not entries.has_disk_space:
            self._has_room_at = now_s + STALLED_S
            return
        if not self._storing.takes_turn():
            return
        self._rests = {
            shard: rest
            for shard, rest in self._rests.items()
            if rest.epoch == self._cluster.epoch and now_s < rest.arrived_s + SILENCE_S
        }
        self._requested = {}
        self._copying.request_pages()
        self.is_active = self._copying.is_waiting
        for number, rest in self._requested.items():
            call = self._kernel.calls.get(number)
            assert isinstance(call, CopyCall)
            self._take_slice(call, rest.page, rest.arrived_s)

    # The methods of `Route`.

    def sources(self, shard: int) -> list[str]:
        """Return the sources of a shard that have not fallen silent, in data centers that were not removed."""
        known = self._sources.get(shard, [])
        return [name for name in known if name not in self._copying.silent and self._bus.is_elsewhere(name)]

    def ask(self, source: str, request: ReadShard) -> None:
        """Send a request over the bus, unless the rest of the last page answers it."""
        rest = self._rests.pop(request.shard, None)
        if rest is not None and rest.after == request.after:
            self._requested[request.id] = rest
        else:
            self._bus.send(source, request)

    def store(self, shard: int, page: list[Arrival], then: Callable[[], None]) -> int:
        """Check and store a page; call `then` when the other home replicas that are alive have it, too."""
        replica, cluster = self._replica, self._cluster
        rest = self._pages.store_new(shard, page, self._plain)
        new = len(page) - len(rest)
        for key, encoded in rest:
            new += not replica.entries.held(key.storage_key).size
            replica.merge(key, Entry.from_peer(encoded, key.type_tag), reports=True)
        self._step.stats.count("entries_filled", new)
        others = [name for name in cluster.replicas(shard) if name != cluster.node and cluster.is_alive(name)]
        if not others:
            then()
            return new
        call = _PassOnCall(self._kernel, others, then)
        call.listen()
        pause_s = PAGES_IN_FLIGHT * sum([len(encoded) for _, encoded in page]) / self._bytes_per_s
        entries: list[object] = [[key.storage_key, encoded] for key, encoded in page]
        message = FillPage(call.number, shard, entries, int(1000 * (NEXT_PAGE_WITHIN_S + pause_s)))
        for name in others:
            self._step.effects.send_when_durable(name, message)
        return new
