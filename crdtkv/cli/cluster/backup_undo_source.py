"""`Source`: opens and checks the earlier data that `backup undelete` compares with."""

import contextlib
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from crdtkv.archive.identity import Identity
from crdtkv.backup.bucket_plan import check_confined
from crdtkv.backup.needed_keys import Held
from crdtkv.backup.repository import LATEST, repository_at
from crdtkv.backup.selection import Purpose, Selection
from crdtkv.backup.times import shown_time
from crdtkv.backup.undeleting import Undelete
from crdtkv.backup.undo_index import Index, temporary_index
from crdtkv.cli.cluster.backup_places import opened
from crdtkv.cli.cluster.backup_repository import utc
from crdtkv.cli.cluster.backup_times import time_ms_of
from crdtkv.cli.data.progress import transfer_progress
from crdtkv.cli.output import complain
from crdtkv.client.bucket_description import BucketDescription
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError, InvalidRequest
from crdtkv.transfer import cluster_time
from crdtkv.wire.archive_marks import RESOLUTION_MS

if TYPE_CHECKING:
    from crdtkv.backup.backup_files import Backup

#: The name of some data for people, and what a run does with it.
Opened = tuple[str, Callable[[Undelete], Awaitable[None]]]


@dataclass(frozen=True)
class Source:
    """The selected keys, and the options of the command that say where to find them. `identity` is the cluster's."""

    cluster: ClusterConfig
    bucket: BucketDescription
    prefix: bytes
    places: list[str]
    name: str | None
    cache: Path | None
    allow_incomplete: bool
    allow_relocation: bool
    identity: Identity

    @contextlib.contextmanager
    def moment(self, at: str | None, rolls_back: bool) -> Iterator[Opened]:
        """Open a backup, or the data at a time."""
        with self._opened(self.cache, at) as data:
            self._check(data, removes=rolls_back)
            title = f"{'the data' if at else f'backup {data.nodes[0].name}'} of {utc(data.made_at_s)} UTC"
            entries = partial(data.read, [self.bucket.name], self.prefix)
            yield title, lambda work: work.roll_back(entries(), self.prefix) if rolls_back else work.run(entries())

    @contextlib.contextmanager
    def window(self, at: str, until: str) -> Iterator[Opened]:
        """Copy the data at each time of a `History` into an index, one after another."""
        start_ms, end_ms = _times_ms(at, until)
        with temporary_index() as index:
            with tempfile.TemporaryDirectory(prefix="crdtkv-cache-") as downloads:
                load = partial(self._load, index, self.cache or Path(downloads))
                load(0, start_ms)
                end_ms = load(2, end_ms)
                if end_ms <= start_ms:
                    raise InvalidRequest("--until must be after --at")
                try:
                    load(1, start_ms + RESOLUTION_MS)
                    load(3, end_ms + RESOLUTION_MS)
                except ConfigError as error:
                    raise ConfigError(
                        f"the data {RESOLUTION_MS // 1000} s after each time is needed too: {error}"
                    ) from None
            selection = Selection(repository_at(self.places[0]), [self.bucket.name], Purpose(self.identity), complain)
            with transfer_progress("reading later changes") as progress:
                skip = complain if self.allow_incomplete else None
                index.add_later(selection.entries_after(self.name, end_ms, skip, progress))
            complain(f"the period is --at {shown_time(start_ms)} --until {shown_time(end_ms)}")
            yield "the changes of that period", lambda work: work.revert(index.changed(), end_ms / 1000)

    def _opened(
        self, cache: Path | None, at: str | None, held: Held = lambda _: None
    ) -> contextlib.AbstractContextManager["Backup"]:
        purpose = Purpose(self.identity)
        return opened(
            self.places, self.name, cache, self.allow_incomplete, at, [self.bucket.name], purpose, self.prefix, held
        )

    def _load(self, index: Index, cache: Path, position: int, at_ms: int | None) -> int:
        if at_ms is not None:
            time.sleep(max(0, (at_ms + 1) / 1000 - cluster_time.now_s()))
        at = LATEST if at_ms is None else shown_time(at_ms)
        with self._opened(cache, at, index.tell_keys) as data:
            if not position or self.bucket.name in data.buckets:  # otherwise it was dropped
                self._check(data, removes=True)
                index.add(position, data.read([self.bucket.name], self.prefix, with_tombstones=True))
            return round(1000 * data.made_at_s)

    def _check(self, data: "Backup", removes: bool) -> None:
        bucket = self.bucket.name
        if not self.allow_relocation and (saved := data.buckets.get(bucket)):
            check_confined([(bucket, saved, self.bucket)], self.cluster.datacenters)
        if removes and bucket in data.omitted_buckets:  # it would pass for an empty one
            raise InvalidRequest(f"bucket {bucket!r} cannot be rolled back: it was stored only in other data centers")
        data.select([bucket], b"" if removes else self.prefix, self.allow_incomplete)  # all its keys may be newer


def _times_ms(at: str, until: str) -> tuple[int, int | None]:
    start_ms, end_ms, now_ms = time_ms_of(at), time_ms_of(until, "--until"), 1000 * cluster_time.now_s()
    if start_ms is None or not start_ms < (now_ms if end_ms is None else end_ms) <= now_ms + RESOLUTION_MS:
        raise InvalidRequest("--until must be after --at, and not in the future")
    return start_ms, end_ms
