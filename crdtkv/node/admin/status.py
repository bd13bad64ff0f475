"""The status of a node: the content of `StatusReply`, of `/status`, and of most metrics; and its health."""

from typing import Any, NamedTuple

from crdtkv.config.model import ClusterConfig
from crdtkv.ids import parse_identity
from crdtkv.node.admin.bucket_status import bucket_descriptions
from crdtkv.node.assembly import Parts
from crdtkv.node.kernel.standing import SERVING, Standing
from crdtkv.node.kernel.stats import DEPRECATED_COUNTERS
from crdtkv.ring.agreement import differences
from crdtkv.ring.changes import described
from crdtkv.ring.peers import unconfigured
from crdtkv.ring.token import identity_in
from crdtkv.version import BUILD, CLUSTER_VERSION, VERSION

#: The parts of a status in which keys are named.
_NAMING_KEYS = frozenset(("hot_keys", "conflicts", "outbox_too_large", "full_collections"))


class Health(NamedTuple):
    """Whether a node should be sent requests.

    `standing` is `member` if the node counts in quorums. `linked` is the number of other nodes it can send to.
    `learners` are the learners of its ring, sorted. While other data centers fill this one, reads are refused.
    A node that `awaits_time` waits for another one to confirm its clock.
    """

    standing: str
    linked: int
    learners: tuple[str, ...]
    has_disk_space: bool
    is_being_filled: bool
    awaits_time: bool = False
    datacenter_standing: Standing = SERVING


def health_of(parts: Parts) -> Health:
    """Return the health of a node."""
    cluster = parts.kernel.cluster
    learners = tuple(sorted(cluster.ring.learners))
    return Health(
        parts.enrollment.state,
        len(cluster.alive),
        learners,
        parts.replica.entries.has_disk_space,
        cluster.is_being_filled,
        parts.kernel.step.time.is_pending,
        cluster.standing,
    )


