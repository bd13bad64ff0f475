"""`ExpiredValues`: replaces expired entries by tombstones, so that they do not keep their space for a grace period.

A node that wrote to the key removes the value by an operation that supersedes nothing but what has expired. It
does so for an entry of any size that has a cutoff, whose grace period begins only then (`tombstone_gc.batch`).

Readers only hide a value that their wall clock calls expired; a removal is final. So it needs two proofs:

- The time to live has really passed: this node has run for that long since the write (`replica.running_time`).
- Nobody has renewed the key in time: since it expired, anti-entropy has compared its shard with every other
  replica, in all data centers. A new expiry of a whole key carries no values, so it could not bring them back.

The first proof covers only this node's writes. So it waits until other nodes have voided their increments and
fields.
"""

from typing import Final

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.deltas import CLEAR
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.traces import TRACED, expiring_actors
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.due_rows import Item
from crdtkv.node.replica.expiry_queue import REMOVALS, reminder_in
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.upkeep.batches import Upkeep
from crdtkv.node.tombstone_gc.upkeep.rule import VALUE_S, Rule

#: While other nodes have not voided their part of an entry, it is read again after this share of the wait so far.
AGAIN_SHARE: Final = 0.25
AGAIN_MAX_MS: Final = 3_600_000


class ExpiredValues(Rule):
    """The removals of one node."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep) -> None:
        super().__init__(kernel, replica, upkeep, replica.entries.expiring.queue, VALUE_S)

    def is_ready(self, item: Item) -> bool:
        """See `Rule.is_ready`."""
        reminder = reminder_in(item)
        return self._upkeep.is_final(item.storage_key, reminder.expires_ms, reminder.ends_ms)

    def look(self, storage_key: bytes, entry: Entry, items: list[Item]) -> None:
        """Remove the value if it has certainly expired, and the reminders of other values."""
        expires_ms = wall_ms_of(entry.expires_at or 0) if self._expiring.is_removed(entry) else 0
        has_only_cutoffs = entry.expires_at == 0 and bool(entry.cutoffs)  # its values were voided
        for item in items:
            reminder = reminder_in(item)
            if reminder.expires_ms != expires_ms and not has_only_cutoffs:
                self.queue.remove(item)
            elif not self.is_ready(item):
                continue
            elif self._awaits_voids(entry):
                wait_ms = min(int(AGAIN_SHARE * (self.until_ms() - item.at_ms)), AGAIN_MAX_MS)
                ends_ms = max(reminder.ends_ms, self._expiring.running.now_ms + wait_ms)
                self._expiring.add(reminder._replace(ends_ms=ends_ms))
            else:
                self.queue.remove(item)
                self._step.stats.count("expired_values_dropped")
                self._upkeep.make(storage_key, CLEAR if has_only_cutoffs else REMOVALS.get(entry.type_tag, CLEAR))
                expires_ms, has_only_cutoffs = 0, False

    def _awaits_voids(self, entry: Entry) -> bool:
        """Return whether another node has an increment or field whose time may not have passed."""
        writer = self._replica.entries.members.writer
        return entry.type_tag in TRACED and not all(actor.startswith(writer) for actor in expiring_actors(entry))
