"""`Selection`: which data at a destination `--name` and `--at` stand for.

A name or a time is taken as it is. `latest` leaves the choice to the command, which must not pass over newer data in
silence: once applications have written to a rebuilt bucket, no second restore can put that right.
"""

import math
from collections.abc import Callable, Collection, Iterator
from functools import cached_property
from typing import NamedTuple

from crdtkv.archive.accounting import SKEW_MS
from crdtkv.archive.forks import branch_of
from crdtkv.archive.identity import Identity
from crdtkv.archive.ledger import Ledger
from crdtkv.backup.archive_objects import ledgers_at
from crdtkv.backup.emptied import emptied_in
from crdtkv.backup.manifest import Manifest
from crdtkv.backup.recovery import Recoverable, choose, recoverable_at, recoverable_in, with_last_backups
from crdtkv.backup.repository import LATEST, Repository, Skip
from crdtkv.backup.series_index import LOST
from crdtkv.backup.timelines import GONE_AFTER_MS, Timeline, in_service, timelines_of
from crdtkv.backup.times import shown_time
from crdtkv.errors import ConfigError, StorageError
from crdtkv.wire.archive_marks import RESOLUTION_MS


class Purpose(NamedTuple):
    """What a command does with the data: it writes to a `cluster`, whose buckets it `rebuilds`, or `only_checks`."""

    cluster: Identity | None = None
    rebuilds: bool = False
    only_checks: bool = False


class Selected(NamedTuple):
    """A backup, and the `changes` to replay on it up to `at_ms`, if any."""

    backup: Manifest
    changes: Recoverable | None = None
    at_ms: int = 0


