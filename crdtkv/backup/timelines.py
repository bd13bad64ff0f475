"""`Timeline`: the backups and archives of one cluster, among those of others with the same name.

A rebuild and a rehearsal both begin a new timeline. They differ only in whether the original goes on:

    real       b---b---b---b---x              b: a backup    x: the cluster is lost
    rehearsal        b
    rebuilt                      b---b---b

A command that works on a cluster takes that cluster's timeline. Any other one takes the timeline that was in service,
and refuses if the destination does not show which one that was.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from crdtkv.archive.forks import Fork, forks_in
from crdtkv.archive.identity import Identity
from crdtkv.archive.ledger import Ledger
from crdtkv.archive.spans import spans_of
from crdtkv.backup.manifest import Manifest

#: With daily backups, a cluster is taken to be gone once another one has run for this long without it.
GONE_AFTER_MS = 2 * 86_400_000


@dataclass(eq=False)
class Timeline:
    """A cluster is known to have run from `first_ms` to `last_ms`, and was archived until `archived_ms` (0: never)."""

    cluster: str
    identity: Identity
    #: The oldest first.
    backups: list[Manifest] = field(default_factory=list)
    first_ms: float = math.inf
    last_ms: int = 0
    archived_ms: int = 0
    forks: list[Fork] = field(default_factory=list)
    #: The data centers that had a replication backlog when an archiver last heard from them, with that time.
    backlogs_ms: dict[str, int] = field(default_factory=dict)

    def newest(self, at_ms: float = math.inf) -> Manifest:
        """Return the newest backup, preferring a complete one from before a time."""
        return max(reversed(self.backups), key=lambda one: (one.is_complete, one.period_ms[1] <= at_ms))

    def has_replaced(self, other: "Timeline") -> bool:
        """Return whether this cluster began after the end of another one, at its addresses."""
        return other.last_ms < self.first_ms and self.identity.is_in_place_of(other.identity)

    def succeeds(self, other: "Timeline") -> bool:
        """Return whether another cluster had ended before this one began. Its archive would have gone on otherwise."""
        was_watched = other.archived_ms >= other.newest().period_ms[0]
        return self.has_replaced(other) or (was_watched and other.last_ms < self.first_ms)

    def outlasts(self, other: "Timeline", at_ms: float = math.inf) -> bool:
        """Return whether this cluster had run for so long without a sign of another one that that one is gone.

        Rehearsals from snapshots, on the same spare machines, look like one cluster that has run in between.
        """
        if other.first_ms < self.first_ms and not self.archived_ms and self.identity.shares_a_disk_with(other.identity):
            return False
        return min(at_ms, self.last_ms) - max(self.first_ms, other.last_ms) >= GONE_AFTER_MS

    def takes_over(self, other: "Timeline") -> bool:
        """Return whether the backups of this cluster count as newer ones of another, or of the same."""
        return self is other or self.has_replaced(other) or self.outlasts(other)

    def lies_within(self, other: "Timeline") -> bool:
        """Return whether another cluster, or the same one, ran whenever this one did."""
        return other.first_ms <= self.first_ms and self.last_ms <= other.last_ms

    def rehearses(self, other: "Timeline") -> bool:
        """Return whether this cluster only took backups for a short while, and another one ran before and after."""
        ended_ms = self.backups[-1].period_ms[1]
        is_brief = not self.archived_ms and ended_ms - self.first_ms < GONE_AFTER_MS
        return is_brief and other.first_ms < self.first_ms and ended_ms < other.last_ms


def timelines_of(manifests: Iterable[Manifest], ledgers: Sequence[Ledger] = ()) -> list[Timeline]:
    """Return the timelines that have backups, in the order in which they began."""
    found: list[Timeline] = []

    def entered(cluster: str, identity: Identity, first_ms: int, last_ms: int) -> Timeline:
        matching = [one for one in found if one.cluster == cluster and one.identity.matches(identity)]
        line = min(matching, key=lambda one: one.first_ms, default=Timeline(cluster, identity))
        if not matching:
            found.append(line)
        line.identity |= identity
        line.first_ms, line.last_ms = min(line.first_ms, first_ms), max(line.last_ms, last_ms)
        return line

    for ledger in ledgers:
        if ledger.identity.disks:
            line = entered(ledger.cluster, ledger.identity, ledger.identified_ms, ledger.polled_ms)
            line.archived_ms = max(line.archived_ms, ledger.polled_ms)
            line.forks += forks_in(ledger)
            line.backlogs_ms |= {one.datacenter: one.heard_ms for one in ledger.sources.values() if one.has_backlog}
    for one in sorted(manifests, key=lambda one: one.order, reverse=True):  # the newer, the more is recorded
        # An archive of release 0.5.0 has no identity, but no cluster can change all its disks without a gap in it.
        spans = [span for ledger in ledgers if (base := one.as_base(ledger)) for span in spans_of(ledger, base, 0)]
        last_ms = max([one.order[0], one.period_ms[1], *(span.last_ms for span in spans)])
        entered(one.cluster, one.identity, one.timeline_ms, last_ms).backups.insert(0, one)
    return sorted((line for line in found if line.backups), key=lambda line: line.first_ms)


def in_service(timelines: Sequence[Timeline], at_ms: float, own: Identity | None) -> list[Timeline]:
    """Return the timelines that may be meant for a time, by a command that works on its `own` cluster, or on none."""
    usable = [one for one in timelines if one.newest().is_complete] or timelines
    begun = [one for one in usable if one.first_ms <= at_ms] or usable[:1]
    begun = [one for one in begun if own and one.identity.matches(own)] or begun
    real = [one for one in begun if not any(map(one.rehearses, timelines))] or begun
    ended = [one for one in real if any(other.succeeds(one) or other.outlasts(one, at_ms) for other in real)]
    return [one for one in real if not any(map(one.lies_within, ended))] or [real[-1]]
