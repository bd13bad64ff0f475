"""The progress bar and the final report of `import`, `export` and `backup`."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

import typer
from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

from crdtkv.cli.output import EXIT_NO, as_json, complain
from crdtkv.transfer.tally import Tally

_ALWAYS_SHOWN = ("written", "unchanged", "exported")


@contextmanager
def progress_bar(title: str, total: int | None = None) -> Iterator[Callable[[int], None]]:
    """Show a progress bar if standard error is a terminal; yield the function that sets the number of records done."""
    console = Console(stderr=True)
    if not console.is_terminal:
        yield lambda _: None
        return
    columns = TextColumn(title), BarColumn(), TextColumn("{task.completed:,} records"), TimeElapsedColumn()
    with Progress(*columns, console=console) as progress:
        task = progress.add_task(title, total=total)
        yield lambda count: progress.update(task, completed=count)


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
