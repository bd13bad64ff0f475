"""`ClusterView`: this node's view of the cluster.

To the places of the shards (`ShardMap`) it adds which nodes are alive and count, and so the replicas that are
responsible for a request.
"""

from collections.abc import Collection, Mapping, Sequence, Set
from dataclasses import replace
from typing import NamedTuple

from crdtkv.config.model import BucketConfig
from crdtkv.errors import CrdtkvError, StaleReplica, Unavailable
from crdtkv.hashing import digest_of
from crdtkv.node.kernel.remote_liveness import RemoteLiveness
from crdtkv.node.kernel.responsible import Responsible, WriteQuorum, responsibles_of
from crdtkv.node.kernel.standing import OUTSIDE, SERVING, Condition, Permissions, Standing, permissions_of, standing_of
from crdtkv.quorum.level import ConsistencyLevel, majority
from crdtkv.quorum.tally import Joint
from crdtkv.ring.changes import may_have_changed, ring_after
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.lives import MEMBER
from crdtkv.ring.peers import peers_of
from crdtkv.ring.shards import EVERYWHERE, Layout, Placement, Shards, is_undeclared
from crdtkv.ring.token import bucket_in
from crdtkv.ring.topology import FILLING, PeerDatacenter, PeerNode, Topology
from crdtkv.wire.compat.attempts import ring_label
from crdtkv.wire.staleness import CURRENT, FULL_DISK, Staleness


class Replicas(NamedTuple):
    """The home replicas of a shard in one data center, the first choice first.

    All `nodes` take every write. The `counted` ones may coordinate requests, and count in quorums. `after` are those
    after a change of the ring in its joint phase, when `before` are those before it; else both are `counted`.
    """

    nodes: tuple[str, ...]
    counted: tuple[str, ...]
    before: tuple[str, ...]
    after: tuple[str, ...]

    def required(self, is_for_all: bool) -> int:
        """Return how many of the replicas before a change must answer: all, or a majority."""
        return len(self.before) if is_for_all else majority(len(self.before))

    def joint(self, required: int) -> Joint | None:
        """Return what a request needs that must be answered by `required` of the replicas before the change.

        None if there is no change in its joint phase. If the number of replicas changes, as many may be missing after
        it as before, and as many must answer.
        """
        if self.before == self.after:
            return None
        missing = len(self.before) - required
        required_after = min(max(required, len(self.after) - missing), len(self.after))
        return Joint(self.before, self.after, required, required_after)


_NOWHERE = Replicas((), (), (), ())


