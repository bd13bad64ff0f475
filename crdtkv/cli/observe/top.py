"""`top`: what the nodes of a running cluster do now, again and again."""

import asyncio
import contextlib
import itertools
import time
from enum import StrEnum
from typing import Annotated, Any, NamedTuple

import typer
from rich.console import Console, Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from crdtkv.admin.findings import Statuses, answering, findings
from crdtkv.cli.arguments import seconds
from crdtkv.cli.observe.hot_keys import hottest
from crdtkv.cli.options import CONFIG, DAY_S, ConfigFile
from crdtkv.cli.output import escaped
from crdtkv.cli.processes import stop_signal
from crdtkv.client.client import Client
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError, CrdtkvError, Forbidden, ProtocolError
from crdtkv.node.kernel.stats import BUCKETS_S
from crdtkv.operations.survey import connect_to, in_each

READS = ("get", "scan")
#: Kinds that are no requests of their own: another node counts them too, or they wait for an earlier write.
OTHERS = ("forward", "wait")
HOT_KEYS = 5
#: Of tables that go into a file or pipe.
_WIDTH = 120


class Column(StrEnum):
    """The columns by which nodes can be sorted: by name, or the highest first."""

    NODE = "node"
    READS = "reads"
    WRITES = "writes"
    ERRORS = "errors"
    LATENCY = "latency"


class Load(NamedTuple):
    """What a node did between two looks, per second; 99 of 100 requests did not exceed `latency`, in seconds."""

    reads: float
    writes: float
    errors: float
    latency: float


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(top)


def top(
    every: Annotated[float, typer.Option(help="Refresh interval in seconds.", callback=seconds(0.1, DAY_S))] = 2.0,
    sort: Annotated[Column, typer.Option(help="Column to sort by.")] = Column.NODE,
    count: Annotated[int | None, typer.Option(help="Exit after this many refreshes.", min=1)] = None,
    config: ConfigFile = CONFIG,
) -> None:
    """Show live request rates, latencies and backlogs."""
    asyncio.run(_watch(load(config), every, sort, count))


async def _watch(config: ClusterConfig, every_s: float, sort: Column, count: int | None) -> None:
    stopped = stop_signal()
    console = Console(highlight=False)
    if not console.is_terminal:
        console.width = _WIDTH
    async with contextlib.AsyncExitStack() as stack:
        live = Live(console=console, auto_refresh=False, screen=count is None) if console.is_terminal else None
        if live is not None:
            stack.enter_context(live)
        asking = _Asking(config, stack)
        before, asked_s = await asking.status(), time.monotonic()
        for _ in itertools.count() if count is None else range(count):
            await asyncio.wait([stopped], timeout=every_s)
            if stopped.done():
                return
            now, now_s = await asking.status(), time.monotonic()
            shown = picture(before, now, now_s - asked_s, sort)
            if live is not None:
                live.update(shown, refresh=True)
            else:
                console.print(shown)
            before, asked_s = now, now_s


class _Asking:
    """A client for each data center, connected as soon as one of its nodes answers."""

    def __init__(self, config: ClusterConfig, stack: contextlib.AsyncExitStack) -> None:
        self._config = config
        self._stack = stack
        self._clients: dict[str, Client] = {}

    async def status(self) -> Statuses:
        """Return the status of all nodes."""
        return await in_each(self._config.datacenters, self._in)

    async def _in(self, datacenter: str) -> dict[str, dict[str, Any] | None]:
        try:
            if datacenter not in self._clients:
                client = connect_to(self._config, datacenter, timeout=2.0)
                self._clients[datacenter] = await self._stack.enter_async_context(client)
            return await self._clients[datacenter].status(timeout=1.0)
        except (ConfigError, Forbidden, ProtocolError):
            raise  # a refusal is not an outage
        except CrdtkvError:
            return {node.name: None for node in self._config.datacenters[datacenter].nodes}


