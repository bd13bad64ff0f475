"""What the `backup` verbs share: opening a backup wherever it is, and showing the progress of a transfer."""

import contextlib
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from rich.console import Console
from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TimeRemainingColumn, TransferSpeedColumn

from crdtkv.backup.recovery import choose, recoverable_at
from crdtkv.backup.repository import LATEST, is_repository, repository_at
from crdtkv.backup.times import shown_time
from crdtkv.cli.cluster.backup_times import time_ms_of
from crdtkv.cli.output import complain
from crdtkv.errors import ConfigError
from crdtkv.runtime.extras import require
from crdtkv.wire.archive_marks import RESOLUTION_MS

if TYPE_CHECKING:
    from crdtkv.backup.backup_files import Backup

#: Without a terminal, progress is one line at this interval.
LINE_EVERY_S = 10.0
#: `--at` waits for the archive to reach a time that is this recent.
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
) -> Iterator["Backup"]:
    """Open the backup at one destination, or in directories of copies; with `at`, some `buckets` (all) at that time."""
    require("server")
    if at is not None:
        with _opened_at(places, name, cache, skips_damage, time_ms_of(at), buckets) as data:
            yield data
        return
    from crdtkv.backup.backup_files import backup_in
    from crdtkv.backup.downloading import laid_out

    with contextlib.ExitStack() as stack:
        directories, chosen = [Path(place) for place in places], name
        if any(map(is_repository, places)):
            if len(places) > 1:
                raise ConfigError("a destination of `backup create` must be the only place")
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
def _opened_at(
    places: list[str],
    name: str | None,
    cache: Path | None,
    may_be_incomplete: bool,
    at_ms: int | None,
    buckets: Collection[str],
) -> Iterator["Backup"]:
    from crdtkv.backup.replay import replayed

    if len(places) > 1:
        raise ConfigError("--at requires one place: the destination of `backup follow`")
    repository = repository_at(places[0])
    manifests = repository.finished(complain) if name in (None, LATEST) else [repository.manifest(name)]
    found = recoverable_at(repository.destination, manifests)
    while (
        at_ms
        and 0 <= time.time() - at_ms / 1000 < ARCHIVED_WITHIN_S
        and any(one.ledger.until_ms < at_ms for one in found)
    ):
        time.sleep(0.5)
        found = recoverable_at(repository.destination, manifests)
    warn = complain if may_be_incomplete else None
    source, chosen_ms = choose(found, at_ms, buckets, warn)
    complain(f"the data at {shown_time(chosen_ms)}, from backup {source.base.name} and the changes since")
    if at_ms is None and source.ledger.last_ms > chosen_ms + RESOLUTION_MS:
        complain(f"the archive goes on to {shown_time(source.ledger.last_ms)} with gaps: see --allow-incomplete")
    with opened(places, source.base.name, cache, may_be_incomplete) as backup, contextlib.ExitStack() as stack:
        with transfer_progress("replaying") as progress:
            data = stack.enter_context(replayed(backup, source, chosen_ms, buckets, progress, warn))
        yield data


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
