"""`hints`, `repair`: shows pending hints, and starts anti-entropy sessions now."""

import asyncio
import time
from typing import Annotated, Any

import typer

from crdtkv.admin.lag import comparisons_left
from crdtkv.admin.node_status import HintsKept, Nodes, NodeStatus, parsed
from crdtkv.cli.options import CONFIG, ConfigFile, Datacenter, Json, Wait
from crdtkv.cli.output import EXIT_NO, as_json, complain, say, table
from crdtkv.cli.session import cluster_of, with_client
from crdtkv.client.client import Client
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import InvalidRequest, NoNodeReachable
from crdtkv.operations.survey import ask_everybody

_HINTS = ("datacenter", "node", "for", "rows", "bytes", "oldest_s", "dropped")
_LOOK_EVERY_S = 0.2


class Attendance:
    """The nodes that may not have done their part of a repair: one that is down or has restarted has nothing left."""

    def __init__(self, begun: Nodes) -> None:
        self._uptimes_s = {name: node.uptime_s for name, node in begun.items() if node is not None}
        self._left_out = begun.keys() - self._uptimes_s.keys()
        #: The nodes that missed the start, have restarted since, or did not answer last time.
        self.absent = set(self._left_out)

    def note(self, status: Nodes) -> None:
        """Take the next status of all nodes."""
        uptimes_s = {name: node.uptime_s for name, node in status.items() if node is not None}
        self._left_out |= {name for name, now_s in uptimes_s.items() if now_s < self._uptimes_s.get(name, 0)}
        self._uptimes_s |= uptimes_s
        self.absent = self._left_out | (status.keys() - uptimes_s.keys())


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(hints)
    app.command()(repair)


def hints(config: ConfigFile = CONFIG, json_output: Json = False) -> None:
    """Show the hints stored for unavailable nodes.

    Exits with 0 if the nodes that answer have none. "dropped" means that hint storage overflowed; anti-entropy repairs
    the target node when it returns.
    """
    told = asyncio.run(ask_everybody(cluster_of(config)))
    rows = [row for dc, nodes in told.items() for row in _hint_rows(dc, nodes)]
    silent = [name for nodes in told.values() for name, node in nodes.items() if node is None]
    if len(silent) == sum(map(len, told.values())):
        raise NoNodeReachable("no node answers, so their hints are unknown")
    if json_output:
        as_json([dict(zip(_HINTS, row, strict=True)) for row in rows])
    elif rows:
        table("", _HINTS, rows)
    else:
        say("no hints on the nodes that answered" if silent else "no hints")
    if silent:
        complain(f"{', '.join(silent)} did not answer, and may hold hints")
    if rows:
        raise typer.Exit(EXIT_NO)


def repair(
    partition: Annotated[int | None, typer.Option(help="Only this partition. Default: all.")] = None,
    between: Annotated[
        tuple[str, str] | None, typer.Option(help="Compare two data centers with each other.", metavar="DC DC")
    ] = None,
    wait: Wait = 600.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    json_output: Json = False,
) -> None:
    """Compare replicas and repair any differences.

    Anti-entropy does this continuously in the background; this command starts a full pass in one data center and shows
    its progress. With --between, every node in the first data center compares its entries with a majority of the
    replicas in the second. Exits with 0 when the repair is complete.
    """
    peer = _other_datacenter(cluster_of(config), between, partition, dc)

    async def act(client: Client) -> dict[str, Any]:
        if partition is not None and not 0 <= partition < client.topology.partitions:
            raise InvalidRequest(f"--partition must be between 0 and {client.topology.partitions - 1}, not {partition}")
        begun = parsed(await client.repair(partition, between=peer))
        before = {name: _repaired(node) for name, node in begun.items() if node is not None}
        began, shown = time.monotonic(), -1
        attendance = Attendance(begun)
        while True:
            status = parsed(await client.status())
            attendance.note(status)
            left = sum(_left(node, peer) for node in status.values() if node is not None)
            if left != shown and not json_output:
                say(f"{left:,} partition comparisons remaining")
                shown = left
            if not left or time.monotonic() - began > wait:
                break
            await asyncio.sleep(_LOOK_EVERY_S)
        after = {name: _repaired(node) for name, node in status.items() if node is not None}
        strangers = {name for name, node in begun.items() if node is not None and not _knows(node, peer)}
        return {
            "left": left,
            "repaired": sum(count - before.get(name, count) for name, count in after.items()),
            "silent": sorted(attendance.absent | strangers),
            "seconds": round(time.monotonic() - began, 3),
        }

    done = with_client(config, between[0] if between is not None else dc, None, 5.0, act)
    if json_output:
        as_json({**done, "mended": done["repaired"]})  # `mended` is a deprecated alias
    else:
        what = "compared in part" if done["silent"] else "compared everything"
        what = f"not done: {done['left']} comparisons remaining" if done["left"] else what
        say(f"{what}; repaired {done['repaired']:,} differences in {done['seconds']:.1f} s")
        if done["silent"]:
            why = "did not answer throughout" + ("" if peer is None else f", or do not know {peer}")
            say(f"skipped {', '.join(done['silent'])}: {why}")
    if done["left"] or done["silent"]:
        raise typer.Exit(EXIT_NO)


def _other_datacenter(
    config: ClusterConfig, between: tuple[str, str] | None, partition: int | None, dc: str | None
) -> str | None:
    """Return the second data center of `--between`.

    Raises:
        InvalidRequest: the options do not fit together.
    """
    if between is None:
        return None
    if partition is not None or dc is not None:
        raise InvalidRequest("--between cannot be combined with --partition or --dc")
    for name in between:
        if name not in config.datacenters:
            raise InvalidRequest(f"the data center must be one of {', '.join(config.datacenters)}, not {name!r}")
    if between[0] == between[1]:
        raise InvalidRequest(
            f"--between must name two different data centers, got {between[0]!r} twice: use --dc to repair a single one"
        )
    return between[1]


def _knows(node: NodeStatus, peer: str | None) -> bool:
    """Return whether a node's configuration has a data center."""
    return peer is None or peer in node.lag


def _left(node: NodeStatus, peer: str | None) -> int:
    """Return the comparisons of partitions that a node has still to make: with its replicas, or a data center."""
    return comparisons_left(node, peer) if peer is not None else sum(node.comparing.values())


def _hint_rows(dc: str, nodes: Nodes) -> list[tuple[object, ...]]:
    rows: list[tuple[object, ...]] = []
    for name, node in nodes.items():
        if node is None:
            continue
        dropped, hints = node.needing_repair, node.hints
        for target in sorted({*hints, *dropped}):
            kept = hints.get(target, HintsKept())
            rows.append((dc, name, target, kept.rows, kept.bytes, kept.age_s, target in dropped))
    return rows


def _repaired(node: NodeStatus) -> int:
    return node.counters.get("merkle_repaired", 0) + node.counters.get("geo_repaired", 0)
