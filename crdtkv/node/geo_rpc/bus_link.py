"""`BusLink`: sends messages to the nodes of other data centers; they may be lost, or arrive late.

A connection that comes back may deliver what was sent long before. So, as batches in streams, messages carry the fence
of their sender, and what is older than a collection of tombstones is refused (`replica.fence`).
"""

from collections.abc import Collection
from typing import Final

from crdtkv.errors import ProtocolError
from crdtkv.node.kernel.effects import SendBus
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.replica.generations import stamps_for
from crdtkv.wire.codec import encode_for_bus
from crdtkv.wire.datacenter_messages import BusSender, Probe
from crdtkv.wire.messages import Message

#: The most bytes of requests that a step sends to one node of another data center.
BYTES_A_STEP = 8 * 1024 * 1024
_NEVER: Final = float("-inf")


class BusLink:
    """The link of one node to the nodes of the other data centers (`ClusterView.peers`)."""

    def __init__(self, kernel: Kernel, fence: CollectionFence) -> None:
        self._cluster = kernel.cluster
        self._fence = fence
        self._step = kernel.step
        #: Whether this data center's NATS answers: without it, no message of another data center arrives here.
        self.is_up = False
        #: When this node last got, answered or invited a request that another data center forwards, monotonic.
        self.forwarded_s = _NEVER
        self._reached: set[str] = set()

    @property
    def unreached(self) -> list[str]:
        """The other data centers to whose NATS this node is not connected, sorted."""
        return [datacenter for datacenter in self.datacenters if datacenter not in self._reached]

    def reached(self, datacenter: str, is_reached: bool) -> None:
        """Note that the connection to a data center is established, or broken; report a change."""
        if is_reached == (datacenter in self._reached):
            return
        if is_reached:
            self._reached.add(datacenter)
        else:
            self._reached.discard(datacenter)
        self._step.report("datacenter_reached" if is_reached else "datacenter_unreachable", peer=datacenter)

    @property
    def datacenters(self) -> list[str]:
        """The other data centers, sorted."""
        return [*self._cluster.peers]

    def nodes_of(self, datacenter: str) -> list[str]:
        """Return the names of the nodes with weight in another data center, sorted; none if it was removed."""
        peer = self._cluster.peers.get(datacenter)
        return sorted(node.name for node in peer.nodes) if peer is not None else []

    def is_elsewhere(self, node: str) -> bool:
        """Return whether a node is one of another data center."""
        return node in self._cluster.peer_of

    def is_of(self, node: str, datacenter: str) -> bool:
        """Return whether a node is one of this other data center."""
        return self._cluster.peer_of.get(node) == datacenter

    def datacenter_of(self, node: str) -> str:
        """Return the data center of a sender.

        Raises:
            ProtocolError: it is no node of another data center.
        """
        datacenter = self._cluster.peer_of.get(node)
        if datacenter is None:
            raise ProtocolError(f"{node!r} is not a node in another data center")
        return datacenter

    def refuses(self, sender: BusSender) -> bool:
        """Return whether the messages of a frame may be older than a collection of tombstones."""
        self._fence.heard(sender.fence)
        return not self._fence.applies(self.datacenter_of(sender.node)) or self._fence.refuses(sender.fence)

    def has_room(self, node: str) -> bool:
        """Return whether this step may send more to a node."""
        return self._step.effects.weights.get(node, 0) < BYTES_A_STEP

    def take_answers(self) -> None:
        """Send what this step has for nodes of other data centers: probes, and answers to forwarded requests."""
        if self._cluster.remote_liveness.watched:
            self._probe()
        if self.forwarded_s == _NEVER:
            return
        effects = self._step.effects
        for sends in (effects.at_once, effects.held):
            for node in [peer for peer in sends if peer in self._cluster.peer_of]:
                self.forwarded_s = self._step.now.monotonic_s
                for message in sends.pop(node):
                    self.send(str(node), message)

    def _probe(self) -> None:
        liveness = self._cluster.remote_liveness
        for datacenter in sorted(liveness.watched):
            for node in self.nodes_of(datacenter):
                if liveness.take_probe(node, self._step.now.monotonic_s):
                    self.send(node, Probe(0))  # no call has this number
        liveness.watched.clear()

    def send(self, node: str, message: Message) -> None:
        """Send a message when everything that this node has written so far is durable; none to a removed node."""
        datacenter = self._cluster.peer_of.get(node)
        if datacenter is None:
            return
        sender = BusSender(self._cluster.node, self._fence.number)
        payload = encode_for_bus(sender, *stamps_for(self._cluster, message), message)
        self._step.effects.charge(node, len(payload))
        self._step.effects.held_bus.append(SendBus(datacenter, node, payload))


class AllNodes:
    """The other nodes of all data centers, or of some, and how to send to each.

    With `datacenters`, which include this one, only theirs.
    """

    def __init__(self, kernel: Kernel, bus: BusLink, datacenters: Collection[str] = ()) -> None:
        self._datacenters = frozenset(datacenters)
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._bus = bus

    @property
    def here(self) -> list[str]:
        """The other nodes of this data center."""
        return [node.name for node in self._cluster.ring.topology.nodes if node.name != self._cluster.node]

    @property
    def elsewhere(self) -> list[str]:
        """The nodes of the other data centers."""
        return [node for node, datacenter in self._cluster.peer_of.items() if self._includes(datacenter)]

    @property
    def others(self) -> list[str]:
        """All other nodes, those of this data center first."""
        return self.here + self.elsewhere

    @property
    def datacenters(self) -> list[str]:
        """All data centers, sorted."""
        return sorted([self._cluster.datacenter, *filter(self._includes, self._cluster.peers)])

    @property
    def unreachable(self) -> list[str]:
        """The nodes of this data center, and the other data centers, to which this node can send nothing now."""
        absent = [node for node in self.here if not self._cluster.is_alive(node)]
        return absent if self._bus.is_up else [*absent, *filter(self._includes, self._bus.datacenters)]

    def grouped(self, nodes: Collection[str]) -> list[str]:
        """Return the names of nodes, sorted; a whole other data center is one name."""
        names = {node for node in nodes if not self._bus.is_elsewhere(node)}
        for datacenter in self._bus.datacenters:
            there = {node for node, where in self._cluster.peer_of.items() if where == datacenter}
            found = there.intersection(nodes)
            names |= {datacenter} if found == there else found
        return sorted(names)

    def by_datacenter(self, nodes: Collection[str]) -> list[str]:
        """Return the other data centers of which at least one node is among these."""
        return sorted({self._cluster.peer_of[node] for node in nodes if node in self._cluster.peer_of})

    def _includes(self, datacenter: str) -> bool:
        return not self._datacenters or datacenter in self._datacenters

    def send(self, node: str, message: Message) -> None:
        """Send a message when everything that this node has written so far is durable."""
        if self._bus.is_elsewhere(node):
            self._bus.send(node, message)
        else:
            self._step.effects.send_when_durable(node, message)
