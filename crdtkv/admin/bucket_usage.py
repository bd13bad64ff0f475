"""The keys, bytes and request rates of each bucket in the whole cluster, from the statuses of its nodes.

A node reports what it stores of a bucket, and the share of the ring that this covers (`server.bucket_figures`). The sum
of the keys over the sum of the shares counts each key once, at any replication factor and with any nodes missing.
Requests cannot be scaled like that: those of nodes that are silent, or too old to count them, are left out.
"""

from collections.abc import Mapping
from typing import NamedTuple

from crdtkv.admin.node_status import BucketFigures, NodeStatus
from crdtkv.admin.rates import baseline


class Usage(NamedTuple):
    """One copy of a bucket, and its requests; a figure that no node reports is None."""

    keys: int | None = None
    bytes: int | None = None
    reads_per_s: float | None = None
    writes_per_s: float | None = None


def usage_between(before: Mapping[str, NodeStatus], now: Mapping[str, NodeStatus]) -> dict[tuple[str, int], Usage]:
    """Return the usage by bucket and generation, so that nothing of a dropped bucket counts for its successor."""
    sizes: dict[tuple[str, int], list[BucketFigures]] = {}
    rates: dict[tuple[str, int], list[tuple[float, float]]] = {}
    for node, status in now.items():
        earlier, seconds = baseline(before[node], status) if node in before else (None, 0.0)
        for name, figures in status.bucket_figures.items():
            bucket = name, figures.generation
            if figures.share:
                sizes.setdefault(bucket, []).append(figures)
            if earlier is not None:
                rates.setdefault(bucket, []).append(_rates(earlier.bucket_figures.get(name), figures, seconds))
    return {bucket: _usage(sizes.get(bucket, []), rates.get(bucket, [])) for bucket in {*sizes, *rates}}


def _rates(before: BucketFigures | None, now: BucketFigures, seconds: float) -> tuple[float, float]:
    if before is None or before.generation != now.generation:
        before = BucketFigures()
    return max(now.reads - before.reads, 0) / seconds, max(now.writes - before.writes, 0) / seconds


def _usage(sizes: list[BucketFigures], rates: list[tuple[float, float]]) -> Usage:
    share = sum(one.share or 0.0 for one in sizes)
    return Usage(
        round(sum(one.keys for one in sizes) / share) if sizes else None,
        round(sum(one.bytes for one in sizes) / share) if sizes else None,
        round(sum(reads for reads, _ in rates), 3) if rates else None,
        round(sum(writes for _, writes in rates), 3) if rates else None,
    )
