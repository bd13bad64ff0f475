"""`ExpiredValues`: replaces expired entries by tombstones, so that they do not keep their space for a grace period.

A node that wrote to the key removes the value by an operation that supersedes nothing but what has
expired.

Readers only hide a value that their wall clock calls expired; a removal is final. So it needs two proofs:

- The time to live has really passed: this node has run for that long since the write (`replica.expiry_queue`).
- Nobody has renewed the key in time: since it expired, anti-entropy has compared its shard with every other
  replica, in all data centers. A new expiry of a whole key carries no values, so it could not bring them back.

The first proof covers only this node's writes. So it waits until other nodes have voided their increments and
fields.
"""

from functools import partial
from typing import Final

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.traces import TRACED, expiring_actors
from crdtkv.ids import type_in
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.expiry_queue import REMOVALS, Reminder
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.upkeep.batches import BATCH, BATCH_BYTES, Backlog, Rule, Upkeep
from crdtkv.ring.token import identity_in

#: The longest wait for a comparison; each is as long as it has taken so far.
AGAIN_MAX_MS: Final = 3_600_000


class ExpiredValues(Rule):
    """The removals of one node."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep) -> None:
        super().__init__(kernel, replica, upkeep)
        self._queue = replica.entries.expiring
        self._is_behind = False
        self._queue.is_kept = upkeep.is_supported

    def is_behind(self) -> bool:
        """See `Rule.is_behind`."""
        return self._is_behind

    def begin_batch(self) -> None:
        """Begin with the reminders that are due."""
        now, self._is_behind = self._step.now, False
        self._queue.is_kept = self._upkeep.is_supported
        if self._queue.first_ms and not self._queue.is_empty:
            self._queue.running.save(self._queue.margin_ms)
        until_ms = now.wall_ms - self._queue.margin_ms
        if self._queue.first_ms > until_ms:
            self.backlog = Backlog(0, 0.0)
        if self._queue.first_ms > until_ms or not self._upkeep.may_write:
            return
        due = self._queue.due(until_ms, BATCH)
        self.backlog = Backlog(len(due), max([0, *[until_ms - one.expires_ms for one in due]]) / 1000)
        self._is_behind = len(due) == BATCH
        self._upkeep.begin([one.storage_key for one in due], partial(self._remove, due))

    def _remove(self, due: list[Reminder]) -> None:
        """Remove the values that have certainly expired."""
        now, running_ms, margin_ms = self._step.now, self._queue.running.now_ms, self._queue.margin_ms
        size_bytes = 0
        for reminder in due:
            if size_bytes >= BATCH_BYTES:
                self.paused_s, self._is_behind = now.monotonic_s, True
                break
            size_bytes += self._replica.entries.held(reminder.storage_key).size
            self._queue.remove(reminder)
            if not self._is_stored(reminder):
                continue
            wait_ms = max(reminder.ends_ms - running_ms, reminder.expires_ms + margin_ms - now.wall_ms)
            # Half of the margin is for the clocks of other nodes, half for the comparisons.
            ago_ms = min(running_ms - reminder.ends_ms, now.wall_ms - reminder.expires_ms - margin_ms // 2)
            since_s = now.monotonic_s - ago_ms / 1000
            if wait_ms <= 0 and not self._is_settled(reminder.storage_key, since_s):
                wait_ms = min(max(ago_ms, margin_ms // 2), AGAIN_MAX_MS)
            if self._upkeep.is_in_use(reminder.storage_key):
                wait_ms = max(wait_ms, margin_ms)
            if wait_ms > 0:
                self._queue.add(reminder._replace(due_ms=now.wall_ms + wait_ms - margin_ms))
                continue
            self._step.stats.count("expired_values_dropped")
            self._upkeep.make(reminder.storage_key, REMOVALS[type_in(identity_in(reminder.storage_key))])

    def _is_settled(self, storage_key: bytes, since_s: float) -> bool:
        """Return whether no other node can have a renewal, or an increment or field whose time has not passed."""
        entry = self._replica.entries.get(storage_key)
        if entry is None or not self._upkeep.has_renewals_until(storage_key, since_s):
            return False
        if entry.type_tag not in TRACED:
            return True
        return expiring_actors(entry) <= {self._replica.write_actor.name_for(storage_key, entry.context)}

    def _is_stored(self, reminder: Reminder) -> bool:
        """Return whether the entry of a reminder still expires then and is worth removing, and this node serves it."""
        entry = self._replica.entries.get(reminder.storage_key) if self._upkeep.serves(reminder.storage_key) else None
        if entry is None or wall_ms_of(entry.expires_at or 0) != reminder.expires_ms:
            return False
        return entry.size >= self._queue.entry_bytes_min
