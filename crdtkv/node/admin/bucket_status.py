"""The buckets of a node, as clients and operators see them."""

from typing import Any

from crdtkv.config.buckets import values_of
from crdtkv.node.assembly import Parts
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.ring.catalog import GIVEN, Definition
from crdtkv.ring.moves import unfinished


def routed_buckets(cluster: ClusterView) -> list[object]:
    """Return what clients need to route requests (`TopologyReply.buckets`)."""
    rows: list[object] = []
    for name, bucket in cluster.buckets.items():
        layout = cluster.layouts[name]
        servers = layout.placement.datacenters if layout.servers is None else layout.servers
        rows.append([name, bucket.consistency, [*servers], layout.placement.replication_factor])
    return rows


def bucket_descriptions(parts: Parts) -> dict[str, dict[str, Any]]:
    """Return the buckets by name, and the dropped ones whose drop is incomplete; these have no `options`."""
    cluster = parts.kernel.cluster
    catalog = {definition.name: definition for definition in cluster.ring.topology.buckets}
    described: dict[str, dict[str, Any]] = {}
    for name in sorted({*cluster.buckets, *catalog}):
        definition = catalog.get(name)
        unaware = parts.catalog_exchange.unaware(definition) if definition is not None else []
        pending = _pending(parts, definition) if definition is not None else []
        if name not in cluster.buckets and not pending and not unaware:
            continue
        described[name] = {
            "generation": definition.generation if definition is not None else 0,
            "version": definition.version if definition is not None else 0,
            "is_managed": definition is not None,
            "pending": pending,
            "unaware": unaware,
            "is_open": name.encode() not in cluster.shards.void,
        }
        if refused := parts.catalog_exchange.newcomers.refused_drops(name):
            described[name]["refused_drops"] = refused
        if name in cluster.buckets:
            layout = cluster.layouts[name]
            holders = [one for one in layout.placement.datacenters or cluster.datacenters if one in cluster.datacenters]
            described[name]["options"] = values_of(cluster.buckets[name])
            described[name]["served_by"] = holders if layout.servers is None else [*layout.servers]
    return described


def _pending(parts: Parts, definition: Definition) -> list[str]:
    cluster = parts.kernel.cluster
    own = definition.holding(cluster.datacenter)
    lines = unfinished(definition, cluster.datacenters)
    lines += [line for line in parts.room.refusals if f"bucket {definition.name}:" in line]
    if own.stale:
        lines.append(f"old entries remain on {', '.join(own.stale)}")
    if own.round != GIVEN:
        waiting = [node.name for node in cluster.ring.topology.nodes if node.name not in own.ready]
        lines.append(f"{cluster.datacenter} waits for {', '.join(waiting)}")
    if definition.is_moved and cluster.shards.first_of(definition.name.encode()) in parts.cleanup.placements_left:
        lines.append(f"{cluster.node} is handing over surplus replicas")
    return lines
