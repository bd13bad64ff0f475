"""A bar chart of throughput: one panel per operation and number of workers, one bar per system."""

from collections.abc import Sequence
from pathlib import Path

import matplotlib as mpl
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from peers.table import MEASURE, Row


def draw(rows: Sequence[Row], file: Path) -> None:
    """Write the chart in the format that the file's suffix names."""
    operations = list(dict.fromkeys(map(_operation, rows)))
    workers = sorted({row.cell.workers for row in rows})
    figure = Figure(figsize=(2.5 + 3 * len(workers), 0.5 + 2.2 * len(operations)), layout="constrained")
    panels = figure.subplots(len(operations), len(workers), sharey="row", squeeze=False)
    for operation, line in zip(operations, panels, strict=True):
        for count, panel in zip(workers, line, strict=True):
            _bars(panel, [row for row in rows if _operation(row) == operation and row.cell.workers == count])
            panel.set_title(f"{operation}, {count} in flight", loc="left", fontsize="medium")
        line[0].invert_yaxis()
    figure.supxlabel("Operations per second: median and range over the rounds", fontsize="medium")
    with mpl.rc_context({"svg.fonttype": "none"}):
        figure.savefig(file)


def _operation(row: Row) -> str:
    return f"{row.cell.workload} {row.cell.operation}".lstrip()


def _bars(panel: Axes, rows: Sequence[Row]) -> None:
    for row in rows:
        rate = row.figures.operations_per_s
        bar = panel.barh(
            f"{row.system} {row.cell.variant}".rstrip(),
            rate,
            xerr=[[rate - row.least], [row.most - rate]],
            color="#2f6fb3" if row.system.startswith(MEASURE) else "#9aa5b1",
        )
        panel.bar_label(bar, [f"{rate:,.0f}"], padding=3)
    panel.margins(x=0.3)
    panel.set_xticks([])
    panel.spines[["top", "right", "bottom"]].set_visible(False)