def status_of(parts: Parts, config: ClusterConfig, requests_waiting: int, started_s: float) -> dict[str, Any]:
    """Return the status of a node, which started with `config` at `started_s`, monotonic."""
    cluster, step = parts.kernel.cluster, parts.kernel.step
    now_s, datacenter = step.now.monotonic_s, cluster.datacenter
    lags = {peer: parts.outbox.lag(peer, now_s) for peer in cluster.peers}
    counters, restores = step.stats.counters, cluster.ring.topology.restores
    aliases = {old: counters[new] for old, new in DEPRECATED_COUNTERS.items() if new in counters}
    return {
        "node": cluster.node,
        "datacenter": datacenter,
        "version": VERSION,
        "build": BUILD,
        "cluster_version": cluster.ring.topology.cluster_version,
        "cluster_version_supported": CLUSTER_VERSION,
        "actor": parts.replica.actor,
        "standing": parts.enrollment.state,
        "epoch": cluster.epoch,
        "ring": {node.name: node.weight for node in cluster.ring.topology.nodes},
        "ring_change": {
            "phase": cluster.ring.topology.phase,
            "change": described(cluster.ring.topology),
            "waits_for": sorted(cluster.movers.difference(cluster.ring.topology.ready)),
        }
        if cluster.ring.topology.phase
        else None,
        "taken_over": [node.name for node in cluster.ring.topology.nodes if node.weight_back],
        "changes_without_room": parts.room.refusals,
        "former_shards": parts.cleanup.shards_left,
        "config_differs": config_differences(parts, config),
        "buckets": bucket_descriptions(parts),
        "bucket_generations": {name.decode(): generation for name, generation in cluster.generations.items()},
        "restores": restores.fields,
        "restoring_buckets": sorted(filter(restores.refuses, {*cluster.buckets, *restores.begun, *restores.unfilled})),
        "datacenters": [*cluster.peers],
        "unreached_datacenters": parts.bus.unreached,
        "removed_datacenters": [*cluster.ring.topology.removed],
        "cluster_id": cluster.ring.topology.life.cluster,
        "datacenter_id": cluster.ring.topology.life.id,
        "datacenter_standing": cluster.standing.name,
        "is_leaving": cluster.ring.topology.is_leaving,
        "is_removed": parts.datacenter_life.is_name_removed,
        "is_being_filled": cluster.is_being_filled,
        "unfilled_buckets": sorted([name.decode() for name in cluster.shards.unfilled]),
        "has_entries": parts.datacenter_changes.has_entries,
        "uptime_s": round(now_s - started_s, 3),
        "wall_ms": step.wall_ms,
        "clock_correction_ms": step.time.correction_ms,
        "peers_up": sorted(cluster.alive),
        "members": parts.membership.snapshot(),
        "latencies": parts.selector.snapshot(),
        "bus_up": parts.geo.bus_is_up,
        "bus_problem": parts.geo.bus_problem,
        "disk_space": parts.replica.entries.has_disk_space,
        "disk_used_percent": parts.load.disk_used_percent,
        "commit_ms": round(parts.load.commit_s * 1000, 1),
        "calls_in_flight": parts.kernel.calls.of_clients,
        "requests_waiting": requests_waiting,
        "watches_waiting": len(parts.watching),
        "hints": {
            target: {"rows": kept.rows, "bytes": kept.size_bytes, "age_s": round(now_s - kept.since, 3)}
            for target in parts.hints.targets
            for kept in [parts.hints.waiting_for(target)]
        },
        "needing_repair": parts.hints.needing_repair,
        "tombstones": parts.collection.snapshot,
        "archive_lag_s": parts.archive_feed.lags_s,
        "outbox_rows": len(parts.outbox),
        # Deprecated in favor of `is_complete` in `lag`.
        "outbox_dropped": any(parts.marks.kind(peer) is not None for peer in lags),
        "outbox_too_large": [repr(parse_identity(identity_in(key))) for key in parts.outbox.set_aside_keys(10)],
        "full_collections": parts.replica.entries.full.snapshot,
        "comparing": parts.anti_entropy.full_comparisons,
        "copying": parts.anti_entropy.shards_to_copy,
        "comparing_elsewhere": parts.geo_anti_entropy.snapshot,
        "key_index": parts.replica.entries.index.snapshot,
        "merkle_built": parts.anti_entropy.is_built,
        "lag": {
            # While a data center is marked for a comparison, the lag is a lower bound.
            peer: {"rows": count, "age_s": round(age_s, 3), "is_complete": parts.marks.kind(peer) is None}
            for peer, (count, age_s) in lags.items()
        },
        "unfilled": [*cluster.peers] if parts.enrollment.may_lack_data else parts.geo_anti_entropy.unfilled,
        "hot_keys": parts.hot_keys.snapshot(),
        "conflicts": {
            "counts": [[*key, count] for key, count in sorted(parts.replica.conflicts.counts.items())],
            "latest": parts.replica.conflicts.latest,
        },
        "requests": [[*labels, histogram.counts] for labels, histogram in sorted(step.stats.requests.items())],
        "counters": dict(sorted((counters | aliases).items())),
    }


def config_differences(parts: Parts, config: ClusterConfig) -> list[str]:
    """Return how the agreed ring and data centers differ from a configuration, one line each."""
    cluster = parts.kernel.cluster
    topology, datacenter = cluster.ring.topology, cluster.datacenter
    peers = [config.description_of(peer, datacenter) for peer in config.peers_of(datacenter)]
    configured = config.first_topology(datacenter, topology)
    return differences(topology, configured) + unconfigured(topology, cluster.peers, peers)


def without_keys(status: dict[str, Any]) -> dict[str, Any]:
    """Return a status for another data center: without what names keys, which may have to stay in this one."""
    return {name: value for name, value in status.items() if name not in _NAMING_KEYS}
