"""Findings: what an operator should know or act on, read from the status of all nodes of all data centers.

`crdtkv status`, `doctor` and the page of a node show the same findings; the page omits those that name keys.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, TypeVar

from crdtkv.admin.backlog_findings import behind, filling_disks, lagging_archives, uncollected
from crdtkv.admin.bucket_findings import disagreements
from crdtkv.admin.collection_findings import nearly_full
from crdtkv.admin.node_status import Nodes, NodeStatus
from crdtkv.node.kernel.standing import JOINING, PROVISIONAL, RESTORING

K = TypeVar("K")
#: The status of each node by data center, None for a node that does not answer.
Statuses = dict[str, Nodes]

#: How long writes may wait for another data center, and how far a clock may be off, before that is a finding.
LAG_S = 60.0
CLOCK_OFF_S = 5.0
#: A node whose commits take longer than this keeps its clients waiting, and those of the other nodes.
COMMIT_MS = 100.0
#: How long hints may wait for a node that is up; a disk that is fuller than this; and disks that differ by so much.
HINTS_S = 60.0
DISK_PERCENT = 85
DISKS_DIFFER_PERCENT = 25
#: How long a node that has started may take to connect to the others.
LINKED_S = 10.0
#: The share of a limit on connections from which it is a finding.
CONNECTIONS_RATIO = 0.8


class Finding(NamedTuple):
    """One line for an operator, and what was examined; `is_urgent` if requests fail or wait because of it."""

    is_urgent: bool
    text: str
    area: str


def findings(statuses: Statuses) -> list[Finding]:
    """Return all findings, the urgent ones first."""
    return [
        Finding(is_urgent, text, area)
        for is_urgent, areas in ((True, URGENT), (False, OTHERS))
        for area, examine in areas.items()
        for text in examine(statuses)
    ]


def answering(statuses: Statuses) -> Iterator[tuple[str, str, NodeStatus]]:
    """Yield the data center, the name and the status of every node that answers."""
    for dc, nodes in statuses.items():
        for name, node in nodes.items():
            if node is not None:
                yield dc, name, node


def lowest_version(statuses: Statuses) -> int:
    """Return the lowest cluster version of all nodes that answer."""
    return min((node.cluster_version for _, _, node in answering(statuses)), default=1)


def names_by(pairs: Iterable[tuple[K, str]]) -> dict[K, list[str]]:
    """Return the names that have the same key, in their order."""
    found: dict[K, list[str]] = {}
    for key, name in pairs:
        found.setdefault(key, []).append(name)
    return found


def bus_problems(statuses: Statuses) -> list[str]:
    """Return why replication between data centers is stalled, with the nodes that each cause affects."""
    refused = names_by(((dc, node.bus_problem), name) for dc, name, node in answering(statuses) if node.bus_problem)
    remote = names_by(
        ((peer, problem), name)
        for _, name, node in answering(statuses)
        for peer, problem in (
            dict.fromkeys(node.unreached_datacenters, "no connection") | node.remote_bus_problems
        ).items()
    )
    return [
        f"{', '.join(names)} cannot publish to NATS in {dc}, so writes for other data centers are queued: {problem}"
        for (dc, problem), names in refused.items()
    ] + [
        f"{', '.join(names)} cannot replicate from NATS in {peer}: {problem}"
        for (peer, problem), names in remote.items()
    ]


def _bus_warnings(statuses: Statuses) -> Iterable[str]:
    return dict.fromkeys(
        f"NATS in {dc}: {warning}" for dc, _, node in answering(statuses) for warning in node.bus_warnings
    )


def _too_large(statuses: Statuses) -> Iterator[str]:
    for _, name, node in answering(statuses):
        if node.outbox_too_large:
            yield (
                f"{name} has entries that are too large to replicate: shrink them or raise limits.entry_kib "
                "(`crdtkv status --json` lists them under outbox_too_large)"
            )


def _lost_shards(statuses: Statuses) -> Iterator[str]:
    for _, name, node in answering(statuses):
        if count := node.lost_shards:
            yield (
                f"{name}: {count} shards have no intact replica and refuse requests: restore access to a data center "
                "that stores them, or run `crdtkv accept-loss`"
            )


def _unconfirmed_disks(statuses: Statuses) -> Iterator[str]:
    for _, name, node in answering(statuses):
        if others := node.unconfirmed_by:
            yield (
                f"{name} refuses bounded-counter writes until its disk is confirmed as current by {', '.join(others)}: "
                "start those nodes, or remove them with `crdtkv leave --lost`"
            )


def _differences(node: NodeStatus, statuses: Statuses) -> list[str]:
    """Return how the ring differs from a node's configuration, except for nodes that started after it read the file."""
    added = tuple(
        f"{name}: agreed, not configured" for _, name, other in answering(statuses) if other.uptime_s < node.uptime_s
    )
    return [difference for difference in node.config_differs if not difference.startswith(added)]


def _drift(statuses: Statuses) -> Iterator[str]:
    """Yield each difference between the ring and the configuration of nodes once."""
    found = names_by(
        (difference, name) for _, name, node in answering(statuses) for difference in _differences(node, statuses)
    )
    for difference, names in found.items():
        yield f"{names[0]}: the ring differs from the configuration: {difference}"


