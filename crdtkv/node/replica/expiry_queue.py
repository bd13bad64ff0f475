"""`ExpiryQueue`: the entries that a node has written and removes when they expire, in the order of their expiry.

A row is only a reminder. It is not removed when its key is overwritten, and its reader checks the entry.
"""

from typing import Final, NamedTuple

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.deltas import CLEAR
from crdtkv.crdt.entry import Entry
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.due_rows import DueRows, Item
from crdtkv.node.replica.running_time import RunningTime
from crdtkv.storage import rows
from crdtkv.storage.store import Store

#: The tombstone of a smaller entry, with its note and index rows, would not be much smaller.
ENTRY_BYTES_MIN: Final = 256
#: By type: the operation that removes an expired value, and wins against no concurrent write. Other types stay small,
#: and take `CLEAR` if they have a cutoff.
REMOVALS: Final = dict.fromkeys(("register", "set", "rwset", "gset", "board", "hll"), "delete") | {
    "lww": "expire",
    "map": CLEAR,
}
#: How long an entry stays after its expiry.
MARGIN_MS: Final = 10_000


class Reminder(NamedTuple):
    """A value of a key was written to expire at `expires_ms`, or running time `ends_ms`; look at it at `due_ms`."""

    due_ms: int
    storage_key: bytes
    expires_ms: int
    ends_ms: int


class ExpiryQueue:
    """The reminders of one store."""

    def __init__(self, kernel: Kernel, store: Store) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self.queue = DueRows(store, rows.REMINDERS)
        self.running = RunningTime(kernel, store)
        self.entry_bytes_min = ENTRY_BYTES_MIN
        self.margin_ms = MARGIN_MS

    @property
    def is_kept(self) -> bool:
        """Whether the cluster version has the rows."""
        return self._cluster.features.upkeep

    def is_removed(self, entry: Entry) -> bool:
        """Return whether an entry is removed when it has expired: it is large, or cannot be collected as it is."""
        return bool(entry.cutoffs) or (entry.type_tag in REMOVALS and entry.size >= self.entry_bytes_min)

    def written(self, storage_key: bytes, entry: Entry, dot: Dot, ttl_ms: int) -> None:
        """Note the result of the write `dot` with a time to live, in the store's current batch."""
        if not self.is_kept or not (entry.cutoffs or entry.type_tag in REMOVALS):
            return
        # A collection may still grow after a write that only sets the expiry of the whole key.
        if self.is_removed(entry) or (entry.state.has_partial_deltas and dot not in entry.expiries):
            expires_ms = wall_ms_of(entry.expires_at or 0)
            if expires_ms:
                ends_ms = self.running.now_ms + max(ttl_ms, expires_ms - self._step.now.wall_ms)
                self.add(Reminder(expires_ms, storage_key, expires_ms, ends_ms))

    def outlived(self, storage_key: bytes, entry: Entry) -> None:
        """Note what is left of an expired entry whose last value was voided, and with it the time of its reminder."""
        expires_ms = wall_ms_of(entry.expires_at or 0)
        if expires_ms:
            self.add(Reminder(self._step.now.wall_ms, storage_key, expires_ms, self.running.now_ms))

    def add(self, reminder: Reminder) -> None:
        """Write a reminder, in the store's current batch."""
        value = reminder.expires_ms.to_bytes(8, "big") + reminder.ends_ms.to_bytes(8, "big")
        self.queue.put(Item(reminder.due_ms, reminder.storage_key, value))
        self.running.save(self.margin_ms)


def reminder_in(item: Item) -> Reminder:
    """Parse a row."""
    due_ms, storage_key, value = item
    return Reminder(due_ms, storage_key, int.from_bytes(value[:8], "big"), int.from_bytes(value[8:], "big"))
