"""`ChangeLog`: the keys that changed on this node lately, in the order of their last change.

A later change of a key replaces the earlier one: a reader of the log then reads the store, which has the newest entry
only. So a key that is written continuously takes the room of one. The log keeps `keys_max` keys; when one more changes,
the key whose last change is oldest is dropped, and `floor` rises to its number. A reader whose position is below
`floor` must rescan, because it may have missed a key.

A key that has ended also keeps its places around that moment when its tombstone changes. So a reader that has passed
the moment has heard of the end.

Numbers count from 0 in every process, so `identity`, drawn when the first watcher arrives, distinguishes logs. Until
then the log records nothing.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterator
from operator import itemgetter

from crdtkv.ring.token import identity_in

#: The log is compacted when replaced numbers outnumber the others by this many.
SLACK = 1_000
#: The index is built anew if it lacks more changes than this.
INSERTS_MAX = 2_000

_NUMBER = itemgetter(0)


def _never(_: bytes) -> bool:
    return False


def _identity_of(pair: tuple[int, bytes]) -> bytes:
    return identity_in(pair[1])


class ChangeLog:
    """The numbers of changes by storage key. `head` is the last number, `floor` the highest that was dropped."""

    def __init__(self, keys_max: int) -> None:
        self.keys_max = keys_max
        self._latest: dict[bytes, int] = {}
        #: Earlier numbers of dead keys: the last up to their end, and the next.
        self._kept: dict[bytes, tuple[int, ...]] = {}
        self._has_ended: Callable[[bytes], bool] = _never
        #: Ascending; a pair that is in neither of these was replaced. Pairs before `_first` are dropped.
        self._order: list[tuple[int, bytes]] = []
        self._first = 0
        #: The pairs after `_indexed_from` up to `_indexed_to`, by identity. Readers update it, so writes pay nothing.
        self._index: list[tuple[int, bytes]] = []
        self._indexed_from = self._indexed_to = self._inserted = 0
        self.identity: int | None = None
        self.head = 0
        self.floor = 0

    def __len__(self) -> int:
        return len(self._latest)

    def begin(self, identity: int, has_ended: Callable[[bytes], bool] = _never) -> None:
        """Record changes from now on. `has_ended` says whether a key is dead, and was before the present change."""
        self.identity, self._has_ended = identity, has_ended

    def note(self, storage_key: bytes) -> None:
        """Record that the entry under a storage key has changed."""
        if self.identity is None:
            return
        self.head += 1
        before = self._latest.get(storage_key)
        if before is not None:
            kept = self._kept.pop(storage_key, ())
            if self._has_ended(storage_key):
                self._kept[storage_key] = (*kept, before)[:2]
        self._latest[storage_key] = self.head
        self._order.append((self.head, storage_key))
        if len(self._latest) > self.keys_max:
            self._forget_oldest()
        if len(self._order) > 2 * (len(self._latest) + len(self._kept)) + SLACK:
            self._order = [pair for pair in self._order[self._first :] if self._counts(pair)]
            self._first = 0

    def skip(self) -> int:
        """Return a new number that belongs to no key: it tells earlier positions from later ones."""
        self.head += 1
        return self.head

    def drop_all(self) -> None:
        """Forget all changes, so that every reader must rescan."""
        self.head += 1
        self.floor = self.head
        self._latest, self._kept, self._order, self._first = {}, {}, [], 0

    def behind(self, number: int) -> Iterator[tuple[int, bytes]]:
        """Yield `(number, storage key)` of the changes after `number`, each key once, in the order of numbers."""
        order = self._order
        told: set[bytes] = set()
        for index in range(bisect_right(order, number, lo=self._first, key=_NUMBER), len(order)):
            pair = order[index]
            if self._counts(pair) and pair[1] not in told:
                told.add(pair[1])
                yield pair

    def matching(self, number: int, prefixes: tuple[bytes, ...], limit: int) -> list[tuple[int, bytes]] | None:
        """Return the part of `behind(number)` that has the prefixes; None if that takes more than `limit` steps."""
        self._index_behind(number)
        index = self._index
        found: list[tuple[int, bytes]] = []
        for prefix in prefixes:
            at = bisect_left(index, prefix, key=_identity_of)
            while at < len(index) and _identity_of(index[at]).startswith(prefix):
                if len(found) == limit:
                    return None
                found.append(index[at])
                at += 1
        first: dict[bytes, tuple[int, bytes]] = {}
        for pair in sorted(found):
            if pair[0] > number and self._counts(pair):
                first.setdefault(pair[1], pair)
        return [*first.values()]

    def _index_behind(self, number: int) -> None:
        missing = self.head - self._indexed_to
        self._inserted += missing
        if number < self._indexed_from or missing > INSERTS_MAX or self._inserted > self.keys_max // 2:
            self._index = sorted(self._pairs_behind(number), key=_identity_of)
            self._indexed_from, self._inserted = number, 0
        else:
            for pair in self._pairs_behind(self._indexed_to):
                insort(self._index, pair, key=_identity_of)
        self._indexed_to = self.head

    def _pairs_behind(self, number: int) -> list[tuple[int, bytes]]:
        start = bisect_right(self._order, number, lo=self._first, key=_NUMBER)
        return [pair for pair in self._order[start:] if self._counts(pair)]

    def _counts(self, pair: tuple[int, bytes]) -> bool:
        return self._is_latest(pair) or pair[0] in self._kept.get(pair[1], ())

    def _is_latest(self, pair: tuple[int, bytes]) -> bool:
        return self._latest.get(pair[1]) == pair[0]

    def _forget_oldest(self) -> None:
        while not self._is_latest(self._order[self._first]):
            self._first += 1
        self.floor, storage_key = self._order[self._first]
        self._first += 1
        del self._latest[storage_key]
        self._kept.pop(storage_key, None)
