"""`RecentDeltas`: the recent changes of large entries, to be sent in place of whole entries.

For every change of a large entry this class keeps the delta, and the context that the entry had before: its basis. The
bases of a key's changes are ordered, so a replica that has seen a basis lacks exactly the join of the changes from that
basis on. Merging the join equals merging the changes one after the other, because joining is associative. A replica
that has not seen the oldest basis needs the whole entry.

Invariant: everything in a kept delta was new to the entry then. Dots that it had seen before may have been removed
since, and must not reach other replicas as a change (`Replica.merge` ensures that).

The changes are kept in memory only, bounded by keys, changes and bytes; without them entries are sent whole.

Source: Almeida, Shoker, Baquero, "Delta State Replicated Data Types" (2018), section 6 (delta-intervals).
"""

from collections import OrderedDict, deque
from math import inf
from typing import NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.entry import Entry

#: The keys of four big collections.
KEYS_MAX = 1024
CHANGES_MAX = 64
#: A larger change, and all before it, are not kept: the entry is sent whole.
CHANGE_BYTES_MAX = 16 * 1024
BYTES_MAX = 128 * 1024
#: The memory of a change beyond its bytes.
OVERHEAD_BYTES = 1_000


class Change(NamedTuple):
    """A delta that was merged into an entry whose context was `basis`."""

    basis: CausalContext
    delta: Entry

    def makes_up(self, context: CausalContext) -> bool:
        """Return whether a replica that has seen the basis and merges the delta has then seen all of a context."""
        return self.basis.merge(self.delta.context).descends(context)


class RecentDeltas:
    """The last changes of large entries by storage key."""

    def __init__(self, total_bytes_max: int = 1 << 62) -> None:
        self._total_bytes_max = total_bytes_max
        self._total_bytes = 0
        #: Each basis with its delta and its time. A parsed delta would take over ten times the memory.
        self._changes: OrderedDict[bytes, deque[tuple[CausalContext, bytes, float]]] = OrderedDict()
        self._bytes: dict[bytes, int] = {}
        #: The time of the last change that is not kept: of some keys, and at the latest of all others.
        self._missed_s: dict[bytes, float] = {}
        self._others_missed_s = -inf

    def note(self, storage_key: bytes, basis: CausalContext, delta: Entry, now_s: float = 0.0) -> None:
        """Add a change; if a change of a key cannot be kept, the key is dropped."""
        if delta.size > CHANGE_BYTES_MAX or not delta.state.has_partial_deltas:
            self.forget(storage_key)
            return
        self._total_bytes -= self._memory_of(storage_key)
        changes = self._changes.pop(storage_key, None) or deque()
        self._changes[storage_key] = changes  # the key that was changed last stays longest
        changes.append((basis, delta.to_bytes(), now_s))
        self._bytes[storage_key] = self._bytes.get(storage_key, 0) + delta.size
        while len(changes) > CHANGES_MAX or self._bytes[storage_key] > BYTES_MAX:
            _, dropped, at_s = changes.popleft()
            self._bytes[storage_key] -= len(dropped)
            self.miss(storage_key, at_s)
        self._total_bytes += self._memory_of(storage_key)
        while len(self._changes) > KEYS_MAX or self._total_bytes > self._total_bytes_max:
            oldest = next(iter(self._changes))
            self.miss(oldest, self._changes[oldest][-1][2])
            self.forget(oldest)

    def miss(self, storage_key: bytes, at_s: float) -> None:
        """Note the time of a change that is not kept."""
        self._missed_s[storage_key] = max(at_s, self._missed_s.pop(storage_key, self._others_missed_s))
        if len(self._missed_s) > KEYS_MAX:
            self._others_missed_s = max(self._others_missed_s, self._missed_s.pop(next(iter(self._missed_s))))

    def has_all_since(self, storage_key: bytes, since_s: float) -> bool:
        """Return whether no change of a key was missed since a time."""
        return self._missed_s.get(storage_key, self._others_missed_s) < since_s

    def _memory_of(self, storage_key: bytes) -> int:
        changes = self._changes.get(storage_key)
        return self._bytes[storage_key] + OVERHEAD_BYTES * len(changes) if changes else 0

    def forget(self, storage_key: bytes) -> None:
        """Drop the changes of a key, because it was changed in another way."""
        self._total_bytes -= self._memory_of(storage_key)
        self._changes.pop(storage_key, None)
        self._bytes.pop(storage_key, None)

    def clear(self) -> None:
        """Drop all changes."""
        self._changes = OrderedDict()
        self._bytes = {}
        self._missed_s, self._others_missed_s = {}, -inf
        self._total_bytes = 0

    def behind(self, storage_key: bytes, seen: CausalContext) -> Entry | None:
        """Return the join of the changes that a replica lacks that has seen `seen`; None if that is not known."""
        count = self._count_lacking(storage_key, seen)
        change = self.all_of(storage_key, count) if count else None
        return None if change is None else change.delta

    def since(self, storage_key: bytes, seen: CausalContext) -> Change | None:
        """Return the kept changes that a replica lacks that has seen `seen`; it may lack earlier ones too."""
        return self.all_of(storage_key, self._count_lacking(storage_key, seen) or CHANGES_MAX)

    def _count_lacking(self, storage_key: bytes, seen: CausalContext) -> int:
        """Return how many changes follow the latest basis that a replica has seen, 0 if it has seen none."""
        for count, (basis, _, _) in enumerate(reversed(self._changes.get(storage_key, ())), 1):
            if seen.descends(basis):
                return count
        return 0

    def has(self, storage_key: bytes) -> bool:
        """Return whether changes of a key are kept."""
        return storage_key in self._changes

    def all_of(self, storage_key: bytes, last: int = CHANGES_MAX) -> Change | None:
        """Return the kept changes of a key as one, at most the `last` ones; None if there are none."""
        changes = [*self._changes.get(storage_key, ())][-last:]
        if not changes:
            return None
        return Change(changes[0][0], _joined([Entry.from_bytes(delta) for _, delta, _ in changes]))


def _joined(deltas: list[Entry]) -> Entry:
    """Join deltas by halves: a merge takes time for both sides, so adding one after the other would be quadratic."""
    middle = len(deltas) // 2
    return _joined(deltas[:middle]).merge(_joined(deltas[middle:])) if middle else deltas[0]
