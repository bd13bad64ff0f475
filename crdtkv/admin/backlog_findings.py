"""The findings about work that piles up: processes that are behind, tombstones that wait, and disks that fill.

Each node judges its own backlogs and disk (`node.admin.backlogs`, `server.disk_forecast`), so findings and alerts
agree. Nodes of earlier releases report neither.
"""

from collections import Counter
from collections.abc import Iterator

from crdtkv.admin.node_status import Answers, Backlog
from crdtkv.features import version_with

WEEK_S = 7 * 86_400
ARCHIVE_LAG_S = 300
_NEEDS_ALL_NODES = "check that all nodes are up, connected and not overloaded"
_NEEDS_REPLICAS = "check that the other replicas are up, and that no disk is full"
_NEEDS_DISK = "check whether the disk is full or slow"
#: By process.
REMEDIES = {
    "tombstones": _NEEDS_ALL_NODES,
    "expiry": _NEEDS_ALL_NODES,
    "voiding": _NEEDS_ALL_NODES,
    "pruning": _NEEDS_ALL_NODES,
    "leftover_search": "raise storage.erase_within_s, or add nodes",
    "outbox": "see `crdtkv lag`",
    "hints": "see `crdtkv hints`",
    "operation_records": "check whether the node is overloaded",
    "proposals": _NEEDS_REPLICAS,
    "scrub": "raise repair.scrub_mib_per_s",
    "tree_build": _NEEDS_DISK,
    "shard_copy": _NEEDS_REPLICAS,
    "local_repair": _NEEDS_REPLICAS,
    "remote_repair": "see `crdtkv lag`",
    "cleanup": _NEEDS_ALL_NODES,
    "purge": _NEEDS_DISK,
    "key_index": _NEEDS_DISK,
    "erasure": "run `crdtkv erase`, which reports what prevents it",
}


def behind(nodes: Answers) -> Iterator[str]:
    """Yield a line for each process that is behind on any node."""
    found: dict[str, dict[str, Backlog]] = {}
    for _, name, node in nodes:
        for process, backlog in node.backlogs.items():
            if backlog.is_behind:
                found.setdefault(process, {})[name] = backlog
    for process, by_node in found.items():
        items = sum(backlog.items for backlog in by_node.values())
        oldest = max(by_node.values(), key=lambda backlog: backlog.age_s)
        yield (
            f"the background process `{process}` is behind on {', '.join(by_node)} ({oldest.unit} waiting: "
            f"{items:,}, the oldest for {_roughly(oldest.age_s)}): {REMEDIES.get(process, 'check the logs')}"
        )


def uncollected(nodes: Answers) -> Iterator[str]:
    """Yield why tombstones are not collected. Refusals are normal while their collector keeps up."""
    waiting: Counter[str] = Counter()
    needed, idle = version_with("barriers"), []
    for _, name, node in nodes:
        if node.cluster_version < needed <= node.cluster_version_supported:
            idle.append(name)
        if "tombstones" not in node.backlogs or node.backlogs["tombstones"].is_behind:
            waiting.update(node.tombstones.waiting_for)
    if idle:
        yield (
            f"below cluster version {needed}, no tombstones are collected or counted as due on {', '.join(idle)}: "
            "upgrade all nodes, then run `crdtkv upgrade`"
        )
    for who, count in sorted(waiting.items()):
        yield f"{count:,} tombstones are waiting for {who}: they cannot be collected without its confirmation"


def filling_disks(nodes: Answers) -> Iterator[str]:
    """Yield a line for each disk that is not full yet, but will be within a week."""
    for _, name, node in nodes:
        full_in_s = node.disk_full_in_s
        if full_in_s is not None and full_in_s < WEEK_S and node.disk_space:
            yield (
                f"the disk of {name} will be full in about {_roughly(full_in_s)} at its present rate: delete data, "
                "enlarge the disk, or add nodes"
            )


def lagging_archives(nodes: Answers) -> Iterator[str]:
    """Yield a line for each archive that cannot recover a recent time; the node that has heard of it last counts."""
    lags_s: dict[str, float] = {}
    for _, _, node in nodes:
        for archive, lag_s in node.archive_lag_s.items():
            lags_s[archive] = min(lag_s, lags_s.get(archive, lag_s))
    for archive, lag_s in sorted(lags_s.items()):
        if lag_s > ARCHIVE_LAG_S:
            yield (
                f"archive {archive} cannot recover the last {_roughly(lag_s)}: check that `crdtkv backup follow` runs, "
                "and read its log; to end the archive, run it with --stop"
            )


def _roughly(seconds: float) -> str:
    for unit, unit_s in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * unit_s:
            return f"{seconds / unit_s:.0f} {unit}"
    return f"{seconds:.0f} s"
