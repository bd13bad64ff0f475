"""`ExpiryQueue`: the larger entries that expire after a write of this node, in the order of their expiry.

A row is only a reminder. It is not removed when its key is overwritten, and its reader checks the entry.
"""

from typing import Final, NamedTuple

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.deltas import CLEAR
from crdtkv.crdt.entry import Entry
from crdtkv.node.kernel.step import Step
from crdtkv.storage import rows
from crdtkv.storage.store import Store


class RunningTime:
    """For how long the processes of one disk have run, by their monotonic clocks.

    It never advances faster than real time, whatever the wall clock does. So it proves that a time to live has passed.
    A restart loses what was not saved, which only delays such a proof.
    """

    def __init__(self, store: Store, step: Step) -> None:
        self._store = store
        self._step = step
        self._saved_ms = int.from_bytes(store.get(rows.RUNNING_TIME) or b"", "big")
        self._offset_ms = self._saved_ms - int(1000 * step.now.monotonic_s)

    @property
    def now_ms(self) -> int:
        """The running time in milliseconds."""
        return self._offset_ms + int(1000 * self._step.now.monotonic_s)

    def save(self, every_ms: int) -> None:
        """Write the time in the store's current batch, unless that was done lately."""
        if self.now_ms - self._saved_ms >= every_ms:
            self._saved_ms = self.now_ms
            self._store.put(rows.RUNNING_TIME, self._saved_ms.to_bytes(8, "big"))


#: The tombstone of a smaller entry, with its note and index rows, would not be much smaller.
ENTRY_BYTES_MIN: Final = 256
#: By type: the operation that removes an expired value, and wins against no concurrent write. Other types stay small.
REMOVALS: Final = dict.fromkeys(("register", "set", "rwset", "gset", "board", "hll"), "delete") | {
    "lww": "expire",
    "map": CLEAR,
}
#: How long an entry stays after its expiry.
MARGIN_MS: Final = 10_000
_NEVER_MS: Final = 1 << 60


class Reminder(NamedTuple):
    """A value of a key was written to expire at `expires_ms`, or running time `ends_ms`; look at it at `due_ms`."""

    due_ms: int
    storage_key: bytes
    expires_ms: int
    ends_ms: int


class ExpiryQueue:
    """The reminders of one store. None is due before `first_ms`; none is written unless the queue `is_kept`."""

    def __init__(self, store: Store, step: Step) -> None:
        self._store = store
        self._step = step
        self.running = RunningTime(store, step)
        self.entry_bytes_min = ENTRY_BYTES_MIN
        self.margin_ms = MARGIN_MS
        self.is_kept = False
        self.first_ms = 0

    @property
    def is_empty(self) -> bool:
        """Whether it is known that there is no reminder."""
        return self.first_ms == _NEVER_MS

    def written(self, storage_key: bytes, entry: Entry, dot: Dot, ttl_ms: int) -> None:
        """Note the result of the write `dot` with a time to live, in the store's current batch."""
        if not self.is_kept or entry.type_tag not in REMOVALS:
            return
        # A collection may still grow after a write that only sets the expiry of the whole key.
        if entry.size >= self.entry_bytes_min or (entry.state.has_partial_deltas and dot not in entry.expiries):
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
        self._store.put(rows.expiry_row(reminder.due_ms, reminder.storage_key), value)
        self.first_ms = min(self.first_ms, reminder.due_ms)
        self.running.save(self.margin_ms)

    def remove(self, reminder: Reminder) -> None:
        """Delete a reminder, in the store's current batch."""
        self._store.delete(rows.expiry_row(reminder.due_ms, reminder.storage_key))

    def due(self, until_ms: int, limit: int) -> list[Reminder]:
        """Return the first reminders that are due by a time."""
        # From `first_ms` on, so that the scan does not pass the deleted rows again.
        found = self._store.scan(rows.expiry_row(self.first_ms, b""), rows.window_row(0, b""), limit)
        reminders = [_parsed(row, value) for row, value in found]
        self.first_ms = reminders[0].due_ms if reminders else _NEVER_MS
        return [reminder for reminder in reminders if reminder.due_ms <= until_ms]


def _parsed(row: bytes, value: bytes) -> Reminder:
    due_ms, storage_key = rows.expiry_in(row)
    return Reminder(due_ms, storage_key, int.from_bytes(value[:8], "big"), int.from_bytes(value[8:], "big"))
