"""`ExpirySchedule`: when the keys that watches know will change next, because something of them expires.

No write marks the end of a value's time to live. So a node remembers, for every key that it sends to a watch or that is
written while there are watches, when its next part expires; at that time the key counts as changed.

It remembers `KEYS_MAX` keys, those that expire next. `forgotten_from_ms` is the earliest time of the others: then all
watches read their keys again, and the next ones are remembered.
"""

from heapq import heappop, heappush

from crdtkv.causality.hybrid_clock import from_wall_ms, wall_ms_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.visibility import next_change

KEYS_MAX = 100_000
#: So many pairs that were replaced may stay in the heap, beside as many as there are keys.
_REPLACED_MAX = 1000


class ExpirySchedule:
    """The schedule of one node, in milliseconds of its wall clock."""

    def __init__(self, keys_max: int = KEYS_MAX) -> None:
        self._keys_max = keys_max
        #: Pairs that are not in `_next` were replaced.
        self._heap: list[tuple[int, bytes]] = []
        self._next: dict[bytes, int] = {}
        self.forgotten_from_ms: int | None = None

    def __len__(self) -> int:
        return len(self._next)

    @property
    def next_ms(self) -> int | None:
        """When the next key expires, in whole or in part; None if none is known to."""
        while self._heap and self._next.get(self._heap[0][1]) != self._heap[0][0]:
            heappop(self._heap)
        known = self._heap[0][0] if self._heap else None
        if known is None or self.forgotten_from_ms is None:
            return known or self.forgotten_from_ms
        return min(known, self.forgotten_from_ms)

    def note(self, storage_key: bytes, entry: Entry, now_ms: int) -> None:
        """Remember when the next part of an entry expires, if any does after `now_ms`."""
        expires_at = next_change(entry, from_wall_ms(now_ms + 1) - 1)
        if expires_at is None:
            self.forget(storage_key)
        elif self._next.get(storage_key) != (at_ms := wall_ms_of(expires_at)):
            self._next[storage_key] = at_ms
            heappush(self._heap, (at_ms, storage_key))
            if len(self._next) > self._keys_max:
                self._forget_last()
            elif len(self._heap) > 2 * len(self._next) + _REPLACED_MAX:
                self._heap = sorted((at_ms, storage_key) for storage_key, at_ms in self._next.items())

    def forget(self, storage_key: bytes) -> None:
        """Forget a key of which nothing expires any more."""
        self._next.pop(storage_key, None)

    def take_due(self, now_ms: int) -> list[bytes]:
        """Return, and forget, the keys of which something has expired."""
        due: list[bytes] = []
        while self._heap and self._heap[0][0] <= now_ms:
            at_ms, storage_key = heappop(self._heap)
            if self._next.get(storage_key) == at_ms:
                del self._next[storage_key]
                due.append(storage_key)
        return due

    def _forget_last(self) -> None:
        """Keep the half that expires next."""
        ordered = sorted((at_ms, storage_key) for storage_key, at_ms in self._next.items())
        kept, dropped = ordered[: self._keys_max // 2], ordered[self._keys_max // 2 :]
        self._heap = kept  # a sorted list is a heap
        self._next = {storage_key: at_ms for at_ms, storage_key in kept}
        self.forgotten_from_ms = min(dropped[0][0], self.forgotten_from_ms or dropped[0][0])