class ShardMap:
    """Where each shard belongs, by the topology document and the buckets, whichever nodes are alive.

    In this data center: the home replicas of a shard. Of the others: their names and nodes, and which shards they hold.

    While the ring changes (`ring.changes`), the replicas of a shard are those before the change and those that gain it.
    The latter count only in the second phase; then a quorum of each ring is necessary (`joint`).

    `configured` are the other data centers of the configuration, `peers` those that there are now, by name, and
    `peer_of` the other data center of a node. Only `peer_of` has the nodes without weight: they get no requests,
    but may still hold entries. `shards` are the shards of all data centers.
    """

    def __init__(
        self,
        node: str,
        datacenter: str,
        ring: HashRing,
        configured: Sequence[PeerDatacenter] = (),
        shards: Shards | None = None,
    ) -> None:
        self.node = node
        self.datacenter = datacenter
        self.shards = shards or Shards(ring.partitions)
        #: The placements that this data center holds, by their first shard.
        self.placements = self._held_placements()
        #: The buckets in force by name, and how each is stored (`replica.bucket_layout`).
        self.buckets: Mapping[str, BucketConfig] = {}
        self.layouts: Mapping[str, Layout] = {}
        self._is_any_moving = False
        #: The default times to live of the buckets that have one; always the same dictionary.
        self.ttls_ms: dict[bytes, int] = {}
        #: The buckets of which this node stores nothing now.
        self.closed: frozenset[bytes] = frozenset()
        #: The generations above 0 by bucket; by node, the buckets of which it may have old entries (`ring.catalog`).
        self.generations: dict[bytes, int] = {}
        self.stale: dict[str, set[bytes]] = {}
        #: `Definition.moved_in` by bucket, if above 0.
        self.moved_in: dict[bytes, int] = {}
        #: Tells nodes apart whose configurations place buckets differently; empty if all have the default placement.
        self.fingerprint = b""
        self._use(ring)
        #: The ring version since which this process knows the ring to be the same. Later ones concern only buckets.
        self.ring_unchanged_since = self.ring_version
        self._configured = list(configured)
        #: The data centers that have removed this one from the cluster.
        self.removers: Sequence[str] = ()
        #: Whether reads here would miss entries, because this data center is being filled by the others.
        self.is_being_filled = False
        self.conditions: set[Condition] = set()
        self._is_quarantined = False
        self.standing: Standing = SERVING
        self.may = Permissions()
        #: The data centers whose entries and catalogs are refused: removers, and those that may yet turn out senior.
        self.strangers: frozenset[str] = frozenset()
        #: The topology documents of the other data centers, as far as they have been read since the start.
        self.peer_topologies: dict[str, Topology] = {}
        #: By shard.
        self._replica_sets: dict[int, Replicas] = {}
        self._homes: dict[int, Replicas] = {}
        self._movers: frozenset[str] | None = None
        self._holders: dict[int, tuple[str, ...]] = {}
        #: A newer document that this node may not follow yet (`membership.ring_follower`).
        self.postponed: Topology | None = None
        self._find_peers()

    @property
    def ring(self) -> HashRing:
        """The ring in use."""
        return self._ring

    @ring.setter
    def ring(self, ring: HashRing) -> None:
        if may_have_changed(self._ring.topology, ring.topology):
            self.ring_unchanged_since = ring.topology.ring_version
        self._use(ring)
        self._forget_replicas()
        self._find_peers()

    def lifts(self, storage_key: bytes) -> bool:
        """Return whether gateways may renew the members of a key, because its bucket has a default time to live."""
        return bool(self.ttls_ms) and self.features.lifting and bucket_in(storage_key) in self.ttls_ms

    def use_buckets(
        self,
        buckets: Mapping[str, BucketConfig],
        layouts: Mapping[str, Layout],
        closed: Collection[str],
        void: Collection[str],
    ) -> None:
        """Use these buckets from now on."""
        catalog = self._ring.topology.buckets
        self.buckets, self.layouts = buckets, layouts
        self.closed = frozenset([name.encode() for name in closed])
        self.shards.follow(layouts, void)
        self.placements = self._held_placements()
        self._is_any_moving = any(layout.servers is not None for layout in layouts.values())
        self.ttls_ms.clear()
        self.ttls_ms.update({name.encode(): int(one.ttl_s * 1000) for name, one in buckets.items() if one.ttl_s})
        self.generations = {one.name.encode(): one.generation for one in catalog if one.generation}
        self.moved_in = {one.name.encode(): one.moved_in for one in catalog if one.moved_in}
        self.stale = {}
        for definition in catalog:
            for node in definition.holding(self.datacenter).stale:
                self.stale.setdefault(node, set()).add(definition.name.encode())
        configured = sorted(set(buckets).difference([one.name for one in catalog]))
        firsts = [(name, self.shards.first_of(name.encode())) for name in configured]
        placed = [f"{name} {first}" for name, first in firsts if first and first in self.placements]
        self.fingerprint = digest_of(b"", "\n".join(placed).encode()) if placed else b""
        self._holders = {}
        self._forget_replicas()

    def generation_of(self, identity: bytes) -> int:
        """Return the generation of the bucket of a key or prefix."""
        return self.generations.get(identity.partition(b"\0")[0], 0)

    def generation_error(self, identity: bytes, generation: int | None) -> CrdtkvError | None:
        """Return the refusal of a request that names another generation of its bucket than this node has, else None."""
        if generation is None:
            return None
        own = self.generation_of(identity)
        if generation < own:
            return StaleReplica("the bucket was dropped and created again since the request was made: retry")
        if generation > own:
            return Unavailable.because("the node has yet to learn that the bucket was dropped and created again: retry")
        return None

    def check_generation(self, identity: bytes, generation: int | None) -> None:
        """Check the generation that a request names.

        Raises:
            StaleReplica: it was dropped. The client retries when it has learned that.
            Unavailable: this node has yet to learn of it.
        """
        error = self.generation_error(identity, generation)
        if error is not None:
            raise error

    def _held_placements(self) -> dict[int, Placement]:
        placements = {first: layout.placement for first, layout in sorted(self.shards.layouts.items())}
        return {first: placement for first, placement in placements.items() if placement.includes(self.datacenter)}

    def _forget_replicas(self) -> None:
        self._replica_sets = {}
        self._homes = {}
        self._movers = None

    def _use(self, ring: HashRing) -> None:
        self._ring = ring
        self._next_ring = ring_after(ring.topology)
        #: The step of the ring's changes, and whether one is under way (`ring.changes`).
        self.ring_version = ring.topology.ring_version
        self.ring_label = ring_label(self.datacenter, self.ring_version)
        self.is_changing = bool(ring.topology.phase)
        self.features = ring.topology.features
        mine = ring.topology.node(self.node)
        #: Whether this node has lost data and is catching up; not true of one that has yet to enter the topology.
        self.is_learner = mine is not None and mine.is_learner
        #: Whether this node has no weight any more, and is to be removed when it holds nothing.
        self.is_leaving = mine is not None and mine.leaves and not mine.weight
        #: Whether other nodes have the share of this one, or take it over, because it was down for long.
        self.is_taken_over = mine is not None and mine.weight_back > 0 and not mine.weight_after

    @property
    def epoch(self) -> int:
        """The epoch of the ring in use."""
        return self._ring.topology.epoch

    @property
    def is_sole(self) -> bool:
        """Whether the cluster has no other node, in any data center."""
        return len(self._ring.topology.nodes) == 1 and not self.peers

    @property
    def datacenters(self) -> list[str]:
        """The names of all data centers, sorted."""
        return sorted([self.datacenter, *self.peers])

    def replica_set(self, shard: int) -> Replicas:
        """Return the home replicas of a shard in this data center, and how they count."""
        found = self._replica_sets.get(shard)
        if found is None:
            found = self._replica_sets[shard] = self._find_replicas(shard)
        return found

    def _find_replicas(self, shard: int) -> Replicas:
        placement = EVERYWHERE if is_undeclared(shard) else self.shards.placement_of(shard)
        if placement is None or not placement.includes(self.datacenter):
            return _NOWHERE
        before, after = self._before_and_after(shard, placement)
        if before == after:
            return Replicas(before, before, before, before)
        nodes = (*before, *[name for name in after if name not in before])
        if self._ring.topology.phase == FILLING:
            return Replicas(nodes, before, before, before)
        return Replicas(nodes, nodes, before, after)

    def _before_and_after(self, shard: int, placement: Placement) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the replicas before the change of the ring and after it; twice the same if none joins or leaves."""
        partition, factor = self.shards.partition_of(shard), placement.replication_factor
        before = self._ring.replicas_of(partition, factor)
        layout = self.shards.layout_of(shard)
        if layout is not None and layout.next_factor is not None:
            factor = layout.next_factor
        after = before if self._next_ring is None else self._next_ring.replicas_of(partition, factor)
        return before, before if set(before) == set(after) else after

    def replicas(self, shard: int) -> tuple[str, ...]:
        """Return the home replicas of a shard in this data center, the first choice first; none if it is not here.

        All of them take every write.
        """
        return self.replica_set(shard).nodes

    def is_home(self, shard: int) -> bool:
        """Return whether this node is a home replica of a shard."""
        return self.node in self.replica_set(shard).nodes

    def factor(self, shard: int) -> int:
        """Return of how many home replicas of a shard here a quorum is formed, 0 if the shard is not here."""
        return len(self.replica_set(shard).before)

    def joint(self, shard: int, required: int) -> Joint | None:
        """Return what a request to `required` replicas of a shard needs while they change, None if they do not."""
        return None if self._next_ring is None else self.replica_set(shard).joint(required)

    @property
    def movers(self) -> frozenset[str]:
        """The nodes that must compare what they hold in each phase of the change of the ring that is under way.

        They are those that gain shards; of a shard that no node gains, those that keep it.
        """
        if self._movers is None:
            self._movers = self._find_movers() if self._next_ring is not None else frozenset()
        return self._movers

    def fills_itself(self, node: str) -> bool:
        """Return whether a node gains shards and compares them with the others: these need not bring it anything."""
        topology = self._ring.topology
        return topology.phase == FILLING and node in self.movers and node not in topology.ready

    def _find_movers(self) -> frozenset[str]:
        movers: set[str] = set()
        for first, placement in self.placements.items():
            for partition in range(self._ring.partitions):
                before, after = self._before_and_after(first + partition, placement)
                if before != after:
                    movers.update([name for name in after if name not in before] or after)
        staying = [node.name for node in self._ring.topology.nodes if node.weight_after]
        return frozenset(movers or staying[:1])

    def holders(self, shard: int) -> tuple[str, ...]:
        """Return the other data centers that hold a shard, in placement order; all, if that is unknown."""
        holders = self._holders.get(shard)
        if holders is None:
            placement = self.shards.placement_of(shard) or EVERYWHERE
            names = placement.datacenters or (self.peers if shard < self.shards.first_void else ())
            holders = self._holders[shard] = tuple([name for name in names if name in self.peers])
        return holders

    def receivers(self, storage_key: bytes) -> tuple[str, ...]:
        """Return the other data centers to which this node sends its writes of a key."""
        if self.closed and bucket_in(storage_key) in self.closed:
            return ()
        return self.holders(self.shards.shard_of(storage_key))

    def servers(self, shard: int) -> tuple[str, ...] | None:
        """Return the data centers that take requests for a shard while its bucket moves; None if all holders do."""
        layout = self.shards.layout_of(shard)
        return layout.servers if layout is not None else None

    def takes_requests(self, shard: int) -> bool:
        """Return whether this data center holds a shard, and is neither being filled with it nor giving it up."""
        return self.factor(shard) > 0 and not self.is_bypassed(shard)

    def is_bypassed(self, shard: int) -> bool:
        """Return whether the bucket of a shard is moving, and other data centers take its requests."""
        if not self._is_any_moving:
            return False
        servers = self.servers(shard)
        return servers is not None and self.datacenter not in servers

    def shares(self, shard: int, datacenter: str) -> bool:
        """Return whether entries of a shard may pass between here and a data center: both are known to hold it."""
        placement = self.shards.placement_of(shard)
        return placement is not None and placement.includes(self.datacenter) and placement.includes(datacenter)

    @property
    def sharing(self) -> list[tuple[str, ...]]:
        """For each placement that is held here: the other data centers that hold it."""
        return [self.holders(first) for first in self.placements]

    def own_shards(self) -> list[int]:
        """Return the shards of which this node is a home replica."""
        return [
            first + partition
            for first in self.placements
            for partition in range(self._ring.partitions)
            if self.is_home(first + partition)
        ]

    def homes(self, shard: int) -> Replicas:
        """Return the home replicas of a shard, all names sorted: equal for shards that have the same."""
        homes = self._homes.get(shard)
        if homes is None:
            nodes, counted, before, after = self.replica_set(shard)
            in_order = tuple(sorted(before))
            homes = self._homes[shard] = Replicas(
                tuple(sorted(nodes)),
                tuple(sorted(counted)),
                in_order,
                in_order if before == after else tuple(sorted(after)),
            )
        return homes

    def learn_peer(self, learned: Topology) -> None:
        """Take the nodes of another data center from its own topology document."""
        self.peer_topologies[learned.datacenter] = learned
        self._find_peers()

    def _find_peers(self) -> None:
        # One that is added again may be somewhere else.
        self._configured = [peer for peer in self._configured if peer.name not in self._ring.topology.removed]
        peers = peers_of(self._ring.topology, self._configured)
        self.peer_topologies = {name: one for name, one in self.peer_topologies.items() if name in peers}
        for name, topology in self.peer_topologies.items():
            nodes = tuple([PeerNode(node.name, node.host, node.port) for node in topology.nodes if node.weight])
            peers[name] = replace(peers[name], nodes=nodes or peers[name].nodes)
        self.peers = peers
        self.peer_of = {node.name: peer.name for peer in peers.values() for node in peer.nodes}
        self.peer_of.update({node.name: name for name, one in self.peer_topologies.items() for node in one.nodes})
        self._holders = {}
        self.note_removers(self.removers)

    def note_removers(self, datacenters: Sequence[str]) -> None:
        """Note the data centers that have removed this one from the cluster."""
        self.removers = [name for name in datacenters if name in self.peers]
        self._find_standing()

    def note(self, condition: Condition, applies: bool) -> None:
        """Note whether a condition applies to this node."""
        if applies != (condition in self.conditions):
            self.conditions ^= {condition}
            self._find_standing()

    def _find_standing(self) -> None:
        topology, life = self._ring.topology, self._ring.topology.life
        unmet = [name for name in self.peers if life.state != MEMBER and life.meeting(name) is None]
        self.strangers = frozenset([*unmet, *self.removers])
        lacks_entries = Condition.LACKS_ENTRIES in self.conditions
        self.standing = standing_of(topology, self.node, is_removed=bool(self.removers), lacks_entries=lacks_entries)
        self.is_being_filled = lacks_entries or self.standing in OUTSIDE
        self.may = permissions_of(self._ring, self.node, self.standing, self.conditions)


__all__ = ["ClusterView", "Replicas"]


class ClusterView(ShardMap):
    """The cluster as this node sees it between steps; membership and enrollment change it."""

    def __init__(
        self,
        node: str,
        datacenter: str,
        ring: HashRing,
        configured: Sequence[PeerDatacenter] = (),
        shards: Shards | None = None,
    ) -> None:
        super().__init__(node, datacenter, ring, configured, shards)
        self._alive: set[str] = set()
        self.remote_liveness = RemoteLiveness()
        #: By shard, and whether the level is sloppy.
        self._responsibles: dict[tuple[int, bool], tuple[Responsible, ...]] = {}
        self._counted: dict[tuple[int, bool], tuple[str, ...]] = {}
        #: By shard and level (as text): the quorum of writes that this node has placed before.
        self.write_quorums: dict[tuple[int, str], WriteQuorum] = {}
        self._distinct_quorums: dict[tuple[object, ...], WriteQuorum] = {}
        #: By shard.
        self._serves: dict[int, bool] = {}
        self._answers_alone: dict[int, bool] = {}
        #: By node, this one included; and when the report of this one last changed, monotonic.
        self._staleness: dict[str, Staleness] = {}
        self.staleness_changed_s = 0.0
        #: The nodes that must not fill this one, because their disks may be old copies (`tombstone_gc.old_copy`).
        self.distrusted: frozenset[str] = frozenset()
        #: By node, in seconds: a lower bound of how far its monotonic clock is ahead of this node's.
        self.clocks_ahead_s: dict[str, float] = {}

    @property
    def alive(self) -> Set[str]:
        """The other nodes of this data center to which this node can send requests."""
        return self._alive

    @property
    def is_quarantined(self) -> bool:
        """Whether this node is quarantined and must not answer for any key (`enrollment`)."""
        return self._is_quarantined

    @is_quarantined.setter
    def is_quarantined(self, is_quarantined: bool) -> None:
        if is_quarantined != self._is_quarantined:
            self._is_quarantined = is_quarantined
            self.note(Condition.QUARANTINED, is_quarantined)
            self._forget()
            self._serves = {}

    @property
    def uncounted(self) -> frozenset[str]:
        """The nodes that count in no quorum: learners, and this one if it is quarantined."""
        learners = self._ring.learners
        return learners | {self.node} if self._is_quarantined else learners

    @property
    def counts(self) -> bool:
        """Whether this node counts in quorums: it is a member, and not quarantined."""
        return self.node not in self.uncounted

    def is_alive(self, node: str) -> bool:
        """Return whether this node can send requests to a node of this data center; true for itself."""
        return node == self.node or node in self._alive

    def serves(self, shard: int) -> bool:
        """Return whether this node is a home replica of a shard that counts in quorums, and so may coordinate."""
        serves = self._serves.get(shard)
        if serves is None:
            serves = self._serves[shard] = self.counts and self.node in self.replica_set(shard).counted
        return serves

    def answers_alone(self, shard: int) -> bool:
        """Return whether the answer of this node is enough for a request that one replica may answer."""
        answers = self._answers_alone.get(shard)
        if answers is None:
            found = self.replica_set(shard)
            is_in_both = self.node in found.before and self.node in found.after
            may_answer = self.serves(shard) and is_in_both and self.takes_requests(shard)
            answers = self._answers_alone[shard] = may_answer and not self.current_instead(shard)
        return answers

    def note_staleness(self, reports: dict[str, Staleness], now_s: float) -> None:
        """Replace the reports of all nodes (`read.staleness_reports`)."""
        if reports != self._staleness:
            if reports[self.node] != self._staleness.get(self.node):
                self.staleness_changed_s = now_s
            self._staleness, self._answers_alone = reports, {}

    def stale_among(self, replicas: Sequence[str]) -> set[str]:
        """Return those replicas of a shard that have reported that they miss its writes."""
        return {name for name in replicas if self._staleness.get(name, CURRENT).reason(replicas)}

    def is_full(self, node: str) -> bool:
        """Return whether a node has reported a full disk."""
        return self._staleness.get(node, CURRENT).problem == FULL_DISK

    def current_instead(self, shard: int) -> list[str]:
        """Return the live replicas of a shard that are current, if this node is a stale one."""
        stale = self.stale_among(self.replica_set(shard).counted)
        if self.node not in stale or self.postponed is not None:  # the others would refuse its epoch
            return []
        return [name for name in self.counted(shard, is_sloppy=False) if name not in stale]

    @property
    def may_be_stale(self) -> bool:
        """Whether this node has anything to report."""
        return self._staleness.get(self.node, CURRENT) != CURRENT

    def is_first_alive(self, shard: int) -> bool:
        """Return whether this node is the first home replica of a shard that is alive."""
        return next((name for name in self.replicas(shard) if self.is_alive(name)), None) == self.node

    def node_up(self, node: str) -> None:
        """Send requests to a node from now on."""
        self._alive.add(node)
        self._forget()

    def node_down(self, node: str) -> None:
        """Send no more requests to a node."""
        self._alive.discard(node)
        self._forget()

    def fallbacks(self, shard: int) -> list[str]:
        """Return the nodes that may act as fallback replicas of a shard, in the order of its preference list."""
        if self._ring.learners.issuperset(self.replica_set(shard).before):
            return []  # with no intact home replica, a fallback would report lost keys as absent
        fallbacks = self._ring.fallbacks(self.shards.partition_of(shard), self.factor(shard))
        homes = self.replicas(shard)
        return [name for name in fallbacks if name not in self.uncounted and name not in homes]

    def responsibles(self, shard: int, is_sloppy: bool) -> tuple[Responsible, ...]:
        """Return the responsible replicas of a shard for a request that this node coordinates."""
        responsibles = self._responsibles.get((shard, is_sloppy))
        if responsibles is None:
            homes = self.replica_set(shard)
            responsibles = self._responsibles[shard, is_sloppy] = responsibles_of(
                self.node,
                homes.nodes,
                self.uncounted.union(name for name in homes.nodes if name not in homes.counted),
                self.fallbacks(shard) if is_sloppy else (),
                self._alive | {self.node},
                is_sloppy,
            )
        return responsibles

    def write_quorum(self, shard: int, level: ConsistencyLevel) -> WriteQuorum:
        """Return the responsible replicas of a write that this node coordinates, and which of them must answer.

        Raises:
            InvalidRequest: the level asks more replicas than there are.
            Unavailable: too few replicas are alive.
        """
        factor = self.factor(shard)
        required, read_required = level.write_quorum(factor), level.read_quorum(factor)
        responsibles = tuple(sorted(self.responsibles(shard, level.is_sloppy)))
        joint = None if level.is_sloppy else self.joint(shard, required)
        same = (level, responsibles, factor, joint)
        found = self._distinct_quorums.get(same)
        if found is None:
            counted = self.counted(shard, level.is_sloppy)
            if len(counted) < required or (joint is not None and not joint.is_possible(counted)):
                raise Unavailable(required, len(counted))
            [own] = [responsible for responsible in responsibles if responsible.node == self.node]
            has_fallbacks = not all(responsible.is_home for responsible in responsibles)
            found = self._distinct_quorums[same] = WriteQuorum(
                level,
                responsibles,
                counted,
                has_fallbacks,
                required,
                read_required,
                joint,
                own,
                self.ring_version,
                self.allows_tentative(shard, level),
            )
        return found

    def allows_tentative(self, shard: int, level: ConsistencyLevel) -> bool:
        """Return whether writes to a shard can be tentative at a level."""
        return self.features.tentative_writes and level.allows_tentative(self.factor(shard))

    def counted(self, shard: int, is_sloppy: bool) -> tuple[str, ...]:
        """Return the names of the responsible replicas of a shard that count in quorums, sorted."""
        counted = self._counted.get((shard, is_sloppy))
        if counted is None:
            names = [one.node for one in self.responsibles(shard, is_sloppy) if one.is_counted]
            counted = self._counted[shard, is_sloppy] = tuple(sorted(names))
        return counted

    def _forget(self) -> None:
        """Drop what depends on the live nodes."""
        self._responsibles = {}
        self._counted = {}
        self._answers_alone = {}
        self.write_quorums = {}
        self._distinct_quorums = {}

    def _forget_replicas(self) -> None:
        super()._forget_replicas()
        self._forget()
        self._serves = {}
