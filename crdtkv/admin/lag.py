"""Replication lag between data centers, computed from the status of their nodes."""

from crdtkv.admin.findings import Statuses, answering, names_by
from crdtkv.admin.node_status import Nodes, NodeStatus
from crdtkv.config.model import ClusterConfig

#: See `lag_rows`.
LagRow = tuple[str, str, int, float, int, bool, float | None]


def strangers(config: ClusterConfig, statuses: Statuses) -> dict[str, list[str]]:
    """Return, by data center of the configuration, the nodes of others that answer and have no such data center."""
    return names_by(
        (peer, name) for dc, name, node in answering(statuses) for peer in config.peers_of(dc) if peer not in node.lag
    )


def comparisons_left(node: NodeStatus, peer: str) -> int:
    """Return the partitions that a node has still to compare with another data center, at least 1 before the end."""
    left = sum(node.comparing_elsewhere[peer].left.values()) if peer in node.comparing_elsewhere else 0
    return left or int(peer in node.lag and not node.lag[peer].is_complete)


def lag_rows(config: ClusterConfig, statuses: Statuses) -> list[LagRow]:
    """Return per pair of data centers: rows not confirmed, age of the oldest, nodes without data, completeness.

    The last item is the age of the last comparison, in seconds.
    """
    rows = []
    for dc, nodes in statuses.items():
        answers = [node for node in nodes.values() if node is not None]
        for peer in config.peers_of(dc):
            lags = [node.lag[peer] for node in answers if peer in node.lag]
            count = sum(lag.rows for lag in lags)
            oldest = max((lag.age_s for lag in lags), default=0.0)
            # A node without the other data center in its configuration has no lag for it.
            is_complete = _is_complete(dc, answers, peer, statuses[peer])
            rows.append((dc, peer, count, oldest, len(nodes) - len(lags), is_complete, _compared_s(answers, peer)))
    return rows


def is_behind(rows: list[LagRow]) -> bool:
    """Return whether a data center may lack something of another one."""
    return any(row[2] or row[4] or not row[5] for row in rows)


def _compared_s(senders: list[NodeStatus], to: str) -> float | None:
    """Return how long ago all nodes had compared all their entries with a data center; None if one never has."""
    ages = [node.comparing_elsewhere[to].compared_s for node in senders if to in node.comparing_elsewhere]
    known = [age for age in ages if age is not None]
    return max(known) if known and len(known) == len(senders) else None


def _is_complete(dc: str, senders: list[NodeStatus], to: str, receivers: Nodes) -> bool:
    """Return whether all entries of a data center were confirmed by another one, or are in an outbox.

    The lag does not count rows that were dropped: all entries are compared instead. And a data center that has lost
    disks had confirmed entries that are lost now.
    """
    answers = [node for node in receivers.values() if node is not None]
    waits_to_be_filled = any(dc in node.unfilled for node in answers)
    if answers and all(node.standing != "member" for node in answers):
        return False  # no node there counts yet
    return not waits_to_be_filled and all(node.lag[to].is_complete for node in senders if to in node.lag)
