"""Finds the shards whose replicas in this data center have all lost data."""

from crdtkv.node.kernel.cluster_view import ClusterView


def without_intact_replica(cluster: ClusterView) -> list[int]:
    """Return this node's shards whose remaining home replicas are all learners."""
    learners = cluster.ring.learners
    if not learners:
        return []
    gone = {node.name for node in cluster.ring.topology.nodes if node.is_lost}
    remaining = {shard: set(cluster.replica_set(shard).before) - gone for shard in cluster.own_shards()}
    return [shard for shard, names in remaining.items() if names and names <= learners]
