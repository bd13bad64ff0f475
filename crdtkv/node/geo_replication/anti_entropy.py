"""`GeoAntiEntropy`: finds what this data center and another one hold differently, and repairs it on both sides.

Partitions and Merkle trees are the same everywhere, so a node compares its trees with those of any replica of another
data center; the messages of an exchange (`repair.exchange`) travel over NATS. Entries that arrive are stored at a
majority of the home replicas, as those of a stream are. Every interval a node compares all its shards with the next
node of each other data center. Entries that are on their way in the stream differ for a moment: repairing them changes
nothing, but costs bytes, so such an exchange is small, and is continued at once only if it found old differences.

A *session* compares everything, as fast as `compare_max_mib_per_s` allows. It is begun by a mark
(`comparison_marks`): the stream will not carry entries that the other data center lacks, or this one lacks entries.
After a restart it begins again, because the mark is durable; what is equal already costs a few bytes. The shards
whose first replica is this node come first, so that the nodes of a data center do not repair the same differences at
the same time. If this data center may lack entries, it waits for the other one's bucket catalog, and then copies
pages first (`filling`).

A node that does not count yet takes no part: its own data center has to fill it first.
"""

from collections.abc import Callable, Sequence

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.config.model import GeoConfig
from crdtkv.errors import CrdtkvError, ProtocolError
from crdtkv.node.geo_replication.filling import Filling
from crdtkv.node.geo_rpc.applying import Applier, ArrivedEntry
from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.repair.anti_entropy import PAUSE_S, AntiEntropy
from crdtkv.node.repair.exchange import Bounds, ExchangeCall, Findings, Taken, answer
from crdtkv.node.repair.tree_comparison import Item, TreeComparison
from crdtkv.node.replica.comparison_marks import EXCHANGE, GIVE, ComparisonMarks
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.joining import is_apart
from crdtkv.ring.token import bucket_in, identity_in
from crdtkv.storage.store import Store
from crdtkv.wire.bulk_messages import ReadShard
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import (
    EntriesTaken,
    LeafReply,
    LeafRequest,
    RootsReply,
    RootsRequest,
    SegmentsRequest,
)

#: How long a node that did not answer is passed over in favor of others, unless it is heard from.
SKIP_S = 30.0


