"""`Remnants`: since when the files of a store may hold values that it has deleted or replaced, and about how much.

Both are written in the commits that make the changes. So no restart can extend the deadline for erasing the values, or
forget more than `SAVE_EVERY_BYTES` of their size (`server.compacting`).
"""

from crdtkv.storage import rows
from crdtkv.storage.store import Store

#: The size is saved when it has changed by this much.
SAVE_EVERY_BYTES = 1024 * 1024


class Remnants:
    """The remnants of one store. `since_ms` is a wall time, 0 if there are none; whoever leaves some sets `are_new`."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.since_ms = int.from_bytes(store.get(rows.REMNANTS_SINCE) or b"", "big")
        self.are_new = False
        #: About how much space deletions have left unused.
        self.size_bytes = self._saved_bytes = int.from_bytes(store.get(rows.DROPPED_BYTES) or b"", "big")
        #: The part of that which is known to be large values of keys that are still stored.
        self.large_bytes = 0

    def save(self, wall_ms: int) -> None:
        """Note new remnants, in the store's current batch. A date in the future, from a wrong clock, is corrected."""
        if wall_ms < self.since_ms or (self.are_new and not self.since_ms):
            self.since_ms = wall_ms
            self._store.put(rows.REMNANTS_SINCE, wall_ms.to_bytes(8, "big"))
        if abs(self.size_bytes - self._saved_bytes) >= SAVE_EVERY_BYTES:
            self._saved_bytes = self.size_bytes
            self._store.put(rows.DROPPED_BYTES, self.size_bytes.to_bytes(8, "big"))

    def size_with(self, large_bytes_max: int) -> int:
        """Return the size if no more than so much of the large values is left."""
        return self.size_bytes - max(0, self.large_bytes - large_bytes_max)

    def limit(self, large_bytes_max: int) -> None:
        """Forget the large values beyond so much, which flushes and ordinary compactions must have removed."""
        self.size_bytes, self.large_bytes = self.size_with(large_bytes_max), min(self.large_bytes, large_bytes_max)

    def clear(self) -> None:
        """Forget the remnants so far, in the store's current batch, because an erasure has taken them over."""
        self.since_ms, self.are_new = 0, False
        self.size_bytes = self.large_bytes = self._saved_bytes = 0
        self._store.delete(rows.REMNANTS_SINCE)
        self._store.delete(rows.DROPPED_BYTES)
