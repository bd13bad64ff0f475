"""`Backlogs`: what each background process of a node has still to do, in one form, and whether it is behind.

A *queue* gets new items all the time, so its length says little: it is behind if its oldest item exceeds an age limit.
A *job* gets all its items at once, and may rightly take days: it is behind if it has stopped advancing. Jobs keep no
times of their own; they are sampled here, so their ages count from the node's start at the earliest.

Nothing here reads the disk, or costs more with a larger backlog.
"""

from typing import Any, Final, TypeVar

from crdtkv.node.assembly import Parts
from crdtkv.node.attempts.operations import Operations
from crdtkv.node.ownership.bucket_follower import Purge

T = TypeVar("T")

_MINUTE_S: Final = 60.0
_HOUR_S: Final = 3600.0
#: How long after its grace period a tombstone is promised to be gone.
COLLECTED_WITHIN_S: Final = 2 * _HOUR_S
SCRUBBED_WITHIN_S: Final = 14 * 24 * _HOUR_S
STALLED_S: Final = _HOUR_S
#: A small outbox drops its rows before they get old, so it also counts as behind for this long after an overflow.
OVERFLOWED_S: Final = 10 * _MINUTE_S
SAMPLE_EVERY_S: Final = 10.0


def backlog(items: int, unit: str, age_s: float, is_behind: bool) -> dict[str, Any]:
    """Return the backlog of one process as a status has it."""
    return {"items": items, "unit": unit, "age_s": round(age_s, 3), "is_behind": is_behind}


def _queue(due: tuple[int, float], unit: str, age_limit_s: float) -> dict[str, Any]:
    items, age_s = due
    return backlog(items, unit, age_s, age_s > age_limit_s)


class _Job:
    """The last sample of a job, and when it began and last advanced."""

    def __init__(self, unit: str) -> None:
        self._unit = unit
        self._items = 0
        self._position: object = None
        self._began_s = self._advanced_s = 0.0

    def sample(self, items: int, position: object, now_s: float) -> None:
        if not self._items:
            self._began_s = self._advanced_s = now_s
        elif items < self._items or position != self._position:
            self._advanced_s = now_s
        self._items, self._position = items, position

    def backlog_at(self, now_s: float) -> dict[str, Any]:
        age_s = now_s - self._began_s if self._items else 0.0
        return backlog(self._items, self._unit, age_s, now_s - self._advanced_s > STALLED_S)


class Backlogs:
    """The backlogs of one core; its host adds those of the files (`server.compacting`)."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._step = parts.kernel.step
        self._purge = _scheduled(parts, Purge)
        self._operations = _scheduled(parts, Operations)
        self._jobs: dict[str, _Job] = {}
        self._sample_at_s = self._overflowed_until_s = self._step.now.monotonic_s
        self._overflows = 0

    def sample_if_due(self) -> None:
        """Sample the jobs, if it is time; called at the end of every step."""
        if self._step.now.monotonic_s >= self._sample_at_s:
            self._sample(self._step.now.monotonic_s)

    def snapshot(self, tombstones: dict[str, Any]) -> dict[str, dict[str, Any]]:
        """Return the backlogs by process; `tombstones` is that field of the status."""
        parts, now_s = self._parts, self._step.now.monotonic_s
        self._sample(now_s)
        lag_s = max([parts.outbox.lag(peer, now_s)[1] for peer in parts.kernel.cluster.peers], default=0.0)
        is_lagging = lag_s > 10 * _MINUTE_S or now_s < self._overflowed_until_s
        hinted_at_s = min([parts.hints.waiting_for(target).since for target in parts.hints.targets], default=now_s)
        proposals = parts.conditional.acceptor.open
        proposed_at_s = proposals[next(iter(proposals))].since_s if proposals else now_s
        unsearched = parts.leftover_search.backlog
        return {
            "tombstones": _queue((tombstones["due"], tombstones["overdue_s"]), "keys", COLLECTED_WITHIN_S),
            **{
                process: _queue((one.due, one.oldest_age_s), "reminders", 2 * _HOUR_S)
                for process, one in parts.upkeep.backlogs().items()
            },
            "leftover_search": backlog(unsearched.due, "percent", unsearched.oldest_age_s, unsearched.due > 50),
            "outbox": backlog(len(parts.outbox), "rows", lag_s, is_lagging),
            "hints": _queue((len(parts.hints), now_s - hinted_at_s), "rows", _HOUR_S),
            "operation_records": _queue(self._operations.outdated, "rows", 10 * _MINUTE_S),
            "proposals": _queue((len(proposals), now_s - proposed_at_s), "keys", 10 * _MINUTE_S),
            "scrub": _queue(parts.anti_entropy.builder.unscrubbed, "partitions", SCRUBBED_WITHIN_S),
            **{process: job.backlog_at(now_s) for process, job in self._jobs.items()},
        }

    def _sample(self, now_s: float) -> None:
        parts = self._parts
        self._sample_at_s = now_s + SAMPLE_EVERY_S
        if self._overflows != parts.outbox.overflows:
            self._overflows, self._overflowed_until_s = parts.outbox.overflows, now_s + OVERFLOWED_S
        local, remote, index = parts.anti_entropy, parts.geo_anti_entropy, parts.replica.entries.index
        # Each of these may wait for those before it, so their progress counts as its own.
        earlier: list[int] = []
        for process, unit, items in (
            ("tree_build", "partitions", local.builder.unbuilt),
            ("shard_copy", "shards", local.shards_to_copy + remote.filling.shards_left),
            ("local_repair", "shards", sum(local.full_comparisons.values())),
            ("remote_repair", "shards", remote.shards_left),
            ("cleanup", "shards", parts.cleanup.shards_left if parts.cleanup.is_due else 0),
        ):
            self._job(process, unit).sample(items, tuple(earlier), now_s)
            earlier.append(items)
        self._job("purge", "buckets").sample(self._purge.buckets_left, self._purge.position, now_s)
        self._job("key_index", "partitions").sample(index.partitions_left, None, now_s)

    def _job(self, process: str, unit: str) -> _Job:
        if process not in self._jobs:
            self._jobs[process] = _Job(unit)
        return self._jobs[process]


def _scheduled(parts: Parts, kind: type[T]) -> T:
    return next(part for part in parts.scheduled if isinstance(part, kind))
