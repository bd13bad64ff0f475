"""`Screen`: what `top` shows, given the last two statuses of the cluster and the keys that were pressed."""

import time
from datetime import timedelta
from enum import StrEnum

from rich.console import ConsoleDimensions, Group
from rich.table import Table
from rich.text import Text

from crdtkv.admin.findings import Statuses, answering, findings
from crdtkv.admin.node_status import NodeStatus
from crdtkv.admin.rates import Load, Requests, by_operation, load_of, requests_between
from crdtkv.cli.observe.hot_keys import hottest
from crdtkv.cli.output import escaped

HOT_KEYS = 5
#: The lines of the list's screen that are not nodes: title, keys, header, a gap, and the beginning of what follows.
_OTHER_LINES = 7
#: A narrower terminal gets fewer columns, rather than cut figures.
_WIDE = 110


class Column(StrEnum):
    """The columns by which nodes can be sorted: by name, or the highest first. The first letter is the key."""

    NODE = "node"
    READS = "reads"
    WRITES = "writes"
    ERRORS = "errors"
    LATENCY = "latency"


_SORTED_BY = {column[0]: column for column in Column}
_MOVES = {"up": -1, "k": -1, "down": 1, "j": 1}


class Screen:
    """The list of nodes, or one node. The selection follows a node when the order changes."""

    def __init__(self, sort: Column, takes_keys: bool = False) -> None:
        self.takes_keys = takes_keys
        #: Whether there have been two looks.
        self.has_rates = False
        self._sort = sort
        self._now: Statuses = {}
        self._requests: dict[str, list[Requests]] = {}
        self._selected: str | None = None
        self._is_open = False

    def see(self, now: Statuses) -> None:
        """Take a new status of all nodes."""
        before = {name: node for _, name, node in answering(self._now)}
        self._requests = {name: requests_between(before.get(name), node) for _, name, node in answering(now)}
        self.has_rates, self._now = bool(self._now), now
        names = [name for _, name, _ in self._nodes()]
        if self._selected not in names:
            self._selected, self._is_open = next(iter(names), None), False

    def press(self, key: str) -> None:
        """Act on a key; ignore one that has no meaning."""
        names = [name for _, name, _ in self._nodes()]
        if key in _SORTED_BY:
            self._sort = _SORTED_BY[key]
        elif key in _MOVES and self._selected is not None:
            self._selected = names[min(max(names.index(self._selected) + _MOVES[key], 0), len(names) - 1)]
        elif key in ("enter", "right", "escape", "left"):
            self._is_open = key in ("enter", "right") and self._selected is not None

    def picture(self, size: ConsoleDimensions | None) -> Group:
        """Return what is shown on a screen of this size; without one, nothing is left out."""
        if not self._now:
            return Group(Text("Asking the nodes..."))
        total = load_of([one for requests in self._requests.values() for one in requests])
        title = (
            f"{time.strftime('%H:%M:%S')}  {len(self._requests)} of {len(self._nodes())} nodes answer  "
            f"{total.reads:,.0f} reads/s  {total.writes:,.0f} writes/s  {total.errors:,.0f} errors/s"
        )
        keys = "Esc back" if self._is_open else f"Enter open  n/r/w/e/l sort (by {self._sort})"
        hint = Text(f"q quit  up/down select  {keys}" if self.takes_keys else "", style="dim")
        return Group(Text(title, style="bold"), hint, *(self._one_node() if self._is_open else self._all_nodes(size)))

    def _nodes(self) -> list[tuple[str, str, NodeStatus | None]]:
        """Return the nodes in order; those that do not answer come last if it is by a figure."""
        nodes = [(datacenter, name, node) for datacenter, found in self._now.items() for name, node in found.items()]
        if self._sort is not Column.NODE:
            field = "p99_ms" if self._sort is Column.LATENCY else self._sort
            figures = {name: getattr(load_of(requests), field) or 0.0 for name, requests in self._requests.items()}
            nodes.sort(key=lambda one: figures.get(one[1], -1.0), reverse=True)
        return nodes

    def _all_nodes(self, size: ConsoleDimensions | None) -> list[Text | Table]:
        nodes = self._nodes()
        if size is not None:
            room = max(1, size.height - _OTHER_LINES)
            first = max(0, [name for _, name, _ in nodes].index(self._selected or "") - room + 1)
            nodes = nodes[first : first + room]
        figures = ("reads/s", "writes/s", "errors/s", "99 %, ms", "fsync, ms", "in flight", "hints", "outbox", "disk")
        figures_shown = len(figures) if size is None or size.width >= _WIDE else 5
        shown = _table(("datacenter", "node"), figures[:figures_shown])
        for datacenter, name, node in nodes:
            cells = ["no answer"] if node is None else _figures(load_of(self._requests[name]), node)
            style = ("red" if node is None else "") + (" reverse" if self.takes_keys and name == self._selected else "")
            shown.add_row(datacenter, name, *cells[:figures_shown], style=style.strip())
        found = [Text(escaped(one.text), style="red" if one.is_urgent else "yellow") for one in findings(self._now)]
        return [shown, *_hot_keys(self._now), Text(), *found]

    def _one_node(self) -> list[Text | Table]:
        datacenter, name, node = next(one for one in self._nodes() if one[1] == self._selected)
        heading = Text(f"\nNode {name} in {datacenter}", style="bold")
        if node is None:
            return [heading, Text("no answer", style="red")]
        facts = Table.grid(padding=(0, 2))
        for label, value in _facts(node).items():
            facts.add_row(Text(label, style="dim"), Text(escaped(value)))
        operations = _table(("operation", "level"), ("requests/s", "errors/s", "50 %, ms", "99 %, ms"))
        for (kind, level), load in by_operation(self._requests[name]).items():
            rates = (f"{rate:,.0f}" for rate in (load.reads + load.writes, load.errors))
            operations.add_row(Text(escaped(kind)), Text(escaped(level)), *rates, _ms(load.p50_ms), _ms(load.p99_ms))
        return [heading, facts, Text(), operations, *_hot_keys({datacenter: {name: node}})]


