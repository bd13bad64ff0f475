"""`Eras`: orders what happens on one disk relative to the roll calls of tombstone collection, without a clock.

Each roll call closes the current era. The note of a tombstone has the era in which it was stored, so "this node has
held the tombstone since that roll call" is a comparison of two numbers, also after a restart.

A *departure* is the deletion of a copy that was not a home replica's: a hint with an entry, or the entry of a former
replica. Messages may still carry it, so its key must wait for a later barrier. Departures are remembered by slices of
the ring. Only the last one is stored, and after a restart it stands for all keys.
"""

from struct import Struct
from typing import Final

from crdtkv.ring.token import TOP_BITS, top_of
from crdtkv.storage import rows
from crdtkv.storage.store import Store

_SLICE_BITS: Final = 14
#: The current era, and that of the last departure.
_ROW: Final = Struct(">QQ")


class Eras:
    """The eras of one disk. Everything before the first roll call belongs to era 0."""

    def __init__(self, store: Store) -> None:
        self._store = store
        current, last_departure = _ROW.unpack(store.get(rows.ERAS) or bytes(_ROW.size))
        self.current: int = current
        self.last_departure: int = last_departure
        self._departed_before_start: int = last_departure
        self._departed: dict[int, int] = {}

    def close(self) -> int:
        """Begin the next era, in the store's current batch; return the one that has ended."""
        self.current += 1
        self._save()
        return self.current - 1

    def departed(self, storage_key: bytes) -> None:
        """Record a departure, in the store's current batch."""
        self._departed[_slice_of(storage_key)] = self.current
        if self.last_departure != self.current:
            self.last_departure = self.current
            self._save()

    def has_departed(self, storage_key: bytes, era: int) -> bool:
        """Return whether a copy of a key may have departed after an era."""
        if not self._departed:
            return self._departed_before_start > era
        return self._departed.get(_slice_of(storage_key), self._departed_before_start) > era

    def _save(self) -> None:
        self._store.put(rows.ERAS, _ROW.pack(self.current, self.last_departure))


def _slice_of(storage_key: bytes) -> int:
    return top_of(storage_key) >> (TOP_BITS - _SLICE_BITS)
