"""The progress and the final report of `import`, `export` and `backup`."""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

import typer
from rich.console import Console
from rich.progress import (
    BarColumn,
    DownloadColumn,
    Progress,
    TextColumn,
    TimeElapsedColumn,
    TimeRemainingColumn,
    TransferSpeedColumn,
)

from crdtkv.cli.output import EXIT_NO, as_json, complain
from crdtkv.transfer.tally import Tally

#: Without a terminal, progress is one line at this interval.
LINE_EVERY_S = 10.0
_ALWAYS_SHOWN = ("written", "unchanged", "exported")


def progress_lines(line_of: Callable[..., str]) -> Callable[..., None]:
    """Return a function that prints the line for its arguments on standard error, once per interval of its use."""
    due_s = 0.0

    def tell(*figures: int) -> None:
        nonlocal due_s
        due_s = due_s or time.monotonic() + LINE_EVERY_S
        if time.monotonic() >= due_s:
            due_s = time.monotonic() + LINE_EVERY_S
            complain(line_of(*figures))

    return tell


@contextmanager
def progress_bar(
    title: str, total: int | None = None, unit: str = "records", is_transient: bool = False
) -> Iterator[Callable[[int], None]]:
    """Show progress on standard error; yield the function that sets the number of records done."""
    console = Console(stderr=True)
    if not console.is_terminal:
        of_total = "" if total is None else f" of {total:,}"
        yield progress_lines(lambda count: f"{title}: {count:,}{of_total} {unit}")
        return
    columns = TextColumn(title), BarColumn(), TextColumn("{task.completed:,} " + unit), TimeElapsedColumn()
    with Progress(*columns, console=console, transient=is_transient) as progress:
        task = progress.add_task(title, total=total)
        yield lambda count: progress.update(task, completed=count)


@contextmanager
def transfer_progress(title: str) -> Iterator[Callable[[int, int], None]]:
    """Show progress on standard error; yield the function that takes the bytes done and the total."""
    console = Console(stderr=True)
    if not console.is_terminal:
        yield byte_lines(title)
        return
    columns = TextColumn(title), BarColumn(), DownloadColumn(True), TransferSpeedColumn(), TimeRemainingColumn()
    with Progress(*columns, console=console, transient=True) as bar:
        task = bar.add_task(title, total=None)
        yield lambda done, total: bar.update(task, completed=done, total=total)


def byte_lines(title: str) -> Callable[[int, int], None]:
    """Return the `progress_lines` for the bytes done and the total."""
    return progress_lines(lambda done, total: f"{title}: {mib(done)} of {mib(total)}")


def mib(size: int) -> str:
    """Return a number of bytes for people."""
    return f"{size / 2**20:,.1f} MiB"


def report(json_output: bool, seconds: float, counts: Mapping[str, int], **json_only: object) -> None:
    """Print the counts and the rate."""
    rate = sum(counts.values()) / seconds if seconds else 0.0
    if json_output:
        as_json({**counts, **json_only, "seconds": round(seconds, 3), "records_per_s": round(rate)})
    else:
        shown = [
            f"{count:,} {name.replace('_', ' ')}" for name, count in counts.items() if count or name in _ALWAYS_SHOWN
        ]
        complain(f"{', '.join(shown)} in {seconds:.1f} s ({rate:,.0f} records/s)")


def exit_on_failures(tally: Tally) -> None:
    """Name the first failures and exit with code 1, if there were any."""
    if tally.failures:
        first, *others = tally.failures
        complain(f"{tally.counts['failed']:,} failed, at {first}; fix the cause and run the command again")
        for failure in others:
            complain(f"also at {failure}")
        raise typer.Exit(EXIT_NO)