class Selection:
    """The choices for some `buckets` (all) at a destination, as it is now; `note` takes messages.

    Methods raise `ConfigError` if there is no such data or it is ambiguous, and `StorageError`.
    """

    def __init__(
        self, repository: Repository, buckets: Collection[str], purpose: Purpose, note: Callable[[str], None]
    ) -> None:
        self._repository = repository
        self._buckets = buckets
        self._purpose = purpose
        self._note = note

    def named(self, name: str | None) -> Manifest:
        """Return a backup; without a name, the only one. `LATEST` prefers a complete one."""
        if name == LATEST and name not in self._repository.names() and (backups := self.backups_for(name, None)):
            latest = max(reversed(backups), key=lambda one: one.is_complete)
            self._name_other_sides(latest, backups)
            return latest
        return self._repository.manifest(name)

    def backups_for(self, name: str | None, at_ms: int | None) -> list[Manifest]:
        """Return the backup of a name, or else those of the cluster that is meant for a time (None: the latest)."""
        if name not in (None, LATEST):
            return [self._repository.manifest(name)]
        destination, until_ms = self._repository.destination, math.inf if at_ms is None else at_ms
        timelines = self._timelines
        if len(clusters := sorted({one.cluster for one in timelines})) > 1:
            raise ConfigError(f"{destination.shown} has backups of {', '.join(clusters)}: pass --name with a full name")
        if not timelines:
            return []
        meant = in_service(timelines, until_ms, self._purpose.cluster)
        if len(meant) > 1 and not self._purpose.only_checks:
            choices = "; ".join(f"--name {_described(one.newest(until_ms))}" for one in meant)
            raise ConfigError(
                f"several clusters named {clusters[0]} may have been in service, and one may be a rehearsal. "
                f"Choose one by its backup, which --at can continue from: {choices}"
            )
        line = max(meant, key=lambda one: one.last_ms)
        for other in timelines:
            if other.first_ms <= until_ms and other.newest(until_ms).order > line.newest(until_ms).order:
                self._note(f"ignoring backup {_described(other.newest(until_ms))}, which is of another cluster")
        if at_ms is None and self._purpose.rebuilds:
            self._check_not_emptied(line)
            self._name_lost_ones(line)
        return line.backups

    def at(self, backups: list[Manifest], at_ms: int | None, may_be_incomplete: bool) -> Selected:
        """Return the data at a time (None: the latest), from the result of `backups_for`."""
        found = recoverable_at(self._repository.destination, backups)
        if at_ms is not None or not found or self._purpose.only_checks:
            return self._replayed(found, backups, at_ms, may_be_incomplete)
        last, newer = max(found, key=lambda one: one.ledger.last_ms), self._after(found, backups)
        if newer and not _may_lack_backlog(newer, last.ledger):
            self._note(f"backup {newer.name} is later than the end of the archive, so it is the latest data")
            chosen = Selected(newer)
        else:
            found += self._partial_ones_after(last, backups)
            based = [one for one in found if newer and one.base.name == newer.name]
            chosen = self._replayed(with_last_backups(based or found), backups, None, may_be_incomplete)
        self._check_none_later(chosen, last.ledger, backups, may_be_incomplete)
        if chosen.changes is None or chosen.changes.is_ahead:
            self._warn_of_unreplicated(chosen.backup, last.ledger)
            self._name_other_sides(chosen.backup, [one for one in backups if one.period_ms[1] > last.ledger.until_ms])
        return chosen

    def _replayed(
        self, found: list[Recoverable], backups: list[Manifest], at_ms: int | None, may_be_incomplete: bool
    ) -> Selected:
        """Return a backup with the changes up to a time (None: the latest)."""
        if at_ms is None and found:
            found = self._before_forks(found)
        source, chosen_ms = choose(found, at_ms, self._buckets, self._note if may_be_incomplete else None)
        self._check_branch(source, chosen_ms)
        self._name_earlier_branches(source, chosen_ms)
        if at_ms is None and not may_be_incomplete:
            self._check_end(found, chosen_ms)
            if self._purpose.rebuilds:  # the writes since the nodes' last reports
                chosen_ms = max(chosen_ms, min(chosen_ms + RESOLUTION_MS, source.ledger.last_ms))
        self._note(f"the data at {shown_time(chosen_ms)}, from backup {source.base.name} and the changes since")
        return Selected(next(one for one in backups if one.name == source.base.name), source, chosen_ms)

    def entries_after(
        self, name: str | None, at_ms: int, skip: Skip | None, progress: Callable[[int, int], None] = lambda *_: None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield all that was archived after a time: of its cluster, of those that followed, and of the target."""
        own, destination, timelines = self._purpose.cluster, self._repository.destination, self._timelines
        backups = [*self.backups_for(name, at_ms)]
        first = [line for line in timelines if any(one in line.backups for one in backups)]
        for line in timelines:
            if line in first or (own and line.identity.matches(own)) or any(map(line.succeeds, first)):
                backups += line.backups
        for one in {one.archive: one for one in recoverable_at(destination, backups)}.values():
            yield from one.entries_after(at_ms, self._buckets, skip, progress)

    def archived_after(self, backup: Manifest) -> int:
        """Return how far an archive goes on beyond a backup whose cluster has lost disks since, or else 0."""
        own = self._purpose.cluster
        if not (own and self._purpose.rebuilds):
            return 0
        has_lost = any(not {*disks} <= {*own.disks.get(name, disks)} for name, disks in backup.identity.disks.items())
        if own.matches(backup.identity) and not has_lost:
            return 0
        found = recoverable_in(ledgers_at(self._repository.destination, lambda _: None), [backup])
        last_ms = max([one.ledger.last_ms for one in found], default=0)
        return last_ms if last_ms > backup.period_ms[1] + RESOLUTION_MS else 0

    @cached_property
    def _timelines(self) -> list[Timeline]:
        backups = self._repository.finished(self._note)
        return timelines_of(backups, [*ledgers_at(self._repository.destination, self._note).values()])

    def _check_not_emptied(self, line: Timeline) -> None:
        """Refuse a latest backup that follows a loss, and name the backup before each one."""
        losses = {
            before.name: lost
            for before, buckets in emptied_in(line, self._timelines)
            if (lost := [name for name in buckets if name in self._buckets or not self._buckets])
        }
        if losses:
            last, lost = losses.popitem()
            earlier = "".join(f". An earlier loss followed backup {name}" for name in reversed(losses))
            raise ConfigError(
                f"the latest backup may lack keys of bucket {', '.join(lost)}, whose disks were lost, replaced "
                f"or rolled back. For the data from before that, pass --name {last}; if nothing was lost "
                f"or it has been restored, pass --name {line.newest().name}. Add --at for the archived "
                f"changes since{earlier}"
            )

    def _name_lost_ones(self, line: Timeline) -> None:
        """Point to the clusters that one has lately succeeded. If any had its addresses, the others were rehearsals."""
        lost = [one for one in self._timelines if line.succeeds(one) and not line.outlasts(one)]
        for one in [*filter(line.has_replaced, lost)] or lost:
            caution = "" if line.has_replaced(one) else ". Make sure that it is not of a rehearsal"
            self._note(
                "the latest data is that of a rebuilt cluster. For writes of the lost one that it lacks, "
                f"pass --name {_described(one.newest())}, which --at can continue from{caution}"
            )

    def _after(self, found: list[Recoverable], backups: list[Manifest]) -> Manifest | None:
        """Return the newest backup of the buckets, if it is clearly later than the archives."""
        ledger = max((one.ledger for one in found), key=lambda one: one.last_ms)
        for one in reversed(backups):
            if not one.is_complete or one.lacked_buckets(ledger, self._buckets):
                continue
            if any(one.period_ms[1] + SKEW_MS < other.base.began_ms <= one.after_ms for other in found):
                raise ConfigError(
                    f"the clocks went back before backup {one.name}, so it may be later than the end of the archive: "
                    f"pass --name {one.name}, or --name {found[-1].base.name} --at latest"
                )
            replication_ms = SKEW_MS if ledger.memberships.keys() - one.complete_datacenters else 0
            is_later = one.period_ms[0] > ledger.last_ms + replication_ms
            return one if is_later and one.period_ms[0] not in ledger.misdated_ms else None
        return None

    def _partial_ones_after(self, last: Recoverable, backups: list[Manifest]) -> list[Recoverable]:
        """Return the backups after the end of an archive that lack some buckets, but none of the selected ones."""
        later = [one for one in backups if one.period_ms[1] > last.ledger.last_ms and not one.as_base(last.ledger)]
        bases = [one.as_base(last.ledger, self._buckets) for one in later]
        return [last._replace(base=base, spans=[]) for base in bases if base]

    def _check_none_later(self, chosen: Selected, ledger: Ledger, backups: list[Manifest], is_allowed: bool) -> None:
        """Refuse to write data as the latest if, for whatever reason, it passes over a later backup of its buckets."""
        end_ms = max(ledger.last_ms + RESOLUTION_MS, chosen.backup.period_ms[1])
        for one in reversed(backups):
            lacked = one.lacked_buckets(ledger, self._buckets)
            is_later = one.period_ms[0] > end_ms and one.period_ms[0] not in ledger.misdated_ms
            if (
                not (one.is_complete and is_later)
                or one.order < chosen.backup.order
                or (lacked and {*lacked} == {*self._buckets})
            ):
                continue
            problem = (
                f"backup {one.name} has later writes, but may lack archived ones. For it alone, pass --name {one.name}"
            )
            if lacked:
                problem = f"backup {one.name} has later writes, but {self._two_runs(one, ledger, lacked)}"
            if self._purpose.cluster and not is_allowed:
                older = f"--name {chosen.backup.name}{' --at latest' * bool(chosen.changes)}"
                raise ConfigError(f"nothing was written: {problem}; to give up its writes, pass {older}")
            self._note(problem)
            return

    def _two_runs(self, backup: Manifest, ledger: Ledger, lacked: list[str]) -> str:
        """Return how to get the buckets that a later backup lacks, and all others."""
        states = ledger.buckets_at(0, ledger.last_ms)
        archived = {name for name, one in states.items() if one.options is not None}.difference(backup.dropped_buckets)
        others = {*(self._buckets or archived | (backup.buckets.keys() - states.keys()))}.difference(lacked)
        unsure = sorted(backup.buckets.keys() - others - {*lacked}) if not self._buckets else []
        first, second = [" ".join(f"--bucket {name}" for name in sorted(names)) for names in (lacked, others)]
        return (
            f"lacks bucket {', '.join(lacked)}. To get both, run the command with `{first}`, and again with "
            f"`{second}`. With await_restore, end with `crdtkv backup abandon`"
            + (f". Add {', '.join(unsure)} only if created again since the archived drop" if unsure else "")
        )

    def _warn_of_unreplicated(self, backup: Manifest, ledger: Ledger) -> None:
        """Say what is in neither a backup of some data centers nor an archive that ends before it."""
        if others := sorted(ledger.memberships.keys() - backup.complete_datacenters):
            self._note(
                f"writes made in {', '.join(others)} after {shown_time(ledger.until_ms)} are missing, unless they had "
                f"been replicated to {', '.join(backup.complete_datacenters)} before the backup"
            )

    def _name_other_sides(self, chosen: Manifest, backups: list[Manifest]) -> None:
        """Point to the newest backup of each data center that the chosen one omits."""
        newest = {name: one.name for one in backups for name in one.complete_datacenters}
        for name in sorted(newest.keys() - chosen.complete_datacenters) if self._purpose.rebuilds else ():
            self._note(
                f"backup {chosen.name} does not cover {name}. If {name} was already cut off at the time of backup "
                f"{newest[name]}, restore that one too"
            )

    def _before_forks(self, found: list[Recoverable]) -> list[Recoverable]:
        """End the changes of each backup at the next rollback. Only the cluster itself has the later ones already."""
        branches = [one._replace(ledger=branch_of(one.ledger, one.base.began_ms, self._buckets)) for one in found]
        last, own = max((one.ledger for one in branches), key=lambda one: one.last_ms), self._purpose.cluster
        if last.last_ms < max(one.ledger.last_ms for one in found):
            until = shown_time(last.last_ms)
            if self._purpose.rebuilds and own and not own.matches(last.identity):
                raise ConfigError(
                    f"nothing was written: disks were lost or rolled back after {until}, and the cluster went on from "
                    f"older data. Choose one history: --at {until} --allow-incomplete, or a later backup with --name. "
                    "Take what you need of the other with `backup export`"
                )
            self._note(f"disks were lost or rolled back after {until}, so the changes since this backup end there")
        return branches

    def _check_branch(self, source: Recoverable, at_ms: int) -> None:
        """Refuse to write a merge of the histories before and after a rollback."""
        end_ms = branch_of(source.ledger, source.base.began_ms, self._buckets).last_ms
        if end_ms >= min(at_ms, source.ledger.last_ms):
            return
        problem = (
            f"disks were lost or rolled back after {shown_time(end_ms)}, and the cluster went on from older data, so "
            f"the changes since backup {source.base.name} mix two histories"
        )
        if self._purpose.cluster:
            raise ConfigError(
                f"nothing was written: {problem}. Pass that time or a later backup, or review the mixture with "
                "`backup export`"
            )
        self._note(problem)

    def _name_earlier_branches(self, source: Recoverable, at_ms: int) -> None:
        """Warn of the recent rollbacks before a backup. The archive cannot tell whether restores have repaired them."""
        end_ms, until_ms = at_ms - GONE_AFTER_MS, min(source.base.began_ms, source.ledger.last_ms)
        while (end_ms := branch_of(source.ledger, end_ms, self._buckets).last_ms) < until_ms:
            self._note(
                f"disks were lost or rolled back after {shown_time(end_ms - RESOLUTION_MS)}. This data lacks the "
                "writes that were lost then, unless a restore had brought them back: if none had, restore that time too"
            )

    def _check_end(self, found: list[Recoverable], exact_ms: int) -> None:
        """Refuse to write the data of the last exact time if an archive has later writes."""
        last = max(found, key=lambda one: one.ledger.last_ms)
        if last.obstacle_after(exact_ms) == LOST:
            problem = f"{LOST} after {shown_time(exact_ms)}"
            if self._purpose.cluster or self._purpose.only_checks:
                raise StorageError(f"{problem}: pass that time, or recover the rest with --allow-incomplete")
            self._note(problem)
        if last.ledger.last_ms <= exact_ms + RESOLUTION_MS:
            return
        until = shown_time(last.ledger.last_ms)
        if self._purpose.cluster and any(last.entries_after(exact_ms + RESOLUTION_MS, self._buckets)):
            raise ConfigError(
                f"nothing was written: the archive has writes until {until}, but may lack some after "
                f"{shown_time(exact_ms)} ({last.obstacle_after(exact_ms)}). To take all that it has, pass "
                f"--allow-incomplete; to give up the later writes, pass --at {shown_time(exact_ms)}"
            )
        rest = "but has no later write to these buckets" if self._purpose.cluster else "which --allow-incomplete reads"
        self._note(f"the archive goes on to {until} with gaps, {rest}")


def _may_lack_backlog(backup: Manifest, ledger: Ledger) -> bool:
    """Return whether a data center that a backup omits had a backlog when the archive ended. It may still have it."""
    return any(
        one.has_backlog or one.replicated_ms < one.until_ms - SKEW_MS  # release 0.5.0 records only the times
        for one in ledger.sources.values()
        if one.datacenter not in backup.complete_datacenters
    )


def _described(backup: Manifest) -> str:
    addresses = [address for some in backup.identity.addresses.values() for address in some]
    return f"{backup.name} (from {addresses[0]!r})" if addresses else backup.name
