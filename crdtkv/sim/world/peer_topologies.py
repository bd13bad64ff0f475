"""`PeerTopologies`: nodes poll the topology documents of the other data centers, as the server's `bus.remote` does."""

from collections.abc import Callable, Mapping
from functools import partial
from random import Random

from crdtkv.node.kernel.events import PeerTopology
from crdtkv.sim.world.environment import Environment
from crdtkv.sim.world.host import SimNode

#: The longest time between two polls.
POLL_S = 2.0


class PeerTopologies:
    """The polls of one run; `reaches` tells whether the nodes of one data center reach the server of another."""

    def __init__(
        self, environment: Environment, nodes: Mapping[str, SimNode], reaches: Callable[[str, str], bool]
    ) -> None:
        self._nodes = nodes
        self._reaches = reaches
        self._random = Random(f"peer topologies {environment.plan.seed}")

    def poll(self, node: SimNode) -> None:
        """Give a node the documents that have changed, now and for as long as its process runs."""
        if node.core is None:
            return
        cluster = node.core.parts.kernel.cluster
        for peer in cluster.peers:
            cores = [one.core for one in self._nodes.values() if one.place.datacenter == peer and one.core is not None]
            if cores and self._reaches(cluster.datacenter, peer):
                newest = max(cores, key=lambda core: core.topology.epoch).topology
                if newest != cluster.peer_topologies.get(peer):
                    node.put(PeerTopology(newest))
        node.later(self._random.uniform(0, POLL_S), partial(self.poll, node))
