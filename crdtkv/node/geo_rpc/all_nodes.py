"""`AllNodes`: the other nodes of all data centers, or of some, and how to send to each."""

from collections.abc import Collection

from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.wire.messages import Message


class AllNodes:
    """All other nodes, as one node knows them: its ring, and the nodes of the other data centers.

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

    def hold(self, shard: int) -> bool:
        """Return whether these data centers, and no others, hold a shard."""
        placement = self._cluster.shards.placement_of(shard)
        return placement is not None and self._datacenters == frozenset(placement.datacenters)

    def grouped(self, nodes: Collection[str]) -> list[str]:
        """Return the names of nodes, sorted; a whole other data center is one name."""
        names = {node for node in nodes if not self._bus.is_elsewhere(node)}
        for datacenter in self._bus.datacenters:
            there = set(self._bus.nodes_of(datacenter))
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
