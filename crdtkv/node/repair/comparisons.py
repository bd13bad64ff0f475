"""`Comparisons`: up to when anti-entropy has compared a shard with all its other replicas, in all data centers."""

import math

from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.repair.spans import NEVER_S, Bookmarks


class Comparisons:
    """The `local` and `remote` comparisons of one node. Times are monotonic, and infinite for a sole replica."""

    def __init__(self, cluster: ClusterView, local: Bookmarks, remote: Bookmarks) -> None:
        self._cluster = cluster
        self._local = local
        self._remote = remote

    def known_until_s(self, shard: int) -> float:
        """Return the time up to which this node and every other replica each have all that the other had."""
        return self._earliest([bookmarks.known_until_s(name, shard) for bookmarks, name in self._others(shard)])

    def shown_until_s(self, shard: int) -> float:
        """As `known_until_s`, but a full disk may have refused some entries."""
        return self._earliest([bookmarks.shown_until_s(name, shard) for bookmarks, name in self._others(shard)])

    def _earliest(self, times_s: list[float]) -> float:
        # A node that was taken over is no replica, but may hold the only copy of a write.
        if any(node.weight_back for node in self._cluster.ring.topology.nodes):
            return NEVER_S
        return min(times_s, default=math.inf)

    def _others(self, shard: int) -> list[tuple[Bookmarks, str]]:
        """Return the other nodes that may be replicas of a shard, each with the bookmarks of its comparisons."""
        cluster = self._cluster
        others = [(self._local, name) for name in cluster.replicas(shard) if name != cluster.node]
        for datacenter in cluster.holders(shard):
            others += [(self._remote, node.name) for node in cluster.peers[datacenter].nodes]
        return others