def _silent(statuses: Statuses) -> Iterator[str]:
    for dc, nodes in statuses.items():
        silent = [name for name, node in nodes.items() if node is None]
        if silent and len(silent) == len(nodes):
            yield f"no node in {dc} responds: check its hosts and the network"
            continue
        for name in silent:
            is_linked = any(name in node.peers_up for node in nodes.values() if node is not None)
            problem = "hangs: it is connected but does not respond" if is_linked else "is down or unreachable"
            yield (
                f"{name} of {dc} {problem}. Check its log and restart it; if another node in {dc} fails first, "
                "requests at LOCAL_QUORUM may fail"
            )


def _unlinked(statuses: Statuses) -> Iterator[str]:
    """Yield the running nodes of a ring that do not reach each other. Of two nodes, the lower name connects."""
    for dc in statuses:
        up = {name: node for one, name, node in answering(statuses) if one == dc and node.uptime_s > LINKED_S}
        missed = names_by(
            (name, other)
            for name, node in sorted(up.items())
            for other in sorted(node.ring)
            if other < name
            and other in up
            and name in up[other].ring
            and other not in node.peers_up
            and name not in up[other].peers_up
        )
        for name, others in missed.items():
            yield (
                f"{name} is running, but {', '.join(others)} cannot connect to it: check its address and port, "
                "firewalls, and the certificates of both sides"
            )


def _full_disks(statuses: Statuses) -> Iterator[str]:
    for _, name, node in answering(statuses):
        if not node.disk_space:
            yield (
                f"the disk of {name} is almost full (storage.free_space_floor_mib), so it refuses writes: delete data, "
                "free space, or add nodes"
            )


def _slow_disks(statuses: Statuses) -> Iterator[str]:
    for dc, nodes in statuses.items():
        times = {name: node.commit_ms for name, node in nodes.items() if node is not None}
        for name, time_ms in times.items():
            if time_ms > COMMIT_MS:
                others = ", ".join(f"{other} {ms:.0f} ms" for other, ms in times.items() if other != name)
                yield (
                    f"the disk of {name} is slow: an fsync takes {time_ms:.0f} ms{f' ({others})' if others else ''}, "
                    f"and writes wait for it. Check the disk; until it is fixed, {dc} may be faster without {name}"
                )


def _not_serving(statuses: Statuses) -> Iterator[str]:
    standings = dict.fromkeys((dc, node.datacenter_standing) for dc, _, node in answering(statuses))
    for dc in dict.fromkeys(dc for dc, _, node in answering(statuses) if node.is_being_filled):
        if (dc, JOINING.name) in standings:
            yield f"{dc} refuses clients: {JOINING.reason}"
        else:
            yield f"{dc} refuses reads until it has caught up with the other data centers: see `crdtkv lag`"
    for dc in [dc for dc, standing in standings if standing == PROVISIONAL.name]:
        yield (
            f"{dc} serves provisionally: it has never reached some of the configured data centers, and its reads miss "
            "whatever they store"
        )
    for dc in dict.fromkeys(dc for dc, _, node in answering(statuses) if node.is_removed):
        yield (
            f"{dc} was removed from the cluster and refuses clients: stop it, or run `crdtkv datacenter add {dc}`, "
            "which requires its nodes to be empty"
        )
    for name in sorted({name for _, _, node in answering(statuses) for name in node.restoring_buckets}):
        yield f"bucket {name!r} refuses applications: {RESTORING.reason}"
    for _, name, node in answering(statuses):
        for bucket in node.unfilled_buckets:
            yield f"{name} refuses bucket {bucket!r} until another data center has filled it: see `crdtkv lag`"


def _taken_over(statuses: Statuses) -> list[str]:
    names = {name for _, _, node in answering(statuses) for name in node.taken_over}
    return [
        f"{name} has been down for a long time: other nodes serve its partitions until it returns or is removed"
        for name in sorted(names)
    ]


def _without_room(statuses: Statuses) -> Iterator[str]:
    """Yield the refusals of one node of each data center; those of the others differ only in their figures."""
    refusals = {dc: node.changes_without_room for dc, _, node in answering(statuses) if node.changes_without_room}
    for dc, lines in refusals.items():
        for line in lines:
            yield f"{dc}: {line}. It begins once you have added or freed space"


def _learning(statuses: Statuses) -> Iterator[str]:
    for _, name, node in answering(statuses):
        standing = node.standing
        if standing != "member":
            yield f"{name} is {standing}: it counts toward quorums once it has enrolled and caught up"


def _lagging(statuses: Statuses) -> Iterator[str]:
    oldest: dict[tuple[str, str], float] = {}
    for dc, _, node in answering(statuses):
        for peer, lag in node.lag.items():
            oldest[dc, peer] = max(oldest.get((dc, peer), 0.0), lag.age_s)
    for (dc, peer), age_s in oldest.items():
        if age_s > LAG_S:
            yield f"{peer} has not confirmed writes from {dc} for {age_s:.0f} s: see `crdtkv lag`"


