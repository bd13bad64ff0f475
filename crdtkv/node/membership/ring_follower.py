"""`RingFollower`: decides which topology document a node uses, and sends it to nodes with an older one.

The document is *changed* in the topology bucket only, by compare-and-set. It is *spread* from node to node as well: a
node that receives a frame of an older epoch sends the newer document over the link. So a node that missed a change
follows it while NATS is down, and a quorum needs no message bus.

The document also says which other data centers there are (`ring.peers`). The parts that keep something for each of them
are told when they have changed, in the same step, so that what they store is in one commit with the document.

Invariant: the epoch only grows, and a node follows no document in which a disk counts although it is known not to count
(`ring.agreement`). Such a document is left to the host, which corrects it in the bucket.

Nor does it follow a drop of a bucket unless the document lists it among the nodes with old entries: its requests in
flight would carry them into the new epoch (`replica.generations`). It is missing there if its disk is an older copy,
because it has reported the purge before. Such a document is *postponed* until the node has listed itself again.
"""

from collections.abc import Callable, Mapping, Sequence

from crdtkv.errors import ProtocolError
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.ring.agreement import corrected, is_far_ahead, refusal_of_disk
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.purges import missed_purges
from crdtkv.ring.topology import PeerDatacenter, Topology
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.node_messages import TopologyNews

#: The shortest interval between two documents to the same node.
TELL_EVERY_S = 1.0


class RingFollower:
    """The ring of one node.

    `ring_changed` is called after each change of the document, `peers_changed` with the names of the other data centers
    when these change.
    """

    def __init__(
        self,
        kernel: Kernel,
        store: Store,
        incarnation: Callable[[], int],
        ring_changed: Callable[[], None],
        peers_changed: Sequence[Callable[[Sequence[str]], None]] = (),
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._store = store
        self._incarnation = incarnation
        self._ring_changed = ring_changed
        self._peers_changed = peers_changed
        self._told_at: dict[str, float] = {}

    def follow(self, topology: Topology) -> None:
        """Use a document from now on, if it is newer than the current one and does not contradict it."""
        step = self._step
        known = self._cluster.ring.topology
        if topology.epoch <= known.epoch:
            return
        refusal = refusal_of_disk(topology, known, self._cluster.node, self._incarnation())
        if refusal and not self._cluster.is_sole and self._store.scan_keys(*rows.DATA_RANGE, 1):
            step.effects.stop = refusal  # it has started without NATS; otherwise the host refuses the disk
            return
        if self._is_contradicted(topology, known):
            step.effects.refresh_topology = True
            step.stats.count("topologies_contradicted")
            return
        postponed, must_wait = self._cluster.postponed, bool(missed_purges(topology, known, self._cluster.node))
        if postponed is None or topology.epoch >= postponed.epoch:
            self._cluster.postponed = topology if must_wait else None
        if must_wait:
            return
        learners, peers = self._cluster.ring.learners, self._cluster.peers
        self._cluster.ring = HashRing(topology)
        self._calls.topology_changed()
        self._ring_changed()
        self._tell_of_peers(peers)
        for node in sorted(self._cluster.ring.learners - learners):
            # Calls in flight must neither ask it nor count it under the new epoch.
            self._calls.replica_lost(node)
        self._store.put(rows.TOPOLOGY, topology.to_json())
        if topology.node(self._cluster.node) is None:
            step.effects.stop = (
                f"{self._cluster.node} is no longer in the ring of {topology.datacenter}: it has handed over its data "
                "or was replaced; delete its data directory"
            )
        step.effects.topology = topology
        step.effects.notes.append(f"ring epoch {topology.epoch}")
        step.report("ring_changed", epoch=topology.epoch)

    def learn_peer(self, learned: Topology) -> None:
        """Follow the topology document of another data center."""
        peers = self._cluster.peers
        self._cluster.learn_peer(learned)
        self._tell_of_peers(peers)

    def _tell_of_peers(self, before: Mapping[str, PeerDatacenter]) -> None:
        """Tell the other parts if there are other data centers than before."""
        if [*self._cluster.peers] != [*before]:
            self._step.report("datacenters_changed", peers=[*self._cluster.peers])
        if self._cluster.peers != before:
            for changed in self._peers_changed:
                changed([*self._cluster.peers])

    def _is_contradicted(self, topology: Topology, known: Topology) -> bool:
        """Return whether a document lacks something that is known here.

        That is a disk that does not count, or a change of data centers, buckets, restores or the life. A document that
        names another disk in the place of this node's own is followed: it makes this node quarantined.
        """
        right = corrected(topology, known)
        if (right.ring_version, right.cluster_version) != (topology.ring_version, topology.cluster_version):
            return True
        if (right.datacenters, right.buckets, right.life) != (topology.datacenters, topology.buckets, topology.life):
            return True
        if right.restores != topology.restores:
            return True
        wrong = [node for node, other in zip(topology.nodes, right.nodes, strict=True) if node != other]
        return any(node.name != self._cluster.node or not node.incarnation for node in wrong)

    def heard_older(self, node: str) -> None:
        """Send the document to a node that uses an older epoch, at most once per `TELL_EVERY_S`."""
        now_s = self._step.now.monotonic_s
        if now_s >= self._told_at.get(node, 0.0):
            self._told_at[node] = now_s + TELL_EVERY_S
            self._step.effects.send(node, TopologyNews(self._cluster.ring.topology.to_json()))

    def announce(self) -> None:
        """Send the document to all live nodes now, because an operator waits for them to follow."""
        news = TopologyNews(self._cluster.ring.topology.to_json())
        for node in sorted(self._cluster.alive):
            self._step.effects.send(node, news)

    def linked(self, node: str) -> None:
        """Note that a link to a node is new: documents that were sent to it before may be lost."""
        self._told_at.pop(node, None)

    def received(self, message: TopologyNews) -> None:
        """Handle a document that another node has sent.

        Raises:
            ProtocolError: it is malformed, or belongs to another ring.
        """
        topology, known = Topology.from_json(message.document), self._cluster.ring.topology
        ours = (known.cluster, known.datacenter, known.partitions)
        if (topology.cluster, topology.datacenter, topology.partitions) != ours or is_far_ahead(topology, known):
            raise ProtocolError("the topology document belongs to another ring")
        self.follow(topology)
