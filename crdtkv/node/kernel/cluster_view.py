"""`ClusterView`: this node's view of the cluster.

To the places of the shards (`shard_map`) it adds which nodes are alive and count, and so the replicas that are
responsible for a request.
"""

from collections.abc import Sequence, Set

from crdtkv.errors import Unavailable
from crdtkv.node.kernel.remote_liveness import RemoteLiveness
from crdtkv.node.kernel.responsible import Responsible, responsibles_of
from crdtkv.node.kernel.shard_map import Replicas, ShardMap
from crdtkv.node.kernel.write_quorum import WriteQuorum
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.shards import Shards
from crdtkv.ring.topology import PeerDatacenter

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
        #: Whether reads here would miss entries, because this data center is being filled by the others.
        self.is_being_filled = False
        self._alive: set[str] = set()
        self.remote_liveness = RemoteLiveness()
        self._is_quarantined = False
        #: By shard, and whether the level is sloppy.
        self._responsibles: dict[tuple[int, bool], tuple[Responsible, ...]] = {}
        self._counted: dict[tuple[int, bool], tuple[str, ...]] = {}
        #: By shard and level (as text): the quorum of writes that this node has placed before.
        self.write_quorums: dict[tuple[int, str], WriteQuorum] = {}
        self._distinct_quorums: dict[tuple[object, ...], WriteQuorum] = {}
        #: By shard.
        self._serves: dict[int, bool] = {}
        self._answers_alone: dict[int, bool] = {}
        #: The nodes with so many requests that background work would slow them down.
        self.busy: frozenset[str] = frozenset()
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
            self._forget()
            self._serves = {}
            self._answers_alone = {}

    @property
    def uncounted(self) -> frozenset[str]:
        """The nodes that count in no quorum: learners, and this one if it is quarantined."""
        learners = self._ring.learners
        return learners | {self.node} if self._is_quarantined else learners

    @property
    def counts(self) -> bool:
        """Whether this node counts in quorums: it is a member, and not quarantined."""
        return self.node not in self.uncounted

    @property
    def refuses_reads(self) -> bool:
        """Whether reads here could miss acknowledged writes: this data center is being filled or removed."""
        return self.is_being_filled or self.takes_no_writes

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
            answers = self._answers_alone[shard] = self.serves(shard) and is_in_both and self.takes_requests(shard)
        return answers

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
        self.write_quorums = {}
        self._distinct_quorums = {}

    def _forget_replicas(self) -> None:
        super()._forget_replicas()
        self._forget()
        self._serves = {}
        self._answers_alone = {}
