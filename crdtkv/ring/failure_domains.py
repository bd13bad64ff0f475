"""Which nodes of a data center must be assumed to share a host, and so a clock.

Zones say it best: all nodes of a host are in one, while containers on a host have different addresses. But two zones
cannot outvote each other, so with fewer than three, the addresses count instead.
"""

from collections.abc import Sequence

from crdtkv.ring.topology import RingNode


def domains_of(nodes: Sequence[RingNode], has_several_hosts: bool) -> dict[str, str]:
    """Return the failure domain of each node. Unless the cluster `has_several_hosts`, nodes in one zone stand alone."""
    zones = {node.name: node.zone for node in nodes}
    hosts = {node.name: node.host for node in nodes}
    zone_count = len(set(zones.values()))
    if zone_count < 3 and len(set(hosts.values())) > 1:
        return hosts
    if zone_count > 1 or has_several_hosts:
        return zones
    return {name: name for name in zones}
