"""What the names of the objects of a series say, so that a listing shows which times need which segment.

A name is `SERIAL-COUNT-UNTIL-LAST-SIZE`, with `.idle` if the object has no changes. The series had `COUNT` segments
with changes by then, none of which is later than `LAST`. All changes in later segments are after `UNTIL`.
"""

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from crdtkv.archive.ledger import Gap, Series
from crdtkv.backup.destination import Stored
from crdtkv.wire.archive_marks import RESOLUTION_MS

LOST = "a segment is missing or damaged"
_NAME = re.compile("-".join(["([0-9]{1,19})"] * 5) + r"(\.idle)?")


class SegmentName(NamedTuple):
    """The parts of a name."""

    serial: int
    segments: int
    until_ms: int
    last_ms: int
    size: int
    is_idle: bool

    def __str__(self) -> str:
        return f"{self.serial:010}-{self.segments}-{self.until_ms}-{self.last_ms}-{self.size}{'.idle' * self.is_idle}"


class Segment(NamedTuple):
    """A segment with changes after `after_ms` and up to `last_ms`. It `is_lost` if it is missing or truncated."""

    name: str
    after_ms: int
    last_ms: int
    size: int
    is_lost: bool = False

    def until(self, last_ms: int) -> "Segment":
        """Return it without later times, which its series has given up because the clocks were set back."""
        return self._replace(after_ms=min(self.after_ms, last_ms), last_ms=min(self.last_ms, last_ms))

    @property
    def gap(self) -> Gap:
        """The loss without it. A replay begins somewhat before its backup."""
        return Gap(self.after_ms, self.last_ms + RESOLUTION_MS, LOST)


def names_in(listing: Mapping[str, Stored]) -> list[SegmentName]:
    """Return the objects of a series in order."""
    found = []
    for match in filter(None, map(_NAME.fullmatch, listing)):
        serial, segments, until_ms, last_ms, size = map(int, match.groups()[:5])
        if str(name := SegmentName(serial, segments, until_ms, last_ms, size, bool(match[6]))) in listing:
            found.append(name)
    return sorted(found)


def segments_in(series: Series, listing: Mapping[str, Stored]) -> Iterator[Segment]:
    """Yield the segments that a ledger counts in a series; adjacent missing ones as one, named by a pattern."""
    after_ms, count = series.first_ms - 1, 0
    for name in names_in(listing):
        if name.segments > series.segments:
            break
        if name.segments > count + (not name.is_idle):
            yield Segment(f"*-{count + 1}-*", after_ms, name.last_ms, 0, is_lost=True)
        if not name.is_idle:
            stored = listing[str(name)]
            yield Segment(str(name), after_ms, name.last_ms, name.size, stored.size != name.size)
        after_ms, count = max(after_ms, name.until_ms), name.segments
    if count < series.segments:
        yield Segment(f"*-{count + 1}-*", after_ms, series.last_ms, 0, is_lost=True)
