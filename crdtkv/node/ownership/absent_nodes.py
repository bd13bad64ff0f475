"""`AbsentNodes`: takes nodes that stay down out of the ring, and lets them back in (`membership.remove_after_s`).

When a node has been down for so long, the next nodes on the ring take over its share, by the same change of the ring
that an operator would request. The node stays in the topology document, with the weight it had. When it is up again it
gets that back: it still has its disk, so the others send it only what it lacks, and it sends them what only it has.

Gossip merges what all nodes have heard. So if this node reaches a majority, and has no sign of life of another one,
that majority has none either. A node takes another one out of the ring only then; only if each partition keeps enough
replicas to have every acknowledged write, and finds another replica; and only while all other nodes are up, because a
change of the ring waits for them. Neither change begins unless it fits on the disks (`room_check`).
"""

import math

from crdtkv.errors import InvalidRequest
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.membership.membership import Membership
from crdtkv.node.ownership.ring_requests import check_nodes
from crdtkv.node.ownership.room_check import RoomCheck
from crdtkv.ring.changes import returned, reweighted, ring_after
from crdtkv.ring.topology import Topology

LOOK_EVERY_S = 1.0
#: The pause after a change of the ring: an operator who has taken it back can request another one.
PAUSE_S = 10.0


class AbsentNodes(Scheduled):
    """The absent nodes, as one node sees them. With `remove_after_s` None they stay in the ring."""

    def __init__(self, kernel: Kernel, membership: Membership, room: RoomCheck, remove_after_s: float | None) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._membership = membership
        self._room = room
        self._remove_after_s = remove_after_s
        self._next_at = 0.0
        #: Why the ring stays as it is, as it was logged last.
        self._told = ""

    def next_timer(self) -> float | None:
        """Return when to look again; None if no node is absent, or the ring is changing."""
        return self._next_at if self._is_due else None

    @property
    def _is_due(self) -> bool:
        """Whether this node counts, and is taken over, or another one is down that may be."""
        cluster = self._cluster
        may_take_over = self._remove_after_s is not None and not cluster.is_changing
        return cluster.counts and (cluster.is_taken_over or (may_take_over and bool(self._membership.down_since)))

    def run_due(self) -> None:
        """Propose the next topology document if a node has been absent for long, or this one is back."""
        cluster, now_s = self._cluster, self._step.now.monotonic_s
        if cluster.is_changing and not cluster.is_taken_over:
            self._next_at = now_s + PAUSE_S
        if now_s < self._next_at or not self._is_due:
            return
        self._next_at = now_s + LOOK_EVERY_S
        known, absent = cluster.ring.topology, self._absent()
        is_back = cluster.is_taken_over
        try:
            if is_back:
                wanted = returned(known, cluster.node, absent)
            else:
                wanted = reweighted(known, {}, absent=absent) if absent else known
            if wanted is known:
                return
            if wanted.phase:
                check_nodes(cluster, wanted)
                self._check_replicas(wanted, absent)
        except InvalidRequest as error:
            self._tell("this node stays out of the ring" if is_back else "nodes that are down stay in the ring", error)
            return
        self._told = ""
        if wanted.phase and not self._room.fits(wanted):
            return
        self._step.stats.count("returns_proposed" if is_back else "takeovers_proposed")
        self._step.effects.held_proposal = Proposal(known, wanted)

    def _absent(self) -> list[str]:
        """Return the nodes with a share of the ring that have been down for long."""
        if self._remove_after_s is None:
            return []
        down_before = self._step.now.monotonic_s - self._remove_after_s
        down_since = self._membership.down_since
        nodes = self._cluster.ring.topology.nodes
        return [node.name for node in nodes if node.weight and down_since.get(node.name, math.inf) <= down_before]

    def _check_replicas(self, wanted: Topology, absent: list[str]) -> None:
        """Check that a majority has no sign of life of the absent nodes, and that no acknowledged write is missed.

        The other replicas of each partition must have all of them, and find as many others as are missing.

        Raises:
            InvalidRequest: it is not so.
        """
        before, after = self._cluster.ring, ring_after(wanted)
        assert after is not None
        holding = [node.name for node in before.topology.nodes if node.weight]
        reached = sum(map(self._cluster.is_alive, holding))
        if 2 * reached <= len(holding):
            raise InvalidRequest(f"this node reaches {reached} of {len(holding)} nodes: no majority")
        if not absent:
            return
        for placement in self._cluster.placements.values():
            for partition in range(before.partitions):
                replicas = before.replicas_of(partition, placement.replication_factor)
                left = len(replicas) - len(set(replicas).intersection(absent))
                if 2 * left < len(replicas):
                    raise InvalidRequest(f"{left} of {len(replicas)} replicas of some keys would be left")
                successors = after.replicas_of(partition, placement.replication_factor)
                if len(successors) < len(replicas):
                    raise InvalidRequest(f"too few nodes would be left for {len(replicas)} replicas of each key")
                if _is_quorum_on_one_host(wanted, successors) and not _is_quorum_on_one_host(wanted, replicas):
                    raise InvalidRequest("one host would hold a quorum of the replicas of some keys")

    def _tell(self, what: str, error: InvalidRequest) -> None:
        """Log why the ring stays as it is, once for each reason."""
        line = f"{what}: {error}"
        if line != self._told:
            self._step.effects.notes.append(line)
        self._told = line


def _is_quorum_on_one_host(topology: Topology, replicas: tuple[str, ...]) -> bool:
    hosts = [node.host for node in topology.nodes if node.name in replicas]
    return any(2 * hosts.count(host) > len(hosts) for host in hosts)
