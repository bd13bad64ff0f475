"""`hot`: the keys that take more than their share of the requests."""

import asyncio
from typing import Any

import typer

from crdtkv.admin.findings import Statuses
from crdtkv.cli.options import CONFIG, ConfigFile, Json
from crdtkv.cli.output import as_json, say, table
from crdtkv.cli.session import cluster_of
from crdtkv.operations.survey import ask_everybody

_COLUMNS = ("datacenter", "bucket", "type", "key", "reads/s", "writes/s", "share")


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(hot)


def hot(config: ConfigFile = CONFIG, json_output: Json = False) -> None:
    """Show the most requested keys.

    Lists each key's share of the requests in its data center. Nodes sample one request in 64 and report the last
    complete 10-second window.
    """
    found = hottest(asyncio.run(ask_everybody(cluster_of(config))))
    if json_output:
        as_json(found)
    elif found:
        table("", _COLUMNS, [(*list(one.values())[:-1], f"{one['share']:.0%}") for one in found])
    else:
        say("no hot keys: no key accounts for 2 % of a node's requests")


def hottest(statuses: Statuses) -> list[dict[str, Any]]:
    """Return the hot keys of all data centers, from the status of their nodes, the hottest first."""
    found: list[dict[str, Any]] = []
    for datacenter, nodes in statuses.items():
        counted = [node.hot_keys for node in nodes.values() if node is not None]
        total = sum(one.requests_per_s for one in counted)
        rates: dict[tuple[str, str, str], tuple[float, float]] = {}
        for key in (key for one in counted for key in one.keys):
            name = (key.bucket, key.type, key.key)
            reads, writes = rates.get(name, (0.0, 0.0))
            rates[name] = (reads + key.reads_per_s, writes + key.writes_per_s)
        found += [
            {
                "datacenter": datacenter,
                "bucket": bucket,
                "type": type_tag,
                "key": key,
                "reads_per_s": round(reads, 1),
                "writes_per_s": round(writes, 1),
                "share": round((reads + writes) / total, 3),
            }
            for (bucket, type_tag, key), (reads, writes) in rates.items()
        ]
    return sorted(found, key=lambda one: one["reads_per_s"] + one["writes_per_s"], reverse=True)