def _figures(load: Load, node: NodeStatus) -> list[str]:
    backlog = (node.calls_in_flight, sum(kept.rows for kept in node.hints.values()))
    return [
        *(f"{rate:,.0f}" for rate in (load.reads, load.writes, load.errors)),
        _ms(load.p99_ms),
        f"{node.commit_ms:g}",
        *(f"{figure:,}" for figure in (*backlog, node.outbox_rows)),
        f"{node.disk_used_percent} %",
    ]


def _facts(node: NodeStatus) -> dict[str, str]:
    lags = [f"{peer}: {lag.rows:,} rows, oldest {lag.age_s:.1f} s" for peer, lag in node.lag.items()]
    return {
        "state": f"{node.standing}, up {timedelta(seconds=int(node.uptime_s))}",
        "version": f"{node.version} {node.build}",
        "linked to": ", ".join(node.peers_up) or "none",
        "disk": f"{node.disk_used_percent} % used, fsync {node.commit_ms:g} ms",
        "requests": f"{node.calls_in_flight:,} in flight, {node.requests_waiting:,} queued",
        "hints": ", ".join(f"{target}: {kept.rows:,}" for target, kept in node.hints.items()) or "none",
        "lag": "; ".join(lags) or "none",
        "tombstones": f"{node.tombstones.rows:,}",
    }


def _hot_keys(statuses: Statuses) -> list[Text | Table]:
    keys = hottest(statuses)[:HOT_KEYS]
    hot = _table(("hot key", "type", "bucket", "datacenter"), ("reads/s", "writes/s"))
    for key in keys:
        rates = (f"{key[rate]:,.0f}" for rate in ("reads_per_s", "writes_per_s"))
        hot.add_row(*(Text(escaped(key[field])) for field in ("key", "type", "bucket", "datacenter")), *rates)
    return [Text(), hot] if keys else []


def _ms(latency_ms: float | None) -> str:
    return "-" if latency_ms is None else f"{latency_ms:,.1f}"


def _table(texts: tuple[str, ...], figures: tuple[str, ...]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for name in texts:
        table.add_column(name, no_wrap=True)
    for name in figures:
        table.add_column(name, justify="right", no_wrap=True)
    return table