class Session:
    """One comparison of everything with the nodes of a data center; `left` are the shards to compare with each."""

    def __init__(
        self, marks: ComparisonMarks, datacenter: str, nodes: Sequence[str], shards: Sequence[int], epoch: int
    ) -> None:
        kind = marks.kind(datacenter)
        assert kind is not None
        self.kind = kind
        self.times_set = marks.times_set(datacenter)
        self.began_for = epoch, marks.fills_begun(datacenter)
        self.left = {node: set(shards) for node in nodes}
        #: By shard: the nodes there that may be replicas, and those that hold all that this node held.
        self._replicas = dict.fromkeys(shards, len(nodes))
        self._holders = dict.fromkeys(shards, 0)
        self._not_given = set(shards)
        #: The nodes that have still to say which shards they could fill this one with (`filling`).
        self.unasked = set(nodes) if kind == EXCHANGE else set[str]()
        self._is_answered = False

    @property
    def seeks_sources(self) -> bool:
        """Whether some nodes there were not asked yet, or none has answered."""
        return bool(self.unasked) or not self._is_answered

    @property
    def is_done(self) -> bool:
        """Whether the mark may be cleared."""
        return self.is_given and (self.kind == GIVE or not any(self.left.values()))

    @property
    def is_in_vain(self) -> bool:
        """Whether the nodes there do not hold all shards: they may not know yet that they should."""
        return not self.is_given and not any(self.left.values())

    @property
    def is_given(self) -> bool:
        """Whether every shard was compared with a majority of its replicas there."""
        return not self._not_given

    def note(self, findings: Findings) -> None:
        """Note the result of an exchange. A shard is given when a majority of its replicas there holds it."""
        self.unasked.discard(findings.peer)
        self._is_answered = self._is_answered or findings.is_answered
        left = self.left[findings.peer]
        for shard in left & findings.unheld:
            self._replicas[shard] -= 1
        for shard in left & findings.compared:
            self._holders[shard] += 1
        left -= findings.compared | findings.unheld
        self._not_given = {shard for shard in self._not_given if self._holders[shard] <= self._replicas[shard] // 2}


class Turns:
    """The order in which one node asks the nodes of another data center."""

    def __init__(self, cluster: ClusterView, nodes: Sequence[str]) -> None:
        self._nodes = nodes
        # The nodes of a data center begin with different nodes of the other one.
        siblings = sorted(cluster.ring.replicas_of(0))
        self._turn = siblings.index(cluster.node) if cluster.node in siblings else 0
        #: By node: when it was last asked, if it has been silent since.
        self._unanswered_s: dict[str, float] = {}

    def asked(self, node: str, now_s: float) -> None:
        """Record that a node owes an answer."""
        self._unanswered_s[node] = now_s

    def heard(self, node: str) -> None:
        """Record that a node is alive."""
        self._unanswered_s.pop(node, None)

    def next_node(self, session: Session | None, now_s: float) -> str:
        """Return the next node in turn, preferring those that answer; in a session one that is not done."""
        since_s = now_s - SKIP_S
        wanted = [node for node in self._nodes if session is None or session.left[node]] or [*self._nodes]
        wanted = [node for node in wanted if session is not None and node in session.unasked] or wanted
        candidates = [node for node in wanted if self._unanswered_s.get(node, since_s) <= since_s] or wanted
        while True:
            node = self._nodes[self._turn % len(self._nodes)]
            self._turn += 1
            if node in candidates:
                return node


#: Trees, entries and bytes of an exchange outside sessions, and within.
_SMALL = (8, 1_000, 512 * 1024)
_LARGE = (32, 16_000, 4 * 1024 * 1024)
#: How old an entry must be that cannot be on its way in the stream any more.
OVERDUE_MS = 30_000
#: The pause of a session after a node that did not answer.
RETRY_S = 2.0
#: The pause of a session that waits for pages.
FILLING_RETRY_S = 0.25
_OF_A_SHARD = (LeafRequest, LeafReply, SegmentsRequest, ReadShard)


class GeoAntiEntropy(Scheduled):
    """The exchanges of one node with other data centers; `has_catalog_of` is `CatalogExchange.catch_up_with`."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        store: Store,
        comparison: TreeComparison,
        applier: Applier,
        anti_entropy: AntiEntropy,
        marks: ComparisonMarks,
        bus: BusLink,
        config: GeoConfig,
        entry_bytes_max: int,
        has_catalog_of: Callable[[str], bool],
    ) -> None:
        self.has_catalog_of = has_catalog_of
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._comparison = comparison.for_other_datacenters()
        self.bookmarks = self._comparison.bookmarks
        self._applier = applier
        self._anti_entropy = anti_entropy
        self.marks = marks
        self.config = config
        self._bus = bus
        self._outside_sessions = _Channel(self, Bounds(*_SMALL, entry_bytes_max))
        #: Also for answers: the other node may be in a session.
        self._in_sessions = _Channel(self, Bounds(*_LARGE, entry_bytes_max))
        self._of_roots = _Channel(self, Bounds(0, 0, 0, entry_bytes_max))
        self.filling = Filling(kernel, replica, store, comparison, anti_entropy, bus, config, entry_bytes_max)
        self._pairs: dict[str, _Pair] = {}
        self.follow(bus.datacenters)

    def follow(self, peers: Sequence[str]) -> None:
        """Compare with these data centers from now on."""
        nodes = {datacenter: self._bus.nodes_of(datacenter) for datacenter in peers}
        for datacenter, pair in list(self._pairs.items()):
            if nodes.get(datacenter) != pair.nodes:
                del self._pairs[datacenter]
        for datacenter in peers:
            if datacenter not in self._pairs:
                self._pairs[datacenter] = _Pair(self, datacenter, nodes[datacenter])
        self.marks.tell(self._cluster)

    @property
    def snapshot(self) -> dict[str, dict[str, object]]:
        """The state of each other data center; for `status`."""
        return {datacenter: pair.snapshot for datacenter, pair in self._pairs.items()}

    @property
    def shards_left(self) -> int:
        """The shards that sessions have still to compare, each counted once for every node of its data center."""
        return sum([pair.shards_left for pair in self._pairs.values()])

    @property
    def in_flight(self) -> int:
        """The number of exchanges in flight; they never end for long."""
        return sum(pair.is_exchanging for pair in self._pairs.values())

    @property
    def unfilled(self) -> list[str]:
        """The data centers that may hold what this one lacks, sorted."""
        return [datacenter for datacenter in self._pairs if self.marks.kind(datacenter) == EXCHANGE]

    def next_timer(self) -> float | None:
        """Return when the next exchange is due; None if none can begin before another event."""
        if not self._pairs or not self._bus.is_up or not self.counts:
            return None
        times = [self.filling.next_timer(), *[pair.due_at for pair in self._pairs.values()]]
        return min([at_s for at_s in times if at_s is not None], default=None)

    def run_due(self) -> None:
        """Begin exchanges, if it is time; called at the end of every step."""
        if self._pairs and self._bus.is_up and self.counts:
            self.filling.run_due()
            for pair in self._pairs.values():
                pair.run_due()
            self.marks.tell(self._cluster)

    def received(self, sender: str, message: Message) -> None:
        """Handle a message of a node of another data center.

        Raises:
            CrdtkvError: it is malformed, or the sender is unknown.
        """
        datacenter = self._bus.datacenter_of(sender)
        if isinstance(message, _OF_A_SHARD) and not self._cluster.shares(message.shard, datacenter):
            if self._cluster.ring.topology.buckets:
                return  # data centers follow a move at different times
            raise ProtocolError(f"shard {message.shard} is not replicated to {datacenter!r}")
        self._pairs[datacenter].turns.heard(sender)
        if isinstance(message, LeafReply) and self.filling.answered(sender, message):
            return
        if isinstance(message, RootsReply | LeafReply | EntriesTaken):
            self._pairs[datacenter].answered(sender, message)
        elif not self.counts or not self._step.effects.has_room_for(sender):
            return  # the other node asks again
        elif isinstance(message, ReadShard):
            request = message
            self._comparison.queue.add(lambda: self.send(sender, self.filling.page_for(request)))
        elif isinstance(message, RootsRequest) and self._pairs[datacenter].awaits_pages:
            answer(self._of_roots, self._comparison, sender, message)
        else:
            answer(self._in_sessions, self._comparison, sender, message)

    @property
    def counts(self) -> bool:
        """Whether this node is a member."""
        return self._cluster.counts

    @property
    def awaits_full_source(self) -> bool:
        """Whether this data center lacks entries, and another that is not known to lack any has yet to give them."""
        sources = [name for name, pair in self._pairs.items() if not pair.is_unfilled]
        return self._cluster.is_being_filled and any(self.marks.awaits_fill_by(name) for name in sources)

    def shards(self, datacenter: str) -> list[int]:
        """Return the shards that this node and a data center hold, those whose first replica this node is first."""
        cluster = self._cluster
        shared = [shard for shard in self._anti_entropy.own if datacenter in cluster.holders(shard)]
        return sorted(shared, key=lambda shard: cluster.replicas(shard).index(cluster.node))

    def exchange(
        self, peer: str, shards: list[int], is_in_session: bool, only_roots: bool, ended: Callable[[Findings], None]
    ) -> ExchangeCall | None:
        """Begin an exchange about those of the shards that have a tree; return None if none has."""
        built = [shard for shard in shards if self._comparison.forest.is_built(shard)]
        if not built:
            return None
        self._step.stats.count("geo_exchanges")
        channel = self._of_roots if only_roots else self._in_sessions if is_in_session else self._outside_sessions
        call = ExchangeCall(self._kernel, self._comparison, channel, peer, ended)
        call.start(built)
        return call

    def send(self, node: str, message: Message) -> None:
        """Send a message to a node of another data center, when all that was written so far is durable."""
        self._bus.send(node, message)

    def take(self, shard: int, items: list[object], then: Callable[[Taken], None]) -> None:
        """Store entries at a majority of their home replicas.

        Raises:
            CrdtkvError: one of them is no entry of its key.
        """
        arrived: list[ArrivedEntry] = []
        overdue = size_bytes = 0
        overdue_ms = self._step.now.wall_ms - OVERDUE_MS
        for item in map(Item.from_wire, items):
            key = self._comparison.keys.from_peer(identity_in(item.storage_key))
            if key.shard != shard:
                continue  # the configuration of the other node places the bucket elsewhere
            if item.basis is None or self._replica.has_seen(key.storage_key, item.basis):
                arrived.append(self._applier.checked(key, item.entry, item.basis is not None))
                overdue += 0 < wall_ms_of(arrived[-1].newest) < overdue_ms
                size_bytes += len(item.entry)
        if not arrived:
            then(Taken(0, 0, is_whole=not items))
            return
        homes = self._cluster.homes(shard)
        if self._cluster.node not in homes.nodes:  # the ring has changed since the exchange began
            then(Taken(0, 0, is_whole=False))
            return

        is_open = self._cluster.closed.isdisjoint([bucket_in(one.key.storage_key) for one in arrived])

        def applied() -> None:
            then(Taken(len(arrived), size_bytes, len(arrived) == len(items), overdue))

        def failed(_: CrdtkvError) -> None:
            then(Taken(0, 0, is_whole=False, lacks_only_space=len(arrived) == len(items) and is_open))

        self._applier.apply(homes, arrived, applied, failed)


class _Channel:
    """The bus with the bounds of exchanges in sessions, or outside of them."""

    def __init__(self, geo: GeoAntiEntropy, bounds: Bounds) -> None:
        self._geo = geo
        self.bounds = bounds

    def send(self, node: str, message: Message, is_durable: bool = True) -> None:
        """Send a message; the bus holds every message until all that was written so far is durable."""
        self._geo.send(node, message)

    def take(self, shard: int, items: list[object], then: Callable[[Taken], None]) -> None:
        """Store entries, as `GeoAntiEntropy.take` does."""
        self._geo.take(shard, items, then)


class _Pair:
    """The exchanges of this node with one other data center."""

    def __init__(self, geo: GeoAntiEntropy, datacenter: str, nodes: Sequence[str]) -> None:
        self._geo = geo
        self._datacenter = datacenter
        self.nodes = nodes
        self._cluster = geo._cluster
        self._step = geo._step
        self._next_at = self._step.now.monotonic_s + geo.config.compare_interval_s
        self._call: ExchangeCall | None = None
        self._session: Session | None = None
        self._awaits_catalog = False
        #: Whether the other data center lacked entries itself at its last answer.
        self.is_unfilled = False
        self.turns = Turns(self._cluster, nodes)
        #: By node and shard: when the last exchange began in which it was compared.
        self._compared_at: dict[str, dict[int, float]] = {node: {} for node in self.nodes}

    @property
    def snapshot(self) -> dict[str, object]:
        """What is left of a session, by node, and how long ago every shard was compared with every node there."""
        session, shards = self._session, self._geo.shards(self._datacenter)
        oldest_s = self._step.now.monotonic_s
        is_complete = True
        for compared_at in self._compared_at.values():
            for shard in shards:
                at_s = compared_at.get(shard)
                if at_s is None:
                    is_complete = False
                else:
                    oldest_s = min(oldest_s, at_s)
        return {
            "left": {node: len(left) for node, left in session.left.items() if left} if session is not None else {},
            "compared_s": round(self._step.now.monotonic_s - oldest_s, 3) if is_complete else None,
        }

    @property
    def shards_left(self) -> int:
        """What is left of a session, over all nodes there; everything, if it could not begin yet."""
        if self._session is not None:
            return sum([len(left) for left in self._session.left.values()])
        return len(self._geo.shards(self._datacenter)) * len(self.nodes) if self._needs_session else 0

    @property
    def awaits_pages(self) -> bool:
        """Whether pages may still bring what an exchange would find lacking here."""
        if self._geo.marks.kind(self._datacenter) != EXCHANGE:
            return False
        return self._session is None or self._is_outdated or self._session.seeks_sources or self._geo.filling.is_going

    @property
    def is_exchanging(self) -> bool:
        """Whether an exchange is in flight."""
        return self._call is not None

    @property
    def due_at(self) -> float | None:
        """The time of the next exchange; None while one is in flight, or the catalog is awaited."""
        if self._call is not None or self._awaits_catalog:
            return None
        return self._step.now.monotonic_s if self._needs_session else self._next_at

    def run_due(self) -> None:
        """Begin an exchange, if it is time."""
        is_filling = self._geo.marks.kind(self._datacenter) == EXCHANGE
        self._awaits_catalog = is_filling and not self._geo.has_catalog_of(self._datacenter)
        if self._awaits_catalog:
            return
        if self._call is not None:
            if not self._is_outdated:
                return
            self._call.fail()  # its result would not count, and a node that did not know this one stays silent
        if self._needs_session or self._is_outdated:
            self._begin_session()
        elif self._session is not None and self._session.is_in_vain:
            self._begin_session(RETRY_S)
        if self._session is not None and self._session.is_done:
            self._end_session(self._session)
        now_s = self._step.now.monotonic_s
        if now_s < self._next_at:
            return
        self._next_at = now_s + (self._geo.config.compare_interval_s if self._session is None else RETRY_S)
        session = self._session
        peer = self.turns.next_node(session, now_s)
        shards = self._geo.shards(self._datacenter)
        compared_at = self._compared_at[peer]
        if session is not None:
            shards = [shard for shard in shards if shard in session.left[peer]]
        else:
            # Those that did not fit into earlier exchanges come first.
            shards.sort(key=lambda shard: compared_at.get(shard, 0.0))

        def ended(findings: Findings) -> None:
            self._call = None
            compared_at.update(dict.fromkeys(findings.compared | findings.unheld, now_s))
            self._ended(session, findings, only_roots)

        only_roots = self.awaits_pages
        self._call = self._geo.exchange(peer, shards, session is not None, only_roots, ended)
        if self._call is not None:
            self.turns.asked(peer, now_s)

    def answered(self, sender: str, message: RootsReply | LeafReply | EntriesTaken) -> None:
        """Pass an answer to the exchange in flight."""
        if self._call is not None and message.id == self._call.number:
            self._call.answered(sender, message)

    @property
    def _needs_session(self) -> bool:
        """Whether there is a mark and no session."""
        return self._session is None and self._geo.marks.kind(self._datacenter) is not None

    @property
    def _is_outdated(self) -> bool:
        """Whether the ring has changed since the session began, or this data center may lack more than then."""
        now = self._cluster.epoch, self._geo.marks.fills_begun(self._datacenter)
        return self._session is not None and self._session.began_for != now

    def _begin_session(self, pause_s: float = 0.0) -> None:
        shards, epoch = self._geo.shards(self._datacenter), self._cluster.epoch
        self._session = Session(self._geo.marks, self._datacenter, self.nodes, shards, epoch)
        for node in self.nodes:
            self._geo.bookmarks.restart(node, shards)
        if self._session.kind == EXCHANGE:
            self._geo.filling.begin()
        self._next_at = self._step.now.monotonic_s + pause_s
        self._step.stats.count("geo_sessions")
        self._step.report("comparison_began", peer=self._datacenter)

    def _ended(self, session: Session | None, findings: Findings, only_roots: bool) -> None:
        now_s, config = self._step.now.monotonic_s, self._geo.config
        pause_s = max(PAUSE_S, findings.moved_bytes / (config.compare_max_mib_per_s * 1024 * 1024))
        if findings.differences:
            self._step.stats.count("geo_repaired", findings.differences)
        if findings.is_answered:
            theirs, own = self._cluster.peer_topologies.get(self._datacenter), self._cluster.ring.topology
            self.is_unfilled = findings.is_unfilled or (theirs is not None and is_apart(theirs, own))
        if self.is_unfilled and self._geo.awaits_full_source:
            return  # two empty data centers are equal, and neither is filled
        if session is not None and session is self._session and not self._is_outdated:
            was_unasked = findings.peer in session.unasked
            session.note(findings)
            if session.is_given:
                self._geo.marks.filled_by(self._datacenter)
            if session.kind == EXCHANGE:
                self._geo.filling.found(findings)
            if session.is_done or was_unasked or findings.has_repaired or findings.has_advanced:
                self._next_at = now_s + pause_s
            elif only_roots or (findings.is_unfilled and not findings.differences):
                self._next_at = now_s + FILLING_RETRY_S
            elif findings.compared:
                self._next_at = now_s + pause_s
        elif findings.is_cut_short and findings.overdue:
            self._next_at = now_s + pause_s

    def _end_session(self, session: Session) -> None:
        self._session = None
        marks = self._geo.marks
        if marks.times_set(self._datacenter) == session.times_set:
            marks.clear(self._datacenter)
            if not self._geo.unfilled:
                self._geo.filling.end()
            self._step.report("comparison_done", peer=self._datacenter)
            self._next_at = self._step.now.monotonic_s + self._geo.config.compare_interval_s
