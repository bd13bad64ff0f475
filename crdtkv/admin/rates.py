"""Request rates and latencies between two statuses of a node, for the dashboard and `crdtkv top`.

A status counts requests since the start of the node, in latency buckets. The difference of two statuses is divided by
the node's own uptime between them, so a late answer does not distort a rate. Percentiles are interpolated within their
bucket, as Prometheus does it.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from crdtkv.admin.node_status import NodeStatus
from crdtkv.node.kernel.stats import BUCKETS_S

READS = ("get", "scan")
#: Kinds that are no requests of their own: another node counts them too, or they wait for an earlier write.
OTHERS = ("forward", "wait")
#: Requests that are refused on arrival have no kind, level or latency. They are shown under these names, by counter.
REFUSED = {
    "forbidden": "requests_forbidden",
    "throttled": "requests_throttled",
    "overloaded": "requests_refused",
    "over_budget": "client_requests_over_budget",
    "connect": "connections_refused",
}
#: Kinds that count only refusals: by a bucket that is being restored, and of the polls of watches.
ONLY_ERRORS = ("restoring", "watch")


class Requests(NamedTuple):
    """The requests of one kind, level and outcome; `per_s` is their rate in each latency bucket."""

    kind: str
    level: str
    outcome: str
    per_s: list[float]


class Load(NamedTuple):
    """Requests per second, and their latencies in milliseconds; None if there was no request."""

    reads: float
    writes: float
    errors: float
    p50_ms: float | None
    p99_ms: float | None


def baseline(before: NodeStatus, now: NodeStatus) -> tuple[NodeStatus, float]:
    """Return the status to subtract from `now`, and the seconds between them; an empty one after a restart."""
    if has_restarted(before, now):
        return NodeStatus(), max(now.uptime_s, 1e-3)
    return before, max(now.uptime_s - before.uptime_s, 1e-3)


def has_restarted(before: NodeStatus, now: NodeStatus) -> bool:
    """Return whether two statuses are of different runs of a node."""
    return now.uptime_s < before.uptime_s


def requests_between(before: NodeStatus | None, now: NodeStatus) -> list[Requests]:
    """Return what a node did between two statuses; nothing without an earlier one."""
    if before is None:
        return []
    before, seconds = baseline(before, now)
    earlier = {(kind, level, outcome): counts for kind, level, outcome, counts in before.requests}
    found = []
    for kind, level, outcome, counts in now.requests:
        known = earlier.get((kind, level, outcome), [0] * len(counts))
        if kind not in OTHERS and len(counts) == len(known) == len(BUCKETS_S) + 1 and counts != known:
            per_s = [max(count - old, 0) / seconds for count, old in zip(counts, known, strict=True)]
            found.append(Requests(kind, level, outcome, per_s))
    for name, counter in REFUSED.items():
        count = now.counters.get(counter, 0) - before.counters.get(counter, 0)
        if count > 0:
            found.append(Requests(name, "", name, [count / seconds]))
    return found


def load_of(requests: Sequence[Requests]) -> Load:
    """Return the sum of requests, of one node or of several. Refused ones count only as errors."""
    served = [one for one in requests if one.kind not in (*REFUSED, *ONLY_ERRORS)]
    buckets = [sum(rates) for rates in zip(*(one.per_s for one in served), strict=True)]
    return Load(
        sum(sum(one.per_s) for one in served if one.kind in READS),
        sum(sum(one.per_s) for one in served if one.kind not in READS),
        sum(sum(one.per_s) for one in requests if one.outcome != "ok"),
        _percentile_ms(buckets, 0.5),
        _percentile_ms(buckets, 0.99),
    )


def by_operation(requests: Iterable[Requests]) -> dict[tuple[str, str], Load]:
    """Return the load of each kind and level, the highest first."""
    groups: dict[tuple[str, str], list[Requests]] = {}
    for one in requests:
        groups.setdefault((one.kind, one.level), []).append(one)
    loads = [(name, load_of(group)) for name, group in groups.items()]
    return dict(sorted(loads, key=lambda pair: -(pair[1].reads + pair[1].writes or pair[1].errors)))


def _percentile_ms(buckets: list[float], share: float) -> float | None:
    """Return the latency that this share of requests did not exceed; at most the last bound."""
    left = share * sum(buckets)
    if not left:
        return None
    for low_s, high_s, rate in zip((0.0, *BUCKETS_S), BUCKETS_S, buckets, strict=False):
        if left <= rate:
            return 1000 * (low_s + (high_s - low_s) * left / rate)
        left -= rate
    return 1000 * BUCKETS_S[-1]
