"""`Bootstrap`: the part of a node that gains shards in a change of the ring.

In each phase it compares all shards that it shares with each other node, once from the beginning of the phase on
(`repair.anti_entropy`): so it is filled, and knows that all others have entered the phase. Then it enters itself as
ready. Nodes that are lost or taken over are not asked; one that is down is waited for. The first phase begins with a
copy of the gained shards (`repair.copying`), which leaves little to the comparison.

A node that gives a shard away may have noted that another data center lacks entries of it (`comparison_marks`). So the
nodes that gain shards compare themselves with all other data centers, too, after the change. One that gets its
shards from a node that is being filled must be filled as well, and so must one that succeeds a lost majority.
"""

from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.repair.anti_entropy import AntiEntropy, Comparisons
from crdtkv.node.replica.comparison_marks import GIVE, ComparisonMarks
from crdtkv.node.replica.held_shards import without_intact_replica
from crdtkv.quorum.level import majority
from crdtkv.ring.changes import with_ready
from crdtkv.ring.topology import FILLING, JOINT

PROPOSE_EVERY_S = 1.0


class Bootstrap(Scheduled):
    """What one node has done in the present phase."""

    def __init__(self, kernel: Kernel, anti_entropy: AntiEntropy, marks: ComparisonMarks) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._anti_entropy = anti_entropy
        self._marks = marks
        self._comparisons = Comparisons(anti_entropy)
        self._propose_at = 0.0

    @property
    def is_due(self) -> bool:
        """Whether the change waits for this node."""
        cluster, topology = self._cluster, self._cluster.ring.topology
        if not topology.phase or cluster.node not in cluster.movers:
            return False
        # All can be ready without having ended the phase: the bucket that the others were to gain is gone.
        return cluster.node not in topology.ready or cluster.movers.issubset(topology.ready)

    @property
    def waits_for(self) -> list[str]:
        """The nodes with which this one has still to compare shards."""
        return self._comparisons.left if self.is_due else []

    @property
    def _may_lack_entries(self) -> bool:
        """Whether a disk was lost while another node is absent: that one alone may have what both had."""
        ring = self._cluster.ring
        return bool(ring.learners) and any(node.is_absent and not node.is_lost for node in ring.topology.nodes)

    def next_timer(self) -> float | None:
        """Return when to propose again; the ends of comparisons are events."""
        return self._propose_at if self._propose_at > self._step.now.monotonic_s and self.is_due else None

    def run_due(self) -> None:
        """Begin the comparisons of a phase; when they are done, enter this node as ready."""
        if not self._cluster.is_changing:
            self._comparisons.forget()
            return
        if not self.is_due or not self._cluster.counts:
            return
        topology, now_s = self._cluster.ring.topology, self._step.now.monotonic_s
        absent = [node.name for node in topology.nodes if node.is_absent]
        peers = [peer for peer in self._anti_entropy.peers if peer not in absent]
        if self._comparisons.require(peers, since=topology.ring_version):
            self._propose_at = 0.0
            self._anti_entropy.copy_first(self._gained() if topology.phase == FILLING else [])
        elif not self.waits_for and now_s >= self._propose_at and not self._may_lack_entries:
            self._propose_at = now_s + PROPOSE_EVERY_S
            if without_intact_replica(self._cluster):
                return  # this node would pass for an intact replica
            if not self._anti_entropy.unfilled.isdisjoint(peers):
                self._marks.fill(self._cluster)
            if topology.phase == JOINT:
                self._fill_lost_shards()
                self._marks.set_all(GIVE)
            wanted = with_ready(topology, self._cluster.node, self._cluster.movers)
            self._step.effects.held_proposal = Proposal(topology, wanted)

    def _fill_lost_shards(self) -> None:
        """Fetch the gained shards of which only other data centers may have all writes."""
        cluster, shards = self._cluster, self._cluster.shards
        lost = {node.name for node in cluster.ring.topology.nodes if node.is_lost}
        placements = {
            shard - shards.partition_of(shard)
            for shard in self._gained()
            if len(lost.intersection(cluster.replica_set(shard).before)) >= majority(cluster.factor(shard))
        }
        buckets = [name.encode() for name in cluster.buckets if shards.first_of(name.encode()) in placements]
        if buckets := [name for name in buckets if cluster.holders(shards.first_of(name))]:
            are_sole = all(cluster.factor(shards.first_of(name)) == 1 for name in buckets)
            self._marks.fill(cluster, buckets if are_sole else [])

    def _gained(self) -> list[int]:
        cluster = self._cluster
        return [shard for shard in self._anti_entropy.own if cluster.node not in cluster.replica_set(shard).before]
