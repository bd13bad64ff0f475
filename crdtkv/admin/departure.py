"""When a data center may be removed without a loss, judged from the status of all nodes."""

from collections.abc import Collection, Iterator

from crdtkv.admin.bucket_findings import handover
from crdtkv.admin.findings import Statuses, answering
from crdtkv.admin.lag import comparisons_left, lag_rows
from crdtkv.admin.node_status import BucketOptions
from crdtkv.config.model import ClusterConfig


def obstacles(config: ClusterConfig, statuses: Statuses, leaving: Collection[str]) -> Iterator[str]:
    """Yield a line for each bucket that any node knows to be stored or decided only in data centers that leave."""
    buckets = [*_buckets(config, statuses)]
    for name, options, served_by in buckets:
        for holders in (options.datacenters, served_by):
            if holders and set(holders) <= set(leaving):
                yield (
                    f"bucket {name!r} is stored only in {', '.join(holders)}: move it first (`crdtkv bucket alter "
                    f"{name} --datacenters …`), or discard its entries with --lost"
                )
    for name, options, served_by in buckets:
        decider = options.conditional_datacenter
        if decider in leaving and decider in served_by:
            yield f"{decider} decides the conditional writes of bucket {name!r}: first {handover(name)}"


def left_to_send(config: ClusterConfig, statuses: Statuses, leaving: str, others: Collection[str]) -> int:
    """Return how many rows, comparisons and bucket changes a data center still owes the `others`, which stay.

    A node that does not answer, or still takes writes, counts as one.
    """
    left, senders = 0, [node for node in statuses[leaving].values() if node is not None]
    for source, to, rows, _, silent, is_complete, _ in lag_rows(config, statuses):
        if source == leaving and to in others:
            left += rows + silent + (0 if is_complete else max(1, sum(comparisons_left(node, to) for node in senders)))
    for node in senders:
        left += sum(kept.rows for kept in node.hints.values()) + (not node.is_leaving)
        left += sum(len({*others}.intersection(bucket.unaware)) for bucket in node.buckets.values())
    return left


def _buckets(config: ClusterConfig, statuses: Statuses) -> Iterator[tuple[str, BucketOptions, list[str]]]:
    """Yield the name, options and servers of each node's buckets; an early release has those of the configuration."""
    for _, _, node in answering(statuses):
        if node.is_removed or node.datacenter_standing == "joining":
            continue
        if not node.reports("buckets"):
            yield from ((name, BucketOptions.of(one), []) for name, one in config.all_buckets.items())
        for name, bucket in node.buckets.items():
            if bucket.options is not None:
                yield name, bucket.options, bucket.served_by
