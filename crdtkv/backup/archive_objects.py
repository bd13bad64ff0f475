"""`Archive`: the objects of one archive at the destination of its backups.

| key | object |
|---|---|
| `changes/ARCHIVE@SERIES-RUN-NUMBER` | a *segment* with changes (`segments`); never rewritten |
| `archives/ARCHIVE.json.gz` | the ledger, which counts the segments; replaced after each of them |
| `archives/ARCHIVE.floor` | the time before which changes may have been pruned; written before they are |

`ARCHIVE` is `CLUSTER` or `CLUSTER.DATACENTER`. A further cluster of that name (`timelines`) adds `~` and a digest.

Only an archiver writes the ledger, and only pruning raises the floor, so neither needs a lock. Each archiver run has
its own segments. So if two overlap for a moment, the ledger of either one is true.
"""

import contextlib
import gzip
import io
import re
import tempfile
import zlib
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import chain, islice
from typing import TypeVar

import cbor2

from crdtkv.archive.accounting import SERIES_MS, SKEW_MS, Change
from crdtkv.archive.ledger import Ledger, Series
from crdtkv.archive.spans import Base
from crdtkv.backup.destination import PARTIAL, PARTIAL_PREFIX, Destination, MissingObject, UnreadableObject
from crdtkv.backup.manifest import Manifest
from crdtkv.backup.repository import ARCHIVES, RESERVED_S, Skip, Swept
from crdtkv.backup.segments import changes_in, segments_of, spool, unpack
from crdtkv.errors import StorageError

T = TypeVar("T")

CHANGES = "changes"
OBJECTS_AT_ONCE = 8
DELETES_QUEUED = 1000
_LEDGER = ".json.gz"


