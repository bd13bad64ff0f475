"""`Recoverable`: what the archives at a destination can recover, and which archive and backup serve a time."""

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from crdtkv.archive.accounting import SKEW_MS
from crdtkv.archive.forks import forks_in
from crdtkv.archive.ledger import BucketState, Ledger
from crdtkv.archive.messages import entries_in
from crdtkv.archive.spans import Base, Span, is_current, obstacle_at, replay_from_ms, spans_of
from crdtkv.backup.archive_objects import Archive, bases_of, ledgers_at
from crdtkv.backup.destination import Destination
from crdtkv.backup.manifest import Manifest
from crdtkv.backup.repository import Skip
from crdtkv.backup.series_index import Segment
from crdtkv.backup.times import shown_time
from crdtkv.errors import ConfigError
from crdtkv.wire.archive_marks import RESOLUTION_MS

#: How many of the newest segments `checked_at` looks for; the archiver checks the older ones.
CHECKED_SEGMENTS = 10_000
#: How many of them it reads, which takes seconds.
READ_SEGMENTS, READ_BYTES = 256, 64 << 20


class Recoverable(NamedTuple):
    """A backup and an archive whose changes since that backup were not pruned."""

    archive: Archive
    ledger: Ledger
    base: Base
    spans: list[Span]
    #: Whether it stands for the end of a backup that the archive has not reached (`with_last_backups`).
    is_ahead: bool = False

    @property
    def last_ms(self) -> int:
        """The time of the latest data, which may be inexact."""
        return self.base.ended_ms if self.is_ahead else self.ledger.last_ms

    @property
    def from_ms(self) -> int:
        """Where a replay begins. A backup may lack the backlog of a data center that it does not cover.

        If the archive cannot tell, it begins early, but never in a history that the cluster had left by then.
        """
        exact_ms, began_ms = replay_from_ms(self.ledger, self.base), self.base.began_ms
        if self.spans:
            return exact_ms
        backlog_ms = min(began_ms, self.base.from_ms or self.ledger.series[0].began_ms) - RESOLUTION_MS
        left_ms = [fork.end_ms for fork in forks_in(self.ledger) if fork.end_ms <= began_ms]
        if self.archive.name != self.ledger.name:  # a surviving stream has given it the last writes of a lost cluster
            left_ms.append(backlog_ms)
        early_ms = max([min(began_ms - SKEW_MS, backlog_ms), *left_ms])
        return min(exact_ms, early_ms) if is_current(self.ledger, self.base, 0) else early_ms

    def unsafe_before_ms(self, horizon_ms: int) -> int:
        """Return the time before which a change could revive a key, in a bucket with this horizon in the backup.

        That takes a delete which the archive has missed, and whose tombstone was collected. Otherwise, return 0.
        """
        gaps_ms = [gap.from_ms for gap in self.ledger.losses if gap.until_ms > self.from_ms]
        horizon_ms = min(horizon_ms, self.base.began_ms - SKEW_MS)
        return horizon_ms if horizon_ms > max(self.from_ms, min([self.ledger.last_ms, *gaps_ms])) else 0

    def buckets_at(self, at_ms: int) -> dict[str, BucketState]:
        """Return the buckets at a time."""
        return self.ledger.buckets_at(self.base.from_ms or self.base.began_ms, at_ms)

    def omitted_at(self, at_ms: int, selected: Collection[str]) -> int:
        """Return how many of the selected buckets (all) the archive lacks at a time."""
        return sum(not one.is_held for name, one in self.buckets_at(at_ms).items() if name in selected or not selected)

    def entries_after(
        self,
        at_ms: int,
        selected: Collection[str],
        skip: Skip | None = None,
        progress: Callable[[int, int], None] = lambda *_: None,
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the identities of all later changes of some buckets (all), with their entries or deltas."""
        states = self.buckets_at(self.ledger.last_ms).items()
        wanted = {name.encode(): one.generation for name, one in states if name in selected or not selected}
        for _, payload in self.archive.changes(self.ledger, at_ms + 1, self.ledger.last_ms, progress, skip):
            yield from ((one.identity, one.entry) for one in entries_in(payload, wanted))

    def obstacle_after(self, at_ms: int) -> str:
        """Return why a span ends at a time."""
        return obstacle_at(self.ledger, at_ms + 1)


def recoverable_at(destination: Destination, manifests: Collection[Manifest]) -> list[Recoverable]:
    """Return what can be recovered from some backups. Raises `StorageError`."""
    return recoverable_in(ledgers_at(destination), manifests)


class Reading:
    """Chooses the segments whose checksums are verified: all, or the newest. `progress` gets the bytes read."""

    def __init__(self, reads_all: bool = False, progress: Callable[[int], None] = lambda _: None) -> None:
        self.reads_all = reads_all
        #: The time of the latest change that was not read.
        self.unread_ms = 0
        self._progress = progress
        self._segments = self._bytes = 0

    def reads(self, segment: Segment) -> bool:
        """Return whether to read the next older segment."""
        if not self.reads_all and (self._segments >= READ_SEGMENTS or self._bytes >= READ_BYTES):
            self.unread_ms = max(self.unread_ms, segment.last_ms)
            return False
        self._segments += 1
        self._bytes += segment.size
        self._progress(self._bytes)
        return True


def checked_at(
    destination: Destination, manifests: Collection[Manifest], reading: Reading | None = None
) -> list[Recoverable]:
    """Return the same without the times that need a segment which is found to be missing or damaged."""
    ledgers, reading = ledgers_at(destination), reading or Reading()
    for archive, ledger in sorted(ledgers.items(), key=lambda one: -one[1].last_ms):
        left = math.inf if reading.reads_all else CHECKED_SEGMENTS
        for series in reversed(ledger.series):
            if left > 0 and series.segments:
                archive.check(ledger, series, reading.reads)
                left -= max(series.segments, 250)  # a request has its cost too
            elif series.segments:
                reading.unread_ms = max(reading.unread_ms, series.last_ms)
    return recoverable_in(ledgers, manifests)


def recoverable_in(ledgers: Mapping[Archive, Ledger], manifests: Collection[Manifest]) -> list[Recoverable]:
    """Return the same for ledgers that have been read."""
    found = []
    for archive, ledger in ledgers.items():
        floor_ms = archive.floor_ms(ledger)
        bases = [base for base in bases_of(ledger, manifests) if base.began_ms > floor_ms]
        found += [Recoverable(archive, ledger, base, spans_of(ledger, base, floor_ms)) for base in bases]
    return found


def with_last_backups(found: list[Recoverable]) -> list[Recoverable]:
    """Let the backups that end after the archive recover their own ends, which is later than all else.

    Neither may have all writes of the other, so the changes since the beginning of such a backup are replayed on it.
    """
    last_ms = max(one.ledger.last_ms for one in found)

    def extended(one: Recoverable) -> Recoverable:
        ledger, base = one.ledger, one.base
        if not ledger.last_ms == last_ms < base.ended_ms or base.began_ms in ledger.misdated_ms:
            return one
        is_whole = is_current(ledger, base, one.archive.floor_ms(ledger))
        return one._replace(spans=[Span(base.ended_ms, base.ended_ms)] if is_whole else [], is_ahead=True)

    return [*map(extended, found)]


def choose(
    found: list[Recoverable], at_ms: int | None, selected: Collection[str], warn: Callable[[str], None] | None
) -> tuple[Recoverable, int]:
    """Return what recovers some buckets (all) at a time, and that time; without one, at the latest time.

    With `warn`, writes may be missing, and it gets the reason.

    Raises:
        ConfigError: the time cannot be recovered.
    """
    if not found:
        raise ConfigError(
            "--at requires a complete backup and an archive that follows it, both of the same buckets: see "
            "`crdtkv backup list` and `follow`"
        )
    omitted = [one.omitted_at(one.ledger.last_ms if at_ms is None else at_ms, selected) for one in found]
    found = sorted((one for one, count in zip(found, omitted, strict=True) if count == min(omitted)), key=_end_of)
    spans = [span for one in found for span in one.spans]
    if at_ms is None:
        at_ms = max(span.last_ms for span in spans) if spans and not warn else max(one.last_ms for one in found)
    if exact := [one for one in found if any(span.first_ms <= at_ms <= span.last_ms for span in one.spans)]:
        return exact[-1], at_ms
    inexact = [one for one in found if one.base.ended_ms <= at_ms <= one.last_ms]
    is_early = at_ms < found[0].base.ended_ms
    obstacle = "no backup of the archive precedes it" if is_early else obstacle_at((inexact or found)[-1].ledger, at_ms)
    if inexact and warn:
        warn(f"writes before {shown_time(at_ms)} may be missing: {obstacle}")
        return inexact[-1], at_ms
    advice = [*_nearest(spans, [one.base for one in found], at_ms)]
    advice += ["--allow-incomplete recovers what there is"] if inexact else []
    raise ConfigError("; ".join([f"{shown_time(at_ms)} cannot be recovered: {obstacle}", *advice]))


def _end_of(one: Recoverable) -> int:
    return one.base.ended_ms


def _nearest(spans: list[Span], bases: list[Base], at_ms: int) -> Iterable[str]:
    """Name the data that can be recovered instead; `bases` are in order."""
    if earlier_ms := max([span.last_ms for span in spans if span.last_ms < at_ms], default=0):
        yield f"the nearest earlier time is {shown_time(earlier_ms)}"
    if nearer := [base.name for base in bases if earlier_ms < base.ended_ms <= at_ms]:
        yield f"backup {nearer[-1]} has later data, which --name selects without --at"
    if later := [span.first_ms for span in spans if span.first_ms > at_ms]:
        yield f"the nearest later time is {shown_time(min(later))}"
