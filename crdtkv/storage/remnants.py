"""`Remnants`: since when the files of a store may hold values that it has deleted or replaced.

The time is written in the commit that makes the first such change, so no restart can extend the deadline for erasing
them (`server.compacting`).
"""

from crdtkv.storage import rows
from crdtkv.storage.store import Store


class Remnants:
    """The remnants of one store. `since_ms` is a wall time, 0 if there are none; whoever leaves some sets `are_new`."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.since_ms = int.from_bytes(store.get(rows.REMNANTS_SINCE) or b"", "big")
        self.are_new = False

    def save(self, wall_ms: int) -> None:
        """Date new remnants, in the store's current batch. A date in the future, from a wrong clock, is corrected."""
        if wall_ms < self.since_ms or (self.are_new and not self.since_ms):
            self.since_ms = wall_ms
            self._store.put(rows.REMNANTS_SINCE, wall_ms.to_bytes(8, "big"))

    def clear(self) -> None:
        """Forget the remnants so far, in the store's current batch, because an erasure has taken them over."""
        self.since_ms, self.are_new = 0, False
        self._store.delete(rows.REMNANTS_SINCE)
