"""What the `backup` verbs share: opening a backup wherever it is, and showing the progress of a transfer."""

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from rich.console import Console
from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TimeRemainingColumn, TransferSpeedColumn

from crdtkv.backup.repository import LATEST, is_repository, repository_at
from crdtkv.cli.output import complain
from crdtkv.errors import ConfigError
from crdtkv.runtime.extras import require

if TYPE_CHECKING:
    from crdtkv.backup.backup_files import Backup

#: Without a terminal, progress is one line at this interval.
LINE_EVERY_S = 10.0

Places = Annotated[
    list[str],
    typer.Argument(
        metavar="PLACES...",
        help="A destination of `create --to`, or directories that contain the nodes' copies (searched recursively).",
    ),
]
OfName = Annotated[
    str | None, typer.Option("--name", help="Backup to read, if there are several; `latest` for the newest.")
]
AllowIncomplete = Annotated[
    bool, typer.Option("--allow-incomplete", help="Proceed even if the copies may lack acknowledged writes.")
]
AllowRelocation = Annotated[
    bool, typer.Option("--allow-relocation", help="Write a bucket even to data centers that did not store it.")
]
Cache = Annotated[
    Path | None, typer.Option(help="Keep downloaded files in this directory, and reuse them. Default: a temporary one.")
]


@contextlib.contextmanager
def opened(
    places: list[str], name: str | None, cache: Path | None = None, skips_damage: bool = False
) -> Iterator["Backup"]:
    """Open the backup at one destination, or in directories of copies."""
    require("server")
    from crdtkv.backup.backup_files import backup_in
    from crdtkv.backup.downloading import laid_out

    with contextlib.ExitStack() as stack:
        directories, chosen = [Path(place) for place in places], name
        if any(map(is_repository, places)):
            if len(places) > 1:
                raise ConfigError("a destination of `backup create --to` must be the only place")
            repository = repository_at(places[0])
            manifest, skip = repository.manifest(name, complain), complain if skips_damage else None
            chosen = manifest.name
            with transfer_progress("reading") as progress:
                directories = [stack.enter_context(laid_out(repository.destination, manifest, cache, progress, skip))]
        backup = stack.enter_context(contextlib.closing(backup_in(directories, chosen)))
        if name == LATEST:
            complain(f"the latest backup is {backup.nodes[0].name}")
        yield backup


@contextlib.contextmanager
def transfer_progress(title: str) -> Iterator[Callable[[int, int], None]]:
    """Show progress on standard error; yield the function that takes the bytes done and the total."""
    console = Console(stderr=True)
    if console.is_terminal:
        columns = TextColumn(title), BarColumn(), DownloadColumn(True), TransferSpeedColumn(), TimeRemainingColumn()
        with Progress(*columns, console=console, transient=True) as bar:
            task = bar.add_task(title, total=None)
            yield lambda done, total: bar.update(task, completed=done, total=total)
        return
    told_at_s = time.monotonic()

    def tell(done: int, total: int) -> None:
        nonlocal told_at_s
        if time.monotonic() - told_at_s >= LINE_EVERY_S:
            told_at_s = time.monotonic()
            complain(f"{title}: {mib(done)} of {mib(total)}")

    yield tell


def mib(size: int) -> str:
    """Return a number of bytes for people."""
    return f"{size / 2**20:,.1f} MiB"
