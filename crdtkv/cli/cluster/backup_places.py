"""What the `backup` verbs share: opening a backup wherever it is, and showing the progress of a transfer."""

import contextlib
import sys
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from rich.console import Console
from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TimeRemainingColumn, TransferSpeedColumn

from crdtkv.backup.manifest import Manifest
from crdtkv.backup.recovery import recoverable_at
from crdtkv.backup.repository import LATEST, Repository, is_repository, repository_at
from crdtkv.backup.selection import Purpose, Selected, Selection
from crdtkv.backup.times import shown_time
from crdtkv.cli.cluster.backup_times import time_ms_of
from crdtkv.cli.output import complain
from crdtkv.errors import ConfigError
from crdtkv.runtime.extras import require

if TYPE_CHECKING:
    from crdtkv.backup.backup_files import Backup

#: Without a terminal, progress is one line at this interval.
LINE_EVERY_S = 10.0
#: How long `--at` waits for the archive.
ARCHIVED_WITHIN_S = 10.0

Places = Annotated[
    list[str],
    typer.Argument(
        metavar="PLACES...",
        help="A destination of `create`, or directories that contain the nodes' copies (searched recursively).",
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
    places: list[str],
    name: str | None,
    cache: Path | None = None,
    skips_damage: bool = False,
    at: str | None = None,
    buckets: Collection[str] = (),
    purpose: Purpose = Purpose(),
) -> Iterator["Backup"]:
    """Open the backup at one destination, or in directories of copies; with `at`, some `buckets` (all) at that time."""
    require("server")
    from crdtkv.backup.backup_files import backup_in
    from crdtkv.backup.downloading import laid_out
    from crdtkv.backup.replay import replayed

    if at is None and not any(map(is_repository, places)):
        with contextlib.closing(backup_in(map(Path, places), name)) as backup:
            if name == LATEST:
                complain(f"the latest backup is {backup.nodes[0].name}")
            yield backup
        return
    if len(places) > 1:
        raise ConfigError("a destination of `backup create`, which --at requires, must be the only place")
    at_ms = None if at is None else time_ms_of(at)
    repository, skip = repository_at(places[0]), complain if skips_damage else None
    selection = Selection(repository, buckets, purpose, complain)
    if at is None:
        chosen = Selected(_named(selection, name))
    else:
        backups = selection.backups_for(name, at_ms)
        if at_ms:
            _wait_for_archive(repository, backups, at_ms)
        chosen = selection.at(backups, at_ms, skips_damage)
    with contextlib.ExitStack() as stack:
        with transfer_progress("reading") as progress:
            copies = stack.enter_context(laid_out(repository.destination, chosen.backup, cache, progress, skip))
        backup = stack.enter_context(contextlib.closing(backup_in([copies], chosen.backup.name)))
        if chosen.changes:
            with transfer_progress("replaying") as progress:
                backup = stack.enter_context(replayed(backup, chosen.changes, chosen.at_ms, buckets, progress, skip))
        yield backup


def _named(selection: Selection, name: str | None) -> Manifest:
    """Return a backup. Scripts may rebuild from it without its archive; a person is asked first."""
    manifest = selection.named(name)
    if name == LATEST:
        complain(f"the latest backup is {manifest.name}")
    if archived_ms := selection.archived_after(manifest):
        complain(
            f"the archive goes on to {shown_time(archived_ms)}: to get the writes since the backup, use --at latest "
            f"--name {manifest.name}"
        )
        if name != manifest.name and sys.stdin.isatty():
            typer.confirm("Rebuild without them?", abort=True, err=True)
    return manifest


def _wait_for_archive(repository: Repository, backups: list[Manifest], at_ms: int) -> None:
    """Give the archiver some seconds to reach a time that it is close to."""
    until_s = time.monotonic() + ARCHIVED_WITHIN_S
    while time.monotonic() < until_s and any(
        one.ledger.until_ms < at_ms < one.ledger.written_ms + 1000 * ARCHIVED_WITHIN_S
        for one in recoverable_at(repository.destination, backups)
    ):
        time.sleep(0.5)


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
