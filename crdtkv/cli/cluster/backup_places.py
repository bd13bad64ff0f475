"""Opens a backup for the `backup` verbs, wherever it is."""

import contextlib
import io
import sys
import time
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from crdtkv.archive.ledger import Ledger
from crdtkv.archive.schedule import IDLE_MS
from crdtkv.backup.archive_layout import WANTED, Layout
from crdtkv.backup.manifest import Manifest
from crdtkv.backup.needed_keys import Held
from crdtkv.backup.recovery import recoverable_at
from crdtkv.backup.repository import LATEST, Repository, is_repository, repository_at
from crdtkv.backup.selection import Purpose, Selected, Selection
from crdtkv.backup.times import shown_time
from crdtkv.cli.cluster.backup_times import time_ms_of
from crdtkv.cli.data.progress import progress_lines, transfer_progress
from crdtkv.cli.output import complain
from crdtkv.errors import ConfigError, StorageError
from crdtkv.runtime.extras import require

if TYPE_CHECKING:
    from crdtkv.backup.backup_files import Backup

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
OnePrefix = Annotated[list[str] | None, typer.Option("--prefix", metavar="<str>", help="Only keys with this prefix.")]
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
    prefix: bytes = b"",
    held: Held = lambda _: None,
) -> Iterator["Backup"]:
    """Open the backup at one destination, or in directories of copies.

    With `at`, it has the data of that time, but only for the keys of some `buckets` (all) that have a `prefix`.
    Of the keys that have ended by then, only those that are `held` are sure to have their tombstones.
    """
    require("server")
    from crdtkv.backup.backup_files import backup_in
    from crdtkv.backup.downloading import laid_out
    from crdtkv.backup.replay import replayed

    scanned = progress_lines(lambda count: f"scanning the backup: {count:,} keys")
    if at is None and not any(map(is_repository, places)):
        with contextlib.closing(backup_in(map(Path, places), name, scanned, complain)) as backup:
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
            wait_for_archive(repository, backups, at_ms)
        chosen = selection.at(backups, at_ms, skips_damage)
    manifest = repository.filled_in(chosen.backup)
    with contextlib.ExitStack() as stack:
        with transfer_progress("reading") as progress:
            copies = stack.enter_context(laid_out(repository.destination, manifest, cache, progress, skip))
        backup = stack.enter_context(contextlib.closing(backup_in([copies], manifest.name, scanned)))
        if chosen.changes:
            with transfer_progress("replaying") as progress:
                merging = progress_lines(lambda count: f"merging: {count:,} changes of collections")
                replay = replayed(
                    backup, chosen.changes, chosen.at_ms, buckets, prefix, progress, skip, complain, merging, held
                )
                backup = stack.enter_context(replay)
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


def wait_for_archive(repository: Repository, backups: list[Manifest], at_ms: int) -> None:
    """Give archivers some seconds to reach a time that they are close to. Idle ones must be asked to store it."""
    destination, until_s = repository.destination, time.monotonic() + ARCHIVED_WITHIN_S

    def awaited() -> dict[str, Ledger]:
        found = {one.archive.name: one.ledger for one in recoverable_at(destination, backups)}
        return {name: one for name, one in found.items() if one.until_ms < at_ms < _expected_ms(one)}

    def withdraw(key: str) -> None:
        with contextlib.suppress(StorageError):  # pruning also deletes it
            destination.delete(key)

    with contextlib.ExitStack() as requests:
        behind = awaited()
        try:
            for key in [Layout(name).time(WANTED, at_ms) for name, one in behind.items() if one.format > 1]:
                destination.put(key, io.BytesIO())
                requests.callback(withdraw, key)
        except StorageError:
            complain("waiting up to a minute for the archiver, because the destination cannot be written")
            until_s += IDLE_MS / 1000
        while behind and time.monotonic() < until_s:
            time.sleep(0.5)
            behind = awaited()


def _expected_ms(ledger: Ledger) -> float:
    """Return by when a running archiver writes again."""
    return ledger.written_ms + 1000 * ARCHIVED_WITHIN_S + (IDLE_MS if ledger.format > 1 and ledger.run else 0)
