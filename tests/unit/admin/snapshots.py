"""Statuses and snapshots with only the fields that a test names."""

import json
from typing import Any

from crdtkv.admin.node_status import parsed
from crdtkv.admin.snapshot import Snapshot
from crdtkv.node.kernel.stats import BUCKETS_S


def status(uptime_s: float, **requests: int) -> dict[str, Any]:
    """Return a status with so many requests: `get=3` took up to 1 ms, `slow_put=1` up to 0.1 s, `failed_put` failed."""
    rows = []
    for name, count in requests.items():
        how, _, kind = name.rpartition("_")
        counts = [0] * (len(BUCKETS_S) + 1)
        counts[BUCKETS_S.index(0.1 if how == "slow" else 0.001)] = count
        rows.append([kind, how or "ONE", "unavailable" if how == "failed" else "ok", counts])
    return {"uptime_s": uptime_s, "requests": rows, "hints": {}, "outbox_rows": 7}


def all_parsed(documents):
    return {datacenter: parsed(nodes) for datacenter, nodes in documents.items()}


def survey_document(**nodes: dict[str, Any] | None) -> bytes:
    """Return the survey of eu-1 in which `eu_1`, `us_2`, … have these statuses."""
    datacenters: dict[str, dict[str, str | None]] = {}
    for name, one in nodes.items():
        datacenters.setdefault(name[:2], {})[name.replace("_", "-")] = None if one is None else json.dumps(one)
    return json.dumps({"asked": "eu-1", "datacenters": datacenters}).encode()


def snapshot(at_s: float, **nodes: dict[str, Any] | None) -> Snapshot:
    return Snapshot.of(survey_document(**nodes), int(at_s * 1000))
