"""`TracedKeys`: the large collections that have changed, and may hold traces to prune (`tombstone_gc.pruning`).

The list is kept in memory. A key that a restart or a full list leaves out is noted again at its next change.
"""

from collections import OrderedDict
from typing import Final

from crdtkv.causality.hybrid_clock import HybridTimestamp

KEYS_MAX: Final = 10_000


class Traced:
    """When a key was noted (monotonic), and when this node has last written to it with a time to live since."""

    __slots__ = ("noted_s", "written_at")

    def __init__(self, noted_s: float) -> None:
        self.noted_s = noted_s
        self.written_at: HybridTimestamp = 0


class TracedKeys:
    """The noted keys of one node, the oldest first."""

    def __init__(self) -> None:
        self._keys: OrderedDict[bytes, Traced] = OrderedDict()

    def note(self, storage_key: bytes, now_s: float) -> None:
        """Note that an entry has changed."""
        if storage_key not in self._keys and len(self._keys) < KEYS_MAX:
            self._keys[storage_key] = Traced(now_s)

    def written(self, storage_key: bytes, now: HybridTimestamp) -> None:
        """Note that the last change was a client's write at this node, which has removed what had expired by `now`."""
        traced = self._keys.get(storage_key)
        if traced is not None:
            traced.written_at = now

    def due(self, until_s: float, limit: int) -> list[bytes]:
        """Return the first keys that were noted by a time."""
        found: list[bytes] = []
        for storage_key, traced in self._keys.items():
            if traced.noted_s > until_s or len(found) == limit:
                break
            found.append(storage_key)
        return found

    def pop(self, storage_key: bytes) -> Traced:
        """Remove a key that is noted."""
        return self._keys.pop(storage_key)
