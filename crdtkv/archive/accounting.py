"""`Round`: enters the nodes' reports, and the messages that were read after them, into a ledger.

A report names the messages that the stream has acknowledged (`node.geo_replication.archive_feed`). Once the stream is
read to its end, they are all there, and the node's writes are archived up to the time of its report; or some are not,
which is a *loss*. So is whatever else leaves writes unaccounted for. Only a later backup makes up for a loss.

A message whose writes had waited longer than the resolution shows a *delay*, which concerns only the times within it.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from functools import reduce
from typing import Any, NamedTuple

from pydantic import BaseModel

from crdtkv.archive.ledger import GAPS_MAX, BucketState, Gap, Ledger, Received, Rollback, Series, Source, with_gap
from crdtkv.config.buckets import in_force_over, values_of
from crdtkv.config.model import BucketConfig
from crdtkv.ring.catalog import SERVING, Definition, catalog_from, joined_catalogs
from crdtkv.wire.archive_marks import RESOLUTION_MS, Mark

#: A report is ignored if its time differs this much from the archiver's.
SKEW_MS = 60_000
#: No node can join and leave unnoticed between reports that are this close.
WATCHED_MS = 30_000
#: After this long, the archive goes on without a node that its peers cannot reach either.
ABSENT_MS = 300_000
SERIES_MS = 3_600_000
#: More than a node reports as failed or open, so one of them proves a loss.
MISSING_MAX = 1000
_SET_BACK = "the clocks were set back"


class Sent(BaseModel):
    """The messages of a subject: the stream has acknowledged all up to `last`, but for those `open` or `failed`."""

    last: int = 0
    open: set[int] = set()
    failed: set[int] = set()


class Report(BaseModel):
    """What a node answers to an archiver. If it `is_settled`, neither a ring change nor a restore is under way."""

    datacenter: str
    disks: list[str]
    chain: int
    runs: dict[str, int] = {}
    #: The runs of archivers that it has just heard from.
    archivers: list[str] = []
    is_whole: bool
    subjects: dict[str, Sent]
    now_ms: int
    published_ms: int
    replicated_ms: dict[str, int]
    nodes: list[str]
    alive: list[str]
    datacenters: list[str]
    membership: int
    is_settled: bool
    catalog: dict[str, Any]
    configured: dict[str, dict[str, Any]]


class Arrived(NamedTuple):
    """A message of a stream, which its server has stored at `stored_ms`."""

    node: str
    receiver: str
    mark: Mark | None
    stored_ms: int
    payload: bytes


class Change(NamedTuple):
    """A message in an archive: its entries have no write after `at_ms`."""

    at_ms: int
    payload: bytes


class Round:
    """One round, at `own_ms` by the archiver's clock. `causes` are those of the losses that it has found."""

    def __init__(self, ledger: Ledger, reports: Mapping[str, Report], own_ms: int) -> None:
        self._ledger = ledger
        self.reports = {node: one for node, one in reports.items() if abs(one.now_ms - own_ms) <= SKEW_MS}
        self._latest_ms = own_ms + SKEW_MS
        self._now_ms = max([one.now_ms for one in self.reports.values()], default=ledger.polled_ms)
        if self._now_ms >= ledger.polled_ms - SKEW_MS:  # a loss then lasts until the clocks have caught up
            self._now_ms = max(self._now_ms, ledger.polled_ms)
        self._sizes = dict(Counter(one.datacenter for one in ledger.sources.values()))
        self.causes: list[str] = []

    def enter(self, messages: Sequence[Arrived], drained: Collection[str]) -> list[Change]:
        """Return the next segment. The streams of the `drained` data centers were read to their end."""
        ledger = self._ledger
        if self.reports:
            if self._now_ms < ledger.polled_ms:
                self._set_back()
            self._follow_datacenters()
            self._follow_buckets()
        changes = [self._dated(message) for message in messages]
        for node, source in ledger.sources.items():
            if source.datacenter in drained and node in self.reports:
                self._verify(node, source, self.reports[node])
            elif source.datacenter in drained:
                self._pass_if_absent(node, source)
        if ledger.sources and {one.datacenter for one in ledger.sources.values()} >= ledger.memberships.keys():
            ledger.until_ms = min(one.until_ms for one in ledger.sources.values())
        ledger.polled_ms = self._now_ms
        self._extend_series([min(one.at_ms, self._latest_ms) for one in changes])
        return changes

    @property
    def can_back_up(self) -> bool:
        """Whether a backup that begins after this round would make up for all losses."""
        has_passed = self._ledger.until_ms > self._ledger.lost_until_ms and not self._ledger.unreplicated
        return has_passed and bool(self.reports) and all(one.is_settled for one in self.reports.values())

    def _lose(self, from_ms: int, cause: str) -> None:
        self._ledger.losses = with_gap(self._ledger.losses, Gap(min(from_ms, self._now_ms), self._now_ms, cause))
        if from_ms and cause not in self.causes:
            self.causes.append(cause)

    def _delay(self, from_ms: int, until_ms: int, cause: str) -> None:
        if until_ms > from_ms + RESOLUTION_MS:
            self._ledger.delays = with_gap(self._ledger.delays, Gap(from_ms + RESOLUTION_MS, until_ms, cause))

    def _roll_back(self, source: Source) -> None:
        rollback = Rollback(source.heard_ms, self._now_ms, source.datacenter, self._sizes, source.has_backlog)
        self._ledger.rollbacks = [*self._ledger.rollbacks, rollback][-GAPS_MAX:]

    def _set_back(self) -> None:
        """Give up the times that will occur again."""
        ledger, now_ms = self._ledger, self._now_ms
        end_history_at(ledger, now_ms)
        ledger.sources, ledger.until_ms = {}, min(ledger.until_ms, now_ms - SKEW_MS)
        self._lose(ledger.until_ms, _SET_BACK)

    def _follow_datacenters(self) -> None:
        ledger = self._ledger
        names = {name for one in self.reports.values() for name in one.datacenters}
        if names != ledger.memberships.keys():
            cause = "a data center was added or removed" if ledger.memberships else "the archive had not begun"
            self._lose(ledger.until_ms, cause)
            ledger.memberships = {name: ledger.memberships.get(name, 0) for name in sorted(names)}
            removed = [
                ledger.sources.pop(node) for node, one in [*ledger.sources.items()] if one.datacenter not in names
            ]
            if any(source.has_backlog for source in removed):
                for source in removed:
                    self._roll_back(source)
        for name in ledger.memberships:
            if reports := {node: one for node, one in self.reports.items() if one.datacenter == name}:
                self._follow_nodes(name, reports)

    def _follow_nodes(self, datacenter: str, reports: Mapping[str, Report]) -> None:
        ledger, membership = self._ledger, max(one.membership for one in reports.values())
        known = {node: one for node, one in ledger.sources.items() if one.datacenter == datacenter}
        was_watched = any(one.chain and self._now_ms - one.heard_ms <= WATCHED_MS for one in known.values())
        if membership != ledger.memberships[datacenter] and not was_watched:
            self._lose(ledger.until_ms, f"the ring of {datacenter} changed unobserved")
        ledger.memberships[datacenter] = membership
        members = {node for one in reports.values() for node in one.nodes}
        for node in sorted(known.keys() - members):
            self._lose(ledger.sources.pop(node).until_ms, f"{node} was removed")
        for node in sorted(members):
            new = Source(datacenter=datacenter, until_ms=ledger.until_ms, heard_ms=self._now_ms)
            source = ledger.sources.setdefault(node, new)
            if node not in reports:
                continue
            report = reports[node]
            if any(report.runs.get(run, 0) < count for run, count in source.runs.items()):
                self._roll_back(source)
                self._lose(source.until_ms, f"{node} has an older or an empty disk")
                source.chain, source.subjects = report.chain, {}
            elif report.chain != source.chain:
                is_new = not source.chain and was_watched and self._now_ms - source.heard_ms <= WATCHED_MS
                if not (is_new and report.is_whole):
                    self._lose(source.until_ms, f"{node} may not have published all its writes")
                source.chain, source.subjects = report.chain, {}
            source.heard_ms, source.silent_ms, source.is_absent = self._now_ms, 0, False
            self._follow_replication(source, report)

    def _follow_replication(self, source: Source, report: Report) -> None:
        """Note how far the writes of a node have been replicated.

        A process dates the backlog that it finds on its disk by its own start. So a lag that reaches back to when the
        process was first heard may be any longer.
        """
        ledger, runs = self._ledger, dict([*report.runs.items()][-1:])
        if runs.keys() != source.runs.keys():
            source.met_ms = report.now_ms
        source.runs = runs
        peers = {name: report.replicated_ms.get(name, 0) for name in ledger.memberships if name != source.datacenter}
        archived = [at_ms for name, at_ms in peers.items() if ledger.datacenter in (None, name)]
        replicated_ms = min(archived, default=report.now_ms)
        if replicated_ms == report.now_ms or replicated_ms > source.met_ms + RESOLUTION_MS:
            source.replicated_ms = max(source.replicated_ms, replicated_ms)
        source.has_backlog = any(at_ms < report.now_ms - RESOLUTION_MS for at_ms in peers.values())

    def _follow_buckets(self) -> None:
        ledger, reports = self._ledger, self.reports.values()
        catalog = reduce(joined_catalogs, [catalog_from(one.catalog) for one in reports])
        definitions = {one.name: one for one in catalog}
        configured = {name: BucketConfig(**options) for one in reports for name, options in one.configured.items()}
        buckets = in_force_over(configured, catalog)
        is_everybody = all(node in self.reports or one.is_absent for node, one in ledger.sources.items())
        for name in sorted({*buckets, *definitions, *ledger.buckets}):
            now, history = self._state_of(buckets.get(name), definitions.get(name)), ledger.buckets.setdefault(name, [])
            before = history[-1] if history else self._state_of(None, None)
            if now[1:] == before[1:] or (_rank_of(now) < _rank_of(before) and not is_everybody):
                continue
            history.append(now if ledger.polled_ms or now.generation else now._replace(at_ms=0))
            if ledger.polled_ms and (_rank_of(now), now.is_held) != (_rank_of(before), before.is_held):
                self._delay(ledger.surveyed_ms, self._now_ms, f"bucket {name} was created, dropped or moved")
        if {one.datacenter for one in reports} >= ledger.memberships.keys():
            ledger.surveyed_ms = self._now_ms

    def _state_of(self, bucket: BucketConfig | None, definition: Definition | None) -> BucketState:
        holder, generation = self._ledger.datacenter, definition.generation if definition else 0
        if holder is None or bucket is None:
            is_held = True
        elif definition is not None and definition.is_moved:
            is_held = definition.holding(holder).role == SERVING
        else:
            is_held = bucket.placement.includes(holder)
        options = None if bucket is None else values_of(bucket)
        return BucketState(self._now_ms, generation, options, definition is not None, is_held)

    def _dated(self, message: Arrived) -> Change:
        """Count a message. Whatever its clock says, it changes no time that has been verified."""
        source, mark = self._ledger.sources.get(message.node), message.mark
        until_ms = self._ledger.until_ms if source is None else source.until_ms
        at_ms = 1 + max(until_ms, mark.read_ms if mark and mark.read_ms else message.stored_ms)  # clocks round down
        if source is not None and mark is not None and mark.chain == source.chain:
            received = source.subjects.setdefault(message.receiver, Received())
            _expect(received, mark.number)
            received.missing.discard(mark.number)
            source.is_absent = False
            cause = f"{message.node} had unpublished writes"
            self._delay(max(until_ms, mark.published_ms), min(at_ms, self._latest_ms), cause)
        return Change(at_ms, message.payload)

    def _verify(self, node: str, source: Source, report: Report) -> None:
        """Compare a report with the messages. A missing one gets a second round: its replica of the stream may lag."""
        for receiver in self._ledger.receivers_in(source.datacenter):
            sent, received = report.subjects.get(receiver, Sent()), source.subjects.setdefault(receiver, Received())
            _expect(received, sent.last)
            received.missing -= sent.failed
            overdue = {number for number in received.missing - sent.open if number <= sent.last}
            if overdue & received.overdue:
                self._lose(source.until_ms, f"the stream lost messages of {node}")
                received.missing -= overdue
            received.overdue = overdue & received.missing
        if not any(received.overdue for received in source.subjects.values()):
            source.until_ms = max(source.until_ms, report.published_ms)

    def _pass_if_absent(self, node: str, source: Source) -> None:
        """Stop waiting for a node that can reach no quorum; a backup of the other replicas has its writes."""
        peers = [one for one in self.reports.values() if one.datacenter == source.datacenter]
        source.silent_ms += min(self._now_ms - self._ledger.polled_ms, WATCHED_MS)
        if not peers or 2 * len(peers) <= len(peers[0].nodes) or any(node in one.alive for one in peers):
            source.is_absent = False
        elif source.silent_ms >= ABSENT_MS:
            if not source.is_absent or self._now_ms - source.until_ms > WATCHED_MS:
                self._lose(source.until_ms, f"{node} was down")
            source.is_absent, source.until_ms = True, self._now_ms

    def _extend_series(self, times_ms: list[int]) -> None:
        """Let the last series cover these times.

        One begins in each run and hour, and when a backup can follow a loss or a bucket's move (`spans.base_of`).
        """
        ledger, now_ms, replicated_ms = self._ledger, self._now_ms, self._ledger.replicated_ms
        last = ledger.series[-1] if ledger.series else None
        lost_ms = max([ledger.lost_until_ms, *(history[-1].at_ms for history in ledger.buckets.values() if history)])
        if (
            last is None
            or (last.run, last.format) != (ledger.run, ledger.format)
            or not last.began_ms - RESOLUTION_MS <= now_ms < last.began_ms + SERIES_MS
            or _SET_BACK in self.causes
            or any(last.replicated_ms.get(name, 0) <= lost_ms < at_ms for name, at_ms in replicated_ms.items())
        ):
            times = {"began_ms": now_ms, "first_ms": now_ms, "last_ms": now_ms}
            number = last.number + 1 if last else 1
            last = Series(number=number, run=ledger.run, format=ledger.format, replicated_ms=replicated_ms, **times)
            ledger.series.append(last)
        last.first_ms, last.last_ms = min([last.first_ms, *times_ms]), max([last.last_ms, now_ms, *times_ms])


def end_history_at(ledger: Ledger, now_ms: int) -> None:
    """Leave nothing dated after the time to which the clocks were set back."""
    for gaps in (ledger.losses, ledger.delays):
        gaps[:] = [gap._replace(until_ms=min(gap.until_ms, now_ms)) for gap in gaps if gap.from_ms < now_ms]
    for history in ledger.buckets.values():
        history[:] = [one._replace(at_ms=min(one.at_ms, now_ms)) for one in history]
    for series in ledger.series:
        series.last_ms = min(series.last_ms, now_ms - SKEW_MS)


def _rank_of(state: BucketState) -> tuple[int, bool]:
    return state.generation, state.options is not None


def _expect(received: Received, last: int) -> None:
    """Note that a subject has messages up to a number."""
    received.missing.update(range(received.last + 1, min(last, received.last + MISSING_MAX) + 1))
    received.last = max(received.last, last)
