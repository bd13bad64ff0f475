"""`PeerTopologies`: nodes poll the topology documents of the other data centers, as the server's `bus.remote` does.

Every node polls each document on its own schedule, so entries may overtake the news of an addition.
"""

from collections.abc import Callable, Mapping
from functools import partial
from random import Random

from crdtkv.node.kernel.events import PeerTopology
from crdtkv.ring.lives import ASKING
from crdtkv.sim.world.bucket import TopologyBucket
from crdtkv.sim.world.environment import Environment
from crdtkv.sim.world.host import SimNode

#: The longest time between two polls, and the longest while the other data center is starting.
POLL_S, STARTING_POLL_S = 2.0, 0.25


class PeerTopologies:
    """The polls of one run; `reaches` tells whether the nodes of one data center reach the server of another."""

    def __init__(
        self, environment: Environment, buckets: Mapping[str, TopologyBucket], reaches: Callable[[str, str], bool]
    ) -> None:
        self._buckets = buckets
        self._reaches = reaches
        self._random = Random(f"peer topologies {environment.plan.seed}")

    def poll(self, node: SimNode, peer: str) -> None:
        """Give a node the document of a data center whenever it has changed, for as long as its process runs."""
        if node.core is None:
            return
        cluster = node.core.parts.kernel.cluster
        known = cluster.peer_topologies.get(peer)
        if peer in cluster.peers and self._reaches(cluster.datacenter, peer):
            found, _ = self._buckets[peer].read()
            if found is not None and found != known:
                node.put(PeerTopology(found))
        is_starting = known is None or known.life.state == ASKING
        node.later(self._random.uniform(0, STARTING_POLL_S if is_starting else POLL_S), partial(self.poll, node, peer))
