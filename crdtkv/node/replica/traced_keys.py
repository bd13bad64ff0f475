"""`TracedKeys`: the large collections that have changed, and may hold traces to prune (`tombstone_gc.upkeep`).

The list is kept in memory. A key that a restart or a full list leaves out is noted again at its next change.
"""

from collections import OrderedDict
from typing import Final

KEYS_MAX: Final = 10_000


class TracedKeys:
    """The noted keys of one node with their monotonic times, the oldest first."""

    def __init__(self) -> None:
        self._keys: OrderedDict[bytes, float] = OrderedDict()

    def note(self, storage_key: bytes, now_s: float) -> None:
        """Note that an entry has changed."""
        if storage_key not in self._keys and len(self._keys) < KEYS_MAX:
            self._keys[storage_key] = now_s

    def due(self, until_s: float, limit: int) -> list[bytes]:
        """Return the first keys that were noted by a time."""
        found: list[bytes] = []
        for storage_key, noted_s in self._keys.items():
            if noted_s > until_s or len(found) == limit:
                break
            found.append(storage_key)
        return found

    def remove(self, storage_key: bytes) -> None:
        """Remove a key that is noted."""
        del self._keys[storage_key]
