"""`Rule`: works through one queue (`replica.due_rows`), a batch in each turn.

A row that has become due gets one look at its entry, which drops it if the key has changed. If it must wait, reviews
check its proof without the entry. They become rarer while many rows wait, or while the oldest does not move.
"""

from abc import ABC, abstractmethod
from typing import Final

from crdtkv.crdt.entry import Entry
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.pace import Job
from crdtkv.node.replica.due_rows import DueRows, Item
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.upkeep.batches import BATCH, BATCH_BYTES, Upkeep

#: The time between the turns of a rule that has no work left.
PAUSE_S: Final = 1.0
#: Beside clients, a backlog is spread over this time (`kernel.pace`).
SPREAD_S: Final = 120.0
#: The cost of an operation on a value, and on a collection. Reviewing a row costs `1 / REVIEWED` of an operation.
VALUE_S: Final = 150e-6
COLLECTION_S: Final = 400e-6
REVIEWED: Final = 16
#: The rest between two reviews: for each waiting row, as a share of the wait of the oldest, and at most.
REST_A_ROW_S: Final = 0.0005
REST_SHARE: Final = 0.125
REST_MAX_S: Final = 60.0


class Rule(ABC):
    """One reason for operations: it knows the keys that are due, the proof that each needs, and the operation."""

    def __init__(
        self, kernel: Kernel, replica: Replica, upkeep: Upkeep, queue: DueRows, key_s: float = COLLECTION_S
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._expiring = replica.entries.expiring
        self._upkeep = upkeep
        self.queue = queue
        self.job = Job(kernel.step.pace, key_s)
        #: Whether it has work left.
        self.is_behind = False
        #: By key: the rows that were taken, and await a look.
        self._taken: dict[bytes, list[Item]] = {}
        self._oldest_ms = 0
        self._moved_s = self._reviewed_s = kernel.step.now.monotonic_s

    @property
    def oldest_age_s(self) -> float:
        """For how long the oldest row has been due."""
        return max(0, self.until_ms() - self.queue.oldest_ms) / 1000 if self.queue.due else 0.0

    def until_ms(self) -> int:
        """Return the time up to which rows are due."""
        return self._step.now.wall_ms - self._expiring.margin_ms

    @abstractmethod
    def is_ready(self, item: Item) -> bool:
        """Return whether a row has its proof, as far as that can be told without the entry."""

    @abstractmethod
    def look(self, storage_key: bytes, entry: Entry, items: list[Item]) -> None:
        """Make the operation that some rows of a key allow, if any, and remove those that are done."""

    def chosen(self, waiting: list[Item], new: list[Item]) -> list[Item]:
        """Return the rows that get a look."""
        return [item for item in waiting if not self._upkeep.serves(item.storage_key) or self.is_ready(item)] + new

    def take_turn(self) -> None:
        """Count what is due, and begin a batch."""
        queue = self.queue
        queue.survey(self.until_ms())
        if not queue.is_empty:
            self._expiring.running.save(self._expiring.margin_ms)
        self.is_behind = not queue.is_counted
        taken = 0
        if self._upkeep.may_write:
            taken = len(self._taken) or self._take()
            self.is_behind = self.is_behind or queue.ahead > 0 or queue.is_in_review
        self.job.charge((taken + BATCH * (not queue.is_counted)) // REVIEWED)
        if taken and self._taken:
            self._upkeep.begin([*self._taken][: self.job.rows(BATCH)], self._look_at_taken)
            self.is_behind = self.is_behind or bool(self._taken)
        if not self.is_behind:
            self.job.rest(PAUSE_S)
            self.job.end_backlog()

    def _take(self) -> int:
        """Choose the next rows for a look; return how many were considered."""
        queue, now_s = self.queue, self._step.now.monotonic_s
        if not queue.waiting or queue.oldest_ms != self._oldest_ms:
            self._oldest_ms, self._moved_s = queue.oldest_ms, now_s
        rest_s = min(max(REST_A_ROW_S * queue.waiting, REST_SHARE * (now_s - self._moved_s)), REST_MAX_S)
        waiting: list[Item] = []
        if queue.is_in_review or (queue.waiting and now_s >= self._reviewed_s + rest_s):
            self._reviewed_s = now_s
            waiting = queue.take_waiting(BATCH)
        new = queue.take_new(BATCH)
        for item in self.chosen(waiting, new):
            self._taken.setdefault(item.storage_key, []).append(item)
        return len(waiting) + len(new)

    def _look_at_taken(self) -> None:
        looks = size_bytes = 0
        for storage_key in [*self._taken][: self.job.rows(BATCH)]:
            if size_bytes >= self.job.size(BATCH_BYTES):
                break
            looks += 1
            items = [item for item in self._taken.pop(storage_key) if self.queue.is_current(item)]
            entry = self._replica.entries.get(storage_key) if self._upkeep.serves(storage_key) else None
            if entry is None:
                for item in items:
                    self.queue.remove(item)
            elif items and not self._upkeep.is_in_use(storage_key):
                size_bytes += entry.size
                self.look(storage_key, entry, items)
        made = self._upkeep.operations
        self.job.charge(max(made, -(-looks // 2)), size_bytes)
        self.job.spread(made, self.queue.due, SPREAD_S)