class Archive:
    """One archive. Methods block, and raise `StorageError` if the destination fails or an object is damaged."""

    def __init__(self, destination: Destination, name: str) -> None:
        self._destination = destination
        self.name = name

    def ledger(self) -> Ledger | None:
        """Return the ledger, None if the archive has not begun."""
        try:
            return self._read(f"{ARCHIVES}/{self.name}{_LEDGER}", Ledger.model_validate_json)
        except MissingObject:
            return None

    def floor_ms(self) -> int:
        """Return the floor."""
        try:
            return self._read(f"{ARCHIVES}/{self.name}.floor", int)
        except MissingObject:
            return 0

    def set_floor(self, floor_ms: int) -> None:
        """Store the floor."""
        self._write(f"{ARCHIVES}/{self.name}.floor", b"%d" % floor_ms)

    def append(self, ledger: Ledger, changes: list[Change]) -> None:
        """Store changes as the next segments of the last series, and then the ledger."""
        for content in segments_of(changes):
            series = ledger.series[-1]
            series.size += self._write(self._segment(series, series.segments), content)
            series.segments += 1
        self._write(f"{ARCHIVES}/{self.name}{_LEDGER}", ledger.model_dump_json().encode())

    def changes(
        self,
        ledger: Ledger,
        from_ms: int,
        until_ms: int,
        progress: Callable[[int, int], None],
        skip: Skip | None = None,
    ) -> Iterator[Change]:
        """Yield the messages of a period; `progress` gets the bytes that were read, and those to read.

        With `skip`, a missing or damaged segment is left out, and the reason is passed to it.
        """
        needed = [one for one in ledger.series if one.first_ms <= until_ms and one.last_ms >= from_ms]
        done, total = 0, sum(one.size for one in needed)
        for series in needed:
            keys = (self._segment(series, number) for number in range(series.segments))
            while some := [*islice(keys, OBJECTS_AT_ONCE)]:
                for change in self._changes_in(some, skip):
                    if from_ms <= change.at_ms <= until_ms:
                        yield change
                    progress(done, total)
                done += series.size * len(some) // series.segments

    def _changes_in(self, keys: list[str], skip: Skip | None) -> Iterator[Change]:
        """Download some segments at once, and yield their changes in order."""
        with contextlib.ExitStack() as files, ThreadPoolExecutor(len(keys)) as threads:
            contents = {key: files.enter_context(spool()) for key in keys}
            downloads = {key: threads.submit(unpack, self._destination.chunks(key), contents[key]) for key in keys}
            for key in keys:
                try:
                    with self._parsing(key):
                        downloads[key].result()
                        yield from changes_in(contents[key])
                except (MissingObject, UnreadableObject) as error:
                    if skip is None:
                        raise StorageError(f"{error}: --allow-incomplete skips it") from None
                    skip(f"{error}: its changes are left out")
                except OSError as error:
                    raise StorageError(f"{tempfile.gettempdir()}: {error.strerror}: set TMPDIR") from None

    def prune(self, manifests: Iterable[Manifest], progress: Callable[[int], None] = lambda _: None) -> Swept:
        """Delete the changes from before all of these backups; `progress` gets the number of deleted objects."""
        listed = self._destination.listing(ARCHIVES)  # before the ledger
        ledger = self.ledger()
        if ledger is None or not ledger.series:
            return Swept(0, 0)
        starts_ms = [base.from_ms or base.began_ms for base in bases_of(ledger, manifests)]
        floor_ms = max(self.floor_ms(), min(starts_ms) - SKEW_MS if starts_ms else ledger.last_ms + 1)
        self.set_floor(floor_ms)
        last = ledger.series[-1]
        # An archiver may still extend the last series, unless it was stopped or has been gone for long.
        newest_s = max(one.written_at_s for one in listed.values())
        written = listed.get(f"{self.name}{_LEDGER}")
        is_gone = written is not None and newest_s - written.written_at_s > RESERVED_S
        is_open = not is_gone and ledger.run == last.run and floor_ms < last.began_ms + 2 * SERIES_MS
        kept = {one.number for one in ledger.series if one.last_ms >= floor_ms}
        kept |= {last.number} if is_open else set()
        return self._delete(
            chain(self._segments_but(kept, last.number), self._partial(newest_s - RESERVED_S)), progress
        )

    def _segments_but(self, kept: set[int], last: int) -> Iterator[tuple[str, int]]:
        """Yield the keys and sizes of the segments of the other series up to the `last`; list no later ones."""
        while last in kept:
            last -= 1
        for name, stored in self._destination.walk(CHANGES, f"{self.name}@", f"{self.name}@{last:06}~"):
            series = re.match(r"[^@]*@([0-9]+)-", name)
            if series and int(series[1]) <= last and int(series[1]) not in kept:
                yield f"{CHANGES}/{name}", stored.size

    def _partial(self, before_s: float) -> Iterator[tuple[str, int]]:
        """Yield the keys and sizes of the files that killed archivers have left."""
        for folder in (CHANGES, ARCHIVES):
            for name, stored in self._destination.walk(folder, PARTIAL_PREFIX):
                if name.endswith(PARTIAL) and stored.written_at_s < before_s:
                    yield f"{folder}/{name}", stored.size

    def _delete(self, objects: Iterator[tuple[str, int]], progress: Callable[[int], None]) -> Swept:
        count, size, is_versioned = 0, 0, False
        with ThreadPoolExecutor(OBJECTS_AT_ONCE) as threads:
            while some := dict(islice(objects, DELETES_QUEUED)):
                is_versioned |= any([*threads.map(partial(self._destination.delete, is_durable=False), some)])
                count, size = count + len(some), size + sum(some.values())
                progress(count)
        return Swept(0, 0, size) if is_versioned else Swept(count, size)

    def _segment(self, series: Series, number: int) -> str:
        return f"{CHANGES}/{self.name}@{series.number:06}-{series.run}-{number:06}"

    def _write(self, key: str, content: bytes) -> int:
        compressed = gzip.compress(content, compresslevel=1)
        self._destination.put(key, io.BytesIO(compressed))
        return len(compressed)

    def _read(self, key: str, parse: Callable[[bytes], T]) -> T:
        with self._parsing(key):
            return parse(gzip.decompress(b"".join(self._destination.chunks(key))))

    @contextlib.contextmanager
    def _parsing(self, key: str) -> Iterator[None]:
        try:
            yield
        except (gzip.BadGzipFile, EOFError, ValueError, zlib.error, cbor2.CBORError):
            raise UnreadableObject(
                f"{self._destination.shown}/{key} is damaged, or was written by a later version of crdtkv"
            ) from None


def archives_at(destination: Destination) -> list[Archive]:
    """Return the archives at a destination."""
    names = sorted(name.removesuffix(_LEDGER) for name in destination.listing(ARCHIVES) if name.endswith(_LEDGER))
    return [Archive(destination, name) for name in names]


def ledgers_at(destination: Destination, skip: Skip | None = None) -> dict[Archive, Ledger]:
    """Return the archives at a destination with their ledgers. With `skip`, a damaged one is left out."""
    found = {}
    for archive in archives_at(destination):
        try:
            if ledger := archive.ledger():
                found[archive] = ledger
        except UnreadableObject as error:
            if skip is None:
                raise
            skip(str(error))
    return found


def bases_of(ledger: Ledger, manifests: Iterable[Manifest]) -> Iterator[Base]:
    """Yield the backups that an archive can continue, the oldest first; none that a slow clock has dated."""
    began_ms = 0
    for one in sorted(manifests, key=lambda one: one.order):
        if (base := one.as_base(ledger)) and base.began_ms >= began_ms - SKEW_MS:
            began_ms = base.began_ms
            yield base
