"""`History`: an hour of samples for the dashboard, of the cluster, each node and each replication link.

A sample is computed from two consecutive snapshots, and kept as encoded JSON: an hour of them is a few hundred strings
rather than many thousand objects, and answering a request only joins them. A node that did not answer has no figures in
a sample, so its lines have a gap.
"""

import json
from collections import deque
from collections.abc import Iterable
from typing import Any

from crdtkv.admin.bucket_usage import Usage, usage_between
from crdtkv.admin.findings import answering
from crdtkv.admin.node_status import NodeStatus
from crdtkv.admin.rates import Requests, baseline, by_operation, load_of, requests_between
from crdtkv.admin.snapshot import Snapshot

KEPT_S = 3600
STEP_S = 10
#: Counters that are shown as rates: the name of the series, and the counters that it sums.
_RATES = {
    "repaired": ("merkle_repaired", "geo_repaired", "read_repairs"),
    "collected": ("tombstones_collected",),
    "replicated": ("geo_applied_rows",),
}


class History:
    """The samples of `KEPT_S`. Of the last one it also has the rates by kind and level, and the `usage` of buckets."""

    def __init__(self) -> None:
        self._samples: deque[tuple[int, str]] = deque(maxlen=KEPT_S // STEP_S + 1)
        self._before: dict[str, NodeStatus] = {}
        self._operations: list[dict[str, Any]] = []
        #: By bucket and generation.
        self.usage: dict[tuple[str, int], Usage] = {}
        #: The interval of samples. It grows with the cluster, so that no node answers more than one survey a second.
        self.step_s = STEP_S

    def add(self, snapshot: Snapshot) -> None:
        """Take a sample, and drop those that are too old, or in the future because the clock was set back."""
        now = {name: status for _, name, status in answering(snapshot.statuses)}
        before, self._before = self._before, now
        self.step_s = max(STEP_S, sum(map(len, snapshot.statuses.values())))
        requests = {name: requests_between(before[name], status) for name, status in now.items() if name in before}
        everything = [one for rows in requests.values() for one in rows]
        offsets_ms = snapshot.clock_offsets_ms
        nodes = {name: _gauges(status) | {"clock_ms": offsets_ms.get(name)} for name, status in now.items()}
        for name, rows in requests.items():
            nodes[name] |= _rates(before[name], now[name], rows)
        at_ms = snapshot.ended_ms
        sample = {
            "at_ms": at_ms,
            "cluster": _rounded(load_of(everything)._asdict()) if requests else {},
            "nodes": {name: _rounded(figures) for name, figures in nodes.items()},
            "links": _links(snapshot),
        }
        self._operations = [
            {"kind": kind, "level": level, **_rounded(load._asdict())}
            for (kind, level), load in by_operation(everything).items()
        ]
        self.usage = usage_between(before, now)
        self._keep(at_ms, json.dumps(sample, separators=(",", ":")))

    @property
    def samples(self) -> list[str]:
        """The samples as JSON, the oldest first."""
        return [sample for _, sample in self._samples]

    def resume(self, samples: Iterable[str], now_ms: int) -> None:
        """Begin with the `samples` of an earlier process; skip those that are damaged or not of the last hour."""
        for sample in samples:
            try:
                found = json.loads(sample)
            except (ValueError, RecursionError):
                continue
            match found:
                case {"at_ms": int(at_ms), "cluster": dict(), "nodes": dict(), "links": dict()}:
                    if now_ms - 1000 * KEPT_S <= at_ms <= now_ms:
                        self._keep(at_ms, sample)

    def document(self, after_ms: int = 0) -> str:
        """Return the samples that are later than a time, the oldest first, as JSON."""
        samples = ",".join(sample for at_ms, sample in self._samples if at_ms > after_ms)
        return f'{{"step_s":{self.step_s},"operations":{json.dumps(self._operations)},"samples":[{samples}]}}'

    def _keep(self, at_ms: int, sample: str) -> None:
        while self._samples and self._samples[-1][0] >= at_ms:
            self._samples.pop()
        self._samples.append((at_ms, sample))
        while self._samples[0][0] < at_ms - 1000 * KEPT_S:
            self._samples.popleft()


def _gauges(status: NodeStatus) -> dict[str, float | None]:
    figures = status.figures
    return {
        "fsync_ms": status.commit_ms,
        "stored_bytes": figures.storage_sst_bytes + figures.storage_blob_bytes + figures.storage_memtable_bytes,
        "hints": sum(kept.rows for kept in status.hints.values()),
        "outbox": status.outbox_rows,
        "tombstones": status.tombstones.rows,
    }


def _rates(before: NodeStatus, now: NodeStatus, requests: list[Requests]) -> dict[str, float | None]:
    before, seconds = baseline(before, now)
    counted = {
        series: max(0, sum(now.counters.get(name, 0) - before.counters.get(name, 0) for name in names)) / seconds
        for series, names in _RATES.items()
    }
    cpu_share = max(0, now.figures.cpu_seconds - before.figures.cpu_seconds) / seconds
    return {**load_of(requests)._asdict(), **counted, "cpu_percent": 100 * cpu_share}


def _links(snapshot: Snapshot) -> dict[str, dict[str, float]]:
    """Return the unconfirmed writes, and the age of the oldest, by `SOURCE>DESTINATION`."""
    links: dict[str, dict[str, float]] = {}
    for datacenter, _, status in answering(snapshot.statuses):
        for peer, lag in status.lag.items():
            if peer in snapshot.statuses:
                link = links.setdefault(f"{datacenter}>{peer}", {"rows": 0, "age_s": 0.0})
                link["rows"] += lag.rows
                link["age_s"] = max(link["age_s"], lag.age_s)
    return links


def _rounded(figures: dict[str, float | None]) -> dict[str, float]:
    return {name: round(value, 3) for name, value in figures.items() if value is not None}
