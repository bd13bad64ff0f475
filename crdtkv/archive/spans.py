"""The times that can be recovered: from the end of a backup to the next loss, but for the delays in between."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from crdtkv.archive.ledger import Ledger
from crdtkv.wire.archive_marks import RESOLUTION_MS


class Base(NamedTuple):
    """A backup with every write before `from_ms`, which is 0 if that is unknown, and with none after `ended_ms`."""

    name: str
    from_ms: int
    began_ms: int
    ended_ms: int


class Span(NamedTuple):
    """Times that can be recovered, both ends included."""

    first_ms: int
    last_ms: int


def base_of(
    ledger: Ledger,
    name: str,
    period_ms: tuple[int, int],
    datacenters: Collection[str],
    noted: Mapping[str, Mapping[str, int]] | None = None,
) -> Base:
    """Describe a complete backup of some data centers. Of the others it has the writes that had been replicated.

    A series says how far replication had come when the series began, up to an hour before. The backup has `noted` what
    the ledgers said just before it (`replication_in`), which holds for as long as the same series lasts.
    """
    began_ms, ended_ms = period_ms
    earlier = [series for series in ledger.series if series.began_ms <= began_ms]
    replicated_ms = earlier[-1].replicated_ms if earlier else dict.fromkeys(ledger.memberships, 0)
    later_ms = noted.get(earlier[-1].name, {}) if noted and earlier else {}
    others = [max(at_ms, later_ms.get(one, 0)) for one, at_ms in replicated_ms.items() if one not in datacenters]
    return Base(name, min([began_ms, *others]), began_ms, ended_ms)


def replication_in(ledgers: Iterable[Ledger]) -> dict[str, dict[str, int]]:
    """Return the `replicated_ms` of each ledger, by the name of its last series.

    A ledger is left out if a node or the archiver is of release 0.5.0, since a restart may then have hidden a backlog.
    """
    reliable = [one for one in ledgers if one.series and all(source.met_ms for source in one.sources.values())]
    return {ledger.series[-1].name: ledger.replicated_ms for ledger in reliable}


def is_current(ledger: Ledger, base: Base, floor_ms: int) -> bool:
    """Return whether the spans of a backup grow with the archive, which was pruned up to `floor_ms`."""
    return base.from_ms > max(floor_ms, ledger.lost_until_ms)


def replay_from_ms(ledger: Ledger, base: Base) -> int:
    """Return where a replay begins: early enough for skewed clocks, but after any loss, which may hide a delete."""
    return max([base.from_ms - RESOLUTION_MS, *(gap.until_ms for gap in ledger.losses if gap.until_ms < base.from_ms)])


def spans_of(ledger: Ledger, base: Base, floor_ms: int) -> list[Span]:
    """Return the times that can be recovered from one backup."""
    if base.from_ms <= floor_ms:
        return []
    first_ms = base.ended_ms
    last_ms = min([ledger.until_ms, *(gap.from_ms for gap in ledger.losses if gap.until_ms >= base.from_ms)])
    spans = []
    for gap in ledger.delays:
        spans.append(Span(first_ms, min(last_ms, gap.from_ms)))
        first_ms = max(first_ms, gap.until_ms)
    return [span for span in [*spans, Span(first_ms, last_ms)] if span.first_ms <= span.last_ms]


def united(spans: Iterable[Span]) -> list[Span]:
    """Return the same times as sorted, disjoint spans."""
    found: list[Span] = []
    for span in sorted(spans):
        if found and span.first_ms <= found[-1].last_ms:
            found[-1] = Span(found[-1].first_ms, max(found[-1].last_ms, span.last_ms))
        else:
            found.append(span)
    return found


def obstacle_at(ledger: Ledger, at_ms: int) -> str:
    """Return why a time is in no span."""
    if at_ms > ledger.last_ms:
        return "the archive ends before it"
    for gap in (*ledger.losses, *ledger.delays):
        if gap.from_ms < at_ms < gap.until_ms:
            return gap.cause
    if at_ms > ledger.until_ms:
        return f"the archive may lack writes of {', '.join(awaited_at(ledger, at_ms)) or 'some nodes'} before that time"
    earlier = [gap for gap in ledger.losses if 0 < gap.from_ms < at_ms]
    return f"{earlier[-1].cause}, and no backup had followed yet" if earlier else "no backup of the archive precedes it"


def awaited_at(ledger: Ledger, at_ms: int) -> list[str]:
    """Return the data centers and nodes whose writes are not accounted for up to a time."""
    unheard = ledger.memberships.keys() - {one.datacenter for one in ledger.sources.values()}
    return sorted([*unheard, *(node for node, one in ledger.sources.items() if one.until_ms < at_ms)])
