"""`ReadAhead`: rows that the host reads in the background, kept until the messages that need them are handled.

Invariant: a kept value is what the store holds now. The host reads a row only after the step that wanted it has
committed, so it sees all earlier writes; any later write marks the slot as stale, before or after the value arrives.
"""

from collections.abc import Sequence
from typing import Final

#: Values beyond this total are not kept. Reading them has still put them into the page cache.
KEPT_BYTES: Final = 64 * 1024 * 1024


class Slot:
    """One row that is being read, or has been. `users` counts the messages that wait for it."""

    __slots__ = ("is_read", "is_stale", "row", "users", "value")

    def __init__(self, row: bytes) -> None:
        self.row = row
        self.users = 0
        self.is_read = False
        self.is_stale = False
        self.value: bytes | None = None


class ReadAhead:
    """The slots of one store, by row."""

    def __init__(self, kept_bytes_max: int = KEPT_BYTES) -> None:
        self._kept_bytes_max = kept_bytes_max
        self.slots: dict[bytes, Slot] = {}
        #: A moving average of the size of the values that were read.
        self.value_bytes = 1024
        self._kept_bytes = 0

    def want(self, row: bytes, to_read: list[bytes]) -> Slot:
        """Return the slot of a row, which the caller must `release`; add the row to `to_read` if the slot is new."""
        slot = self.slots.get(row)
        if slot is None:
            slot = self.slots[row] = Slot(row)
            to_read.append(row)
        slot.users += 1
        return slot

    def release(self, slot: Slot) -> None:
        """Give up a slot. It stays until its read has ended, so that no read can fill a newer slot of the row."""
        slot.users -= 1
        if slot.is_read and not slot.users:
            self._kept_bytes -= len(slot.value or b"")
            del self.slots[slot.row]

    def arrived(self, rows: Sequence[bytes], values: Sequence[bytes | None]) -> None:
        """Take the results of reads."""
        for row, value in zip(rows, values, strict=True):
            slot, size = self.slots[row], len(value or b"")
            slot.is_read = True
            if size:
                self.value_bytes = (7 * self.value_bytes + size) // 8
            if not slot.users:
                del self.slots[row]
            elif self._kept_bytes + size > self._kept_bytes_max:
                slot.is_stale = True
            else:
                slot.value = value
                self._kept_bytes += size

    def current(self, row: bytes) -> Slot | None:
        """Return the slot of a row if its value is what the store holds."""
        slot = self.slots.get(row)
        return slot if slot is not None and slot.is_read and not slot.is_stale else None

    def written(self, row: bytes) -> None:
        """Note that a row is written or deleted."""
        slot = self.slots.get(row)
        if slot is not None:
            slot.is_stale = True

    def distrust(self) -> None:
        """Note that any row may have changed."""
        for slot in self.slots.values():
            slot.is_stale = True