def load_between(before: dict[str, Any] | None, now: dict[str, Any], seconds: float) -> Load:
    """Return what a node did between two of its statuses."""
    if before is None or before["uptime_s"] > now["uptime_s"]:
        before = {"requests": []}
    earlier = {(kind, level, outcome): counts for kind, level, outcome, counts in before["requests"]}
    reads = writes = errors = 0
    latencies = [0] * (len(BUCKETS_S) + 1)
    for kind, level, outcome, counts in now["requests"]:
        if kind in OTHERS:
            continue
        known = earlier.get((kind, level, outcome), [0] * len(counts))
        new = [count - old for count, old in zip(counts, known, strict=True)]
        latencies = [one + other for one, other in zip(latencies, new, strict=True)]
        reads += sum(new) if kind in READS else 0
        writes += sum(new) if kind not in READS else 0
        errors += sum(new) if outcome != "ok" else 0
    return Load(reads / seconds, writes / seconds, errors / seconds, _percentile(latencies, 0.99))


def _percentile(counts: list[int], share: float) -> float:
    """Return the latency that this share of requests did not exceed: the upper bound of its bucket."""
    wanted, seen = share * sum(counts), 0
    for bound, count in zip([*BUCKETS_S, float("inf")], counts, strict=True):
        seen += count
        if count and seen >= wanted:
            return bound
    return 0.0


def picture(before: Statuses, now: Statuses, seconds: float, sort: Column) -> Group:
    """Return what is shown: the sum, the nodes, hot keys, and what needs attention."""
    earlier = {name: node for _, name, node in answering(before)}
    loads = {name: load_between(earlier.get(name), node, seconds) for _, name, node in answering(now)}
    reads, writes, errors = (sum(load[column] for load in loads.values()) for column in range(3))
    title = (
        f"{time.strftime('%H:%M:%S')}  {len(loads)} of {sum(map(len, now.values()))} nodes answer  "
        f"{reads:,.0f} reads/s  {writes:,.0f} writes/s  {errors:,.0f} errors/s"
    )
    parts: list[Text | Table] = [Text(title, style="bold"), Text(), _nodes(now, loads, sort)]
    keys = hottest(now)[:HOT_KEYS]
    if keys:
        hot = _table(("hot key", "type", "bucket", "datacenter"), ("reads/s", "writes/s"))
        for key in keys:
            rates = (f"{key[rate]:,.0f}" for rate in ("reads_per_s", "writes_per_s"))
            hot.add_row(*(Text(escaped(key[field])) for field in ("key", "type", "bucket", "datacenter")), *rates)
        parts += [Text(), hot]
    found = [Text(escaped(one.text), style="red" if one.is_urgent else "yellow") for one in findings(now)]
    return Group(*parts, Text(), *found)


def _nodes(now: Statuses, loads: dict[str, Load], sort: Column) -> Table:
    """Return the table of nodes; those that do not answer come last if it is sorted by a figure."""
    nodes = [(datacenter, name, node) for datacenter, found in now.items() for name, node in found.items()]
    if sort is not Column.NODE:
        nodes.sort(key=lambda one: getattr(loads[one[1]], sort) if one[1] in loads else -1.0, reverse=True)
    shown = _table(
        ("datacenter", "node"),
        ("reads/s", "writes/s", "errors/s", "99 %, ms", "fsync, ms", "in flight", "hints", "outbox", "disk"),
    )
    for datacenter, name, node in nodes:
        if node is None:
            shown.add_row(datacenter, name, "no answer", style="red")
            continue
        load = loads[name]
        backlog = (node.get("calls_in_flight", 0), sum(kept["rows"] for kept in node.get("hints", {}).values()))
        shown.add_row(
            datacenter,
            name,
            *(f"{rate:,.0f}" for rate in load[:3]),
            f"{load.latency * 1000:g}" if load.latency else "-",
            f"{node.get('commit_ms', 0.0):g}",
            *(f"{figure:,}" for figure in (*backlog, node.get("outbox_rows", 0))),
            f"{node.get('disk_used_percent', 0)} %",
        )
    return shown


def _table(texts: tuple[str, ...], figures: tuple[str, ...]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for name in texts:
        table.add_column(name, no_wrap=True)
    for name in figures:
        table.add_column(name, justify="right", no_wrap=True)
    return table