def _clocks(statuses: Statuses) -> Iterator[str]:
    """Compare the wall clocks; the nodes were asked at the same time, but answer a little later."""
    clocks = {name: node.wall_ms / 1000 for _, name, node in answering(statuses) if node.wall_ms}
    median = sorted(clocks.values())[len(clocks) // 2] if clocks else 0.0
    corrections = {name: node.clock_correction_ms / 1000 for _, name, node in answering(statuses)}
    for name, now_s in clocks.items():
        if corrections[name]:
            off_s = -corrections[name]
            yield f"the clock of {name} is off by {off_s:+.1f} s and is ignored: check its time synchronization"
        elif abs(now_s - median) > CLOCK_OFF_S:
            yield f"the clock of {name} is off by {now_s - median:+.0f} s: check its time synchronization"


def _disks(statuses: Statuses) -> Iterator[str]:
    for dc in statuses:
        up = {name: node for one, name, node in answering(statuses) if one == dc}
        used = {name: node.disk_used_percent for name, node in up.items()}
        for name, percent in used.items():
            if percent > DISK_PERCENT and up[name].disk_space:
                yield f"the disk of {name} is {percent} % full: free space, or add nodes, before it refuses writes"
        if used and max(used.values()) - min(used.values()) > DISKS_DIFFER_PERCENT:
            most, least = max(used, key=used.__getitem__), min(used, key=used.__getitem__)
            yield (
                f"disk usage in {dc} is uneven, {most} {used[most]} % and {least} {used[least]} %: unless other files "
                "are the cause, try `crdtkv rebalance --dry-run`"
            )


def _connections(statuses: Statuses) -> Iterator[str]:
    for _, name, node in answering(statuses):
        if (ratio := node.figures.client_links_used_ratio) >= CONNECTIONS_RATIO:
            yield (
                f"{name} has {node.figures.client_links:.0f} clients, and is at {ratio:.0%} of a connection limit: "
                "share one client per process, or raise limits.connections_max, the open file limit, or a user's "
                "limit in the access list"
            )


def _versions(statuses: Statuses) -> Iterator[str]:
    by_version = names_by((node.version, name) for _, name, node in answering(statuses) if node.reports("version"))
    if len(by_version) > 1:
        runs = "; ".join(f"{version} on {', '.join(names)}" for version, names in sorted(by_version.items()))
        yield f"the nodes run different versions ({runs}): complete the upgrade"


def _not_upgraded(statuses: Statuses) -> Iterator[str]:
    supported = min((node.cluster_version_supported for _, _, node in answering(statuses)), default=1)
    version = lowest_version(statuses)
    if supported > version:
        yield (
            f"all reachable nodes support cluster version {supported}, but the cluster is at version {version}: run "
            "`crdtkv upgrade` once you no longer need to roll back"
        )


def _hints(statuses: Statuses) -> Iterator[str]:
    up = {name for _, name, node in answering(statuses) if node.uptime_s > HINTS_S}
    for _, name, node in answering(statuses):
        for target, kept in node.hints.items():
            if target in up and kept.rows and kept.age_s > HINTS_S:
                yield (
                    f"{name} has held hints for {target} for {kept.age_s:.0f} s although that node is up: check its log"
                )


def _indexing(statuses: Statuses) -> Iterator[str]:
    for _, name, node in answering(statuses):
        index = node.key_index
        if index.state == "building":
            yield f"{name} is building its key index ({index.percent}%): scans and range reads may be slow"


Examine = Callable[[Statuses], Iterable[str]]
#: By what is examined: the function that returns the findings.
URGENT: dict[str, Examine] = {
    "all nodes answer": _silent,
    "nodes reach each other": _unlinked,
    "NATS carries the writes": bus_problems,
    "all entries fit in a NATS message": _too_large,
    "all shards have an intact replica": _lost_shards,
    "disks have room for writes": _full_disks,
    "disks are fast": _slow_disks,
    "data centers serve reads": _not_serving,
}
OTHERS: dict[str, Examine] = {
    "NATS is configured correctly": _bus_warnings,
    "all disks are confirmed as current": _unconfirmed_disks,
    "tombstones are collected": lambda statuses: uncollected(answering(statuses)),
    "background work keeps up": lambda statuses: behind(answering(statuses)),
    "no archive lags": lambda statuses: lagging_archives(answering(statuses)),
    "no disk is about to fill": lambda statuses: filling_disks(answering(statuses)),
    "no collection is nearly full": lambda statuses: nearly_full(answering(statuses)),
    "nodes have room for more clients": _connections,
    "no node is away for long": _taken_over,
    "ring changes fit on the disks": _without_room,
    "key indexes are complete": _indexing,
    "all nodes count": _learning,
    "no data center is more than a minute behind": _lagging,
    "clocks agree": _clocks,
    "the ring is as configured": _drift,
    "all nodes agree on the buckets": lambda statuses: disagreements(answering(statuses)),
    "disks have reserves, and are evenly used": _disks,
    "nodes that are up have got their hints": _hints,
    "all nodes run one version": _versions,
    "the cluster has the newest version that its nodes support": _not_upgraded,
}
