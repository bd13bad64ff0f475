"""`Archive`: reads one archive at the destination of its backups; `archive_layout` names its objects.

The ledger is the newest intact summary, continued by the last intact excerpt of each series since. So a summary only
saves reading, and a lost segment costs only the times that need its changes.
"""

import contextlib
import gzip
import io
import tempfile
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from itertools import compress, islice

import cbor2

from crdtkv.archive.accounting import SKEW_MS, Change
from crdtkv.archive.excerpts import continued
from crdtkv.archive.ledger import Ledger, Series, with_gap
from crdtkv.archive.spans import Base
from crdtkv.backup.archive_layout import FLOOR, Layout, Numbered, names_at, numbered_in
from crdtkv.backup.destination import Destination, MissingObject, Stored, UnreadableObject
from crdtkv.backup.manifest import Manifest
from crdtkv.backup.repository import ARCHIVES, Skip
from crdtkv.backup.segments import compressed, items_in, spool, unpack
from crdtkv.backup.series_index import Segment, SegmentName, names_in, segments_in
from crdtkv.errors import StorageError

OBJECTS_AT_ONCE = 8
_UNUSABLE = MissingObject, UnreadableObject


class Archive:
    """One archive. Methods block, and raise `StorageError` if the destination fails or a needed object is damaged."""

    def __init__(self, destination: Destination, name: str) -> None:
        self.destination = destination
        self.name = name
        self.layout = Layout(name)

    def listing(self) -> dict[str, Stored]:
        """Return its objects in `archives`, and perhaps others."""
        return dict(self.destination.walk(ARCHIVES, self.name))

    def owner(self, listed: Mapping[str, Stored]) -> Numbered | None:
        """Return the greatest summary in a `listing`, with its run; None if there is no ledger."""
        if summaries := self.layout.summaries_in(listed):
            return summaries[-1]
        ledger = self.ledger()
        return Numbered(ledger.summary, ledger.run) if ledger else None

    def ledger(self) -> Ledger | None:
        """Return the ledger, None if the archive has not begun."""
        damage: list[UnreadableObject] = []
        ledger = self.summary(damage.append)
        for series in numbered_in(self.destination.folders(self.layout.all_series)):
            if not (ledger and ledger.series) or series.number >= ledger.series[-1].number:
                ledger = self._continued(ledger, series)
        if ledger is None and damage:
            raise damage[0]
        return ledger

    def summary(self, skip: Callable[[UnreadableObject], None] = lambda _: None) -> Ledger | None:
        """Return the newest intact summary, or the ledger of format 1."""
        layout = self.layout
        for key in [*map(layout.summary, reversed(layout.summaries_in(self.listing()))), layout.first_ledger]:
            try:
                content = self._read(key)
            except MissingObject:
                continue
            except UnreadableObject as error:
                skip(error)
            else:
                return self._parsed(key, content)
        return None

    def has_first_summary(self) -> bool:
        """Return whether an intact summary has taken the place of the ledger of format 1."""
        with contextlib.suppress(*_UNUSABLE):
            return self._parsed(self.layout.first_ledger, self._read(self.layout.first_ledger)).format > 1
        return False

    def floor_ms(self, ledger: Ledger) -> int:
        """Return the floor. If it is lost before a ledger has it, pruned segments count as missing ones."""
        if floors_ms := self.layout.times_in(FLOOR, self.listing()):
            return max(ledger.floor_ms, *floors_ms)
        harmless = _UNUSABLE if ledger.floor_ms else (MissingObject,)
        with contextlib.suppress(*harmless), self._parsing(self.layout.first_floor):
            return max(ledger.floor_ms, int(self._read(self.layout.first_floor)))
        return ledger.floor_ms

    def set_floor(self, ledger: Ledger, floor_ms: int, may_lower: bool = False) -> None:
        """Store the floor in the format of a ledger."""
        if ledger.format == 1:
            self.destination.put(self.layout.first_floor, io.BytesIO(compressed(b"%d" % floor_ms)))
            return
        before_ms = self.layout.times_in(FLOOR, self.listing())
        if floor_ms not in before_ms:
            self.destination.put(self.layout.time(FLOOR, floor_ms), io.BytesIO())
        for at_ms in before_ms:
            if at_ms < floor_ms or (may_lower and at_ms > floor_ms):
                self.destination.delete(self.layout.time(FLOOR, at_ms))

    def check(self, ledger: Ledger, series: Series, reads: Callable[[Segment], bool] = lambda _: False) -> list[str]:
        """Enter the lost segments of a series into its ledger; return their keys.

        A listing shows those that are missing or truncated. `reads` is asked which others to verify, the newest first.
        """
        segments = [*self._segments(series)]
        lost = [one for one in segments if one.is_lost]
        chosen = (one for one in reversed(segments) if not one.is_lost and reads(one))
        with ThreadPoolExecutor(OBJECTS_AT_ONCE) as threads:
            while some := [*islice(chosen, OBJECTS_AT_ONCE)]:
                lost += compress(some, threads.map(self._is_damaged, some))
        if lost and series.last_ms < self.floor_ms(ledger):
            return []
        for one in lost:
            ledger.losses = with_gap(ledger.losses, one.until(series.last_ms).gap)
        return [one.name for one in lost]

    def changes(
        self,
        ledger: Ledger,
        from_ms: int,
        until_ms: int,
        progress: Callable[[int, int], None],
        skip: Skip | None = None,
    ) -> Iterator[Change]:
        """Yield the messages of a period; `progress` gets the bytes that were read, and at most those to read.

        With `skip`, a missing or damaged segment is left out, and the reason is passed to it.
        """
        needed = [one for one in ledger.series if one.first_ms <= until_ms and one.last_ms >= from_ms]
        done, total = 0, sum(one.size for one in needed)
        for series in needed:
            segments = (one for one in self._segments(series) if one.after_ms < until_ms and one.last_ms >= from_ms)
            while some := [*islice(segments, OBJECTS_AT_ONCE)]:
                for change in self._changes_in([one.name for one in some], skip):
                    if from_ms <= change.at_ms <= until_ms:
                        yield change
                    progress(done, total)
                done += sum(one.size for one in some)

    def _segments(self, series: Series) -> Iterator[Segment]:
        """Yield the segments of a series that have changes, named by their keys."""
        if series.format == 1:
            for number in range(series.segments):
                key = self.layout.flat_segment(series, number)
                yield Segment(key, series.first_ms - 1, series.last_ms, series.size // series.segments)
        elif series.segments:
            folder = self.layout.folder(series)
            for one in segments_in(series, self.destination.listing(folder)):
                yield one._replace(name=f"{folder}/{one.name}")

    def _continued(self, ledger: Ledger | None, series: Numbered) -> Ledger | None:
        """Apply the last intact excerpt of a series, unless the ledger is later or its run had been displaced."""
        folder, damaged = self.layout.folder(series), list[SegmentName]()
        for name in reversed(names_in(self.destination.listing(folder))):
            try:
                text = self._excerpt_in(f"{folder}/{name}")
            except _UNUSABLE:
                damaged += [] if name.is_idle else [name]
                continue
            if text:
                excerpt = self._parsed(f"{folder}/{name}", text)
                excerpt.series[-1].size += name.size
                if ledger is None or (excerpt.summary, excerpt.run) >= (ledger.summary, ledger.run):
                    ledger = continued(ledger, excerpt)
                break
        if damaged and ledger:
            _count_as_lost(ledger, series, damaged[0])
        return ledger

    def _is_damaged(self, segment: Segment) -> bool:
        try:
            with self._parsing(segment.name), spool() as content:
                unpack(self.destination.chunks(segment.name), content)
                return not content.read(1)
        except _UNUSABLE:
            return True

    def _excerpt_in(self, key: str) -> str:
        with self._parsing(key):
            first = next(items_in(io.BytesIO(self._read(key))), "")
        return first if isinstance(first, str) else ""

    def _changes_in(self, keys: list[str], skip: Skip | None) -> Iterator[Change]:
        """Download some segments at once, and yield their changes in order."""
        with contextlib.ExitStack() as files, ThreadPoolExecutor(len(keys)) as threads:
            contents = {key: files.enter_context(spool()) for key in keys}
            downloads = {key: threads.submit(unpack, self.destination.chunks(key), contents[key]) for key in keys}
            for key in keys:
                try:
                    with self._parsing(key):
                        downloads[key].result()
                        yield from (one for one in items_in(contents[key]) if isinstance(one, Change))
                except _UNUSABLE as error:
                    if skip is None:
                        raise StorageError(f"{error}: --allow-incomplete skips it") from None
                    skip(f"{error}: its changes are left out, so unlisted keys may be stale")

    def _read(self, key: str) -> bytes:
        with self._parsing(key):
            if content := gzip.decompress(b"".join(self.destination.chunks(key))):
                return content
            raise EOFError

    def _parsed(self, key: str, content: str | bytes) -> Ledger:
        """Parse a ledger whose checksum holds. If that fails, an older one must not be taken in its place."""
        with self._parsing(key):
            return Ledger.model_validate_json(content)

    @contextlib.contextmanager
    def _parsing(self, key: str) -> Iterator[None]:
        try:
            yield
        except (gzip.BadGzipFile, EOFError, ValueError, zlib.error, cbor2.CBORError):
            raise UnreadableObject(
                f"{self.destination.shown}/{key} is damaged, or was written by a later version of crdtkv"
            ) from None
        except OSError as error:  # a destination raises `StorageError`, so this is a spooled segment
            raise StorageError(f"{tempfile.gettempdir()}: {error.strerror}: set TMPDIR") from None


def _count_as_lost(ledger: Ledger, series: Numbered, name: SegmentName) -> None:
    """Enter the unreadable end of an archive, or `latest` would pass over its changes in silence."""
    if not ledger.series or series.number > ledger.series[-1].number:
        times = dict.fromkeys(("began_ms", "first_ms", "last_ms"), min(ledger.until_ms, name.last_ms))
        number, run = series
        ledger.series.append(Series(number=number, run=run, format=2, replicated_ms=ledger.replicated_ms, **times))
    elif (ledger.series[-1].number, ledger.run) != series or name.segments <= ledger.series[-1].segments:
        return
    ledger.series[-1].segments, ledger.series[-1].last_ms = name.segments, name.last_ms
    ledger.losses = with_gap(ledger.losses, Segment(str(name), ledger.until_ms, name.last_ms, name.size).gap)


def archives_at(destination: Destination) -> list[Archive]:
    """Return the archives at a destination."""
    return [Archive(destination, name) for name in names_at(destination)]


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
