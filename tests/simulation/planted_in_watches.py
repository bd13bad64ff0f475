"""Planted bugs of watches (`planted_bugs`)."""

from collections.abc import Sequence
from typing import Any

from crdtkv.node.kernel.effects import Effects
from crdtkv.node.read.pages import read_page
from crdtkv.node.read.staleness_reports import StalenessReports
from crdtkv.node.replica.change_log import ChangeLog
from crdtkv.node.replica.replica import Replica
from crdtkv.node.watch import watching
from crdtkv.node.watch.watching import Watching
from crdtkv.ring.partition_set import mask_of
from crdtkv.wire.client_messages import WatchReply
from crdtkv.wire.staleness import Staleness
from crdtkv.wire.watch_cursor import Cursor

from .planting import Bug, replaced
from .traits import needs


@needs("watchers", "short log", "no data loss", "many calls")
def log_forgets_without_a_floor() -> Any:
    """The change log drops its oldest entries without a higher floor."""
    forget = ChangeLog._forget_oldest

    def wrong(self: ChangeLog) -> None:
        floor = self.floor
        forget(self)
        self.floor = floor

    return replaced(ChangeLog, "_forget_oldest", wrong)


@needs("watchers", "restart")
def cursor_of_another_log() -> Any:
    """Who comes back after a restart goes on where he was, as far as there is anything."""
    right = Watching._cursor

    def wrong(self: Watching, poll: Any) -> Cursor:
        cursor, old = right(self, poll), poll.cursor
        return old._replace(log=cursor.log, since=min(old.since, cursor.since)) if old.log else cursor

    return replaced(Watching, "_cursor", wrong)


@needs("watchers")
def merges_not_told() -> Any:
    """Only the node's own writes count as changes."""
    merge = Replica.merge

    def wrong(self: Replica, *arguments: Any, **named: Any) -> bytes | None:
        changes, self.entries.changes = self.entries.changes, ChangeLog(1)
        try:
            return merge(self, *arguments, **named)
        finally:
            self.entries.changes = changes

    return replaced(Replica, "merge", wrong)


@needs("watchers")
def number_taken_after_the_scan() -> Any:
    """A change during the initial state is not sent again."""
    right = Watching._tell_stored

    def wrong(self: Watching, poll: Any, cursor: Cursor, start: int) -> None:
        right(self, poll, cursor._replace(since=self._changes.head), start)

    return replaced(Watching, "_tell_stored", wrong)


@needs("watchers", "slow fsyncs", "power_loss")
def told_before_flush() -> Any:
    """A watcher receives a change before the fsync."""
    when_durable = Effects.send_all_when_durable

    def wrong(self: Effects, peer: Any, messages: Any, weight: int) -> None:
        is_page = any(isinstance(message, WatchReply) for message in messages)
        (Effects.send_all if is_page else when_durable)(self, peer, messages, weight)

    return replaced(Effects, "send_all_when_durable", wrong)


@needs("watchers", "wipe", "three replicas", "slow links")
def watchers_told_by_a_learner() -> Any:
    """A node that does not count answers watchers."""

    def served(self: Watching, placements: Sequence[int]) -> int:
        ring = self._cluster.ring
        return mask_of(at for at in range(ring.partitions) if self._cluster.node in ring.replicas_of(at))

    return replaced(Watching, "_served", served)


@needs("watchers")
def waiting_poll_forgotten() -> Any:
    """A poll that waits is answered with nothing when its time is over, and what changed meanwhile is passed over."""
    return replaced(Watching, "_concerned_behind", lambda self, number: [])


@needs("watchers")
def watch_that_skips_at_the_end_of_a_page() -> Any:
    """After a full page of the initial state a watcher continues after a key that it has not received."""

    def wrong(store: Any, partitions: int, partition: int, prefix: Any, after: bytes, limit: int) -> Any:
        page, end = read_page(store, partitions, partition, prefix, after, limit)
        if end is None:
            return page, end
        following, _ = read_page(store, partitions, partition, prefix, end, 1)
        return page, following[0][0] if following else end

    return replaced(watching, "read_page", wrong)


@needs("watchers")
def changes_skipped_at_the_end_of_a_page() -> Any:
    """After a full page of changes a watcher goes on at the head of the log."""
    right = Watching._answer

    def wrong(self: Watching, poll: Any, rows: Any, cursor: Cursor) -> None:
        if cursor.partition is None and len(rows) >= poll.limit:
            cursor = cursor._replace(since=self._changes.head)
        right(self, poll, rows, cursor)

    return replaced(Watching, "_answer", wrong)


@needs("disk_full")
def refused_writes_not_reported() -> Any:
    """A node that refuses writes passes for current."""
    return replaced(StalenessReports, "_problem", lambda self: "")


@needs("cut")
def isolation_not_noticed() -> Any:
    """A node that reaches no other replica passes for current."""
    return replaced(Staleness, "reason", lambda self, replicas: self.problem)


#: Bug: within how many seeds it must be found.
BUGS_OF_WATCHES: dict[Bug, int] = {
    log_forgets_without_a_floor: 150,
    cursor_of_another_log: 150,
    merges_not_told: 150,
    number_taken_after_the_scan: 150,
    told_before_flush: 150,
    watchers_told_by_a_learner: 300,
    waiting_poll_forgotten: 150,
    watch_that_skips_at_the_end_of_a_page: 150,
    changes_skipped_at_the_end_of_a_page: 150,
    refused_writes_not_reported: 50,
    isolation_not_noticed: 50,
}
CLASSES_OF_WATCHES: dict[Bug, str] = {refused_writes_not_reported: "minority", isolation_not_noticed: "minority"}
