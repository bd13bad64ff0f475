"""Ring labels: they let a write be tentative although another data center carries it out.

A retry can fence the earlier attempts only at the replicas that could accept them. So all tentative attempts of a write
name one ring, and only its nodes carry them out. Versions repeat from one data center to the next, so a client names
another data center's ring by a label (`wire.compat.attempts`), which its own nodes tell it and pass on unchanged. A
label that is out of date is refused, and the client then asks for an ordinary write.
"""

from collections.abc import Collection

from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.wire.compat.attempts import ring_label


def forwarded_rings(cluster: ClusterView, unreached: Collection[str]) -> dict[str, list[int]]:
    """Return, by bucket that only other data centers hold, the label and replication factor of the likely receiver."""
    rings: dict[str, list[int]] = {}
    if not cluster.features.ring_labels:
        return rings
    for bucket, layout in cluster.layouts.items():
        if layout.placement.includes(cluster.datacenter) or layout.servers is not None:
            continue
        holders = [name for name in layout.placement.datacenters if name in cluster.peer_topologies]
        if holders:
            rings[bucket] = _ring_of(cluster, bucket, min(holders, key=lambda name: name in unreached))
    return rings


def deciding_rings(cluster: ClusterView) -> dict[str, list[int]]:
    """Return the same for each bucket that another data center decides, which gets its guarded writes."""
    rings: dict[str, list[int]] = {}
    for name, bucket in cluster.buckets.items():
        decider = bucket.conditional_datacenter or ""
        if cluster.features.guard_terms and decider in cluster.peer_topologies and name in cluster.layouts:
            rings[name] = _ring_of(cluster, name, decider)
    return rings


def _ring_of(cluster: ClusterView, bucket: str, datacenter: str) -> list[int]:
    topology = cluster.peer_topologies[datacenter]
    nodes = len([node for node in topology.nodes if node.weight])
    factor = min(cluster.layouts[bucket].placement.replication_factor or topology.replication_factor, nodes)
    return [ring_label(datacenter, topology.ring_version), factor]


def holders_with(cluster: ClusterView, label: int, holders: Collection[str]) -> list[str]:
    """Return the holder whose ring has a label, if one is known; any other would refuse the retry."""
    known = cluster.peer_topologies
    return [name for name in holders if name in known and ring_label(name, known[name].ring_version) == label]
