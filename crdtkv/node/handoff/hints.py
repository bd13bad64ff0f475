"""`Hints`: the hints that a node stores, durably, for home replicas that missed a write.

A hint is a row `(key, target)`. If this node is a home replica itself, the row is a mere *reference*: the target gets
this node's entry as it is when the target is back. A fallback replica has no entry of its own, so its row carries one;
later writes for the same target are merged into it. A row may also say that its write is *unsent*: no home replica took
part in it, so no node has put it into an outbox yet, and the first home replica that gets it must do that.

Invariant: a row is deleted only when its target has acknowledged, durably, the entry as the row has it now. Writes that
were merged into it during a delivery are delivered again.

Bound: above `rows_max` rows or `bytes_max` bytes a reference is dropped, and a durable mark says that the target needs
an anti-entropy session; an entry is refused, because it may be the only copy. Only the hint of a node that is no home
replica any more is replaced by one for each home replica, also if there is no room for more.
"""

from collections import OrderedDict
from collections.abc import Callable, Sequence
from itertools import islice
from typing import NamedTuple

from crdtkv.crdt.entry import Entry
from crdtkv.errors import Overloaded
from crdtkv.ring.token import bucket_in
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all

_TARGETS_MAX = 64
#: Hints that are stored within this time count as equally old.
_SAME_AGE_S = 1.0
#: The first byte of a row: what it holds.
REFERENCE, _ENTRY, _UNSENT = b"\0", b"\1", b"\2"


def _unwatched(storage_key: bytes) -> None:
    """Do nothing."""


def entry_in(value: bytes) -> bytes | None:
    """Return the entry in the value of a hint's row; None for a reference."""
    return None if value[:1] == REFERENCE else value[1:]


class Hint(NamedTuple):
    """One row as it is delivered; `entry` is None for a reference, `version` shows whether the row has changed."""

    storage_key: bytes
    target: str
    entry: bytes | None
    is_unsent: bool
    version: int


class Waiting(NamedTuple):
    """The hints of one target: rows, their bytes, and when the oldest was stored, in the caller's seconds."""

    rows: int
    size_bytes: int
    since: float


class _Row:
    """The metadata of a row; the entry itself is on the disk."""

    __slots__ = ("kept_at", "size", "version")

    def __init__(self, kept_at: float, size: int, version: int) -> None:
        self.kept_at = kept_at
        self.size = size
        self.version = version


class _Totals:
    """The bytes and ages of one target's hints, so that a status need not walk them."""

    def __init__(self) -> None:
        self.size_bytes = 0
        #: The number of hints by `kept_at`, ascending. A `dict` finds its first key only past all deleted ones.
        self.ages: OrderedDict[float, int] = OrderedDict()

    def add(self, size: int, now: float) -> float:
        """Count a new hint; return its `kept_at`."""
        latest = next(reversed(self.ages), now)
        kept_at = latest if now - latest < _SAME_AGE_S else now
        self.ages[kept_at] = self.ages.get(kept_at, 0) + 1
        self.size_bytes += size
        return kept_at

    def remove(self, row: _Row) -> None:
        """Stop counting a hint."""
        self.size_bytes -= row.size
        self.ages[row.kept_at] -= 1
        if not self.ages[row.kept_at]:
            del self.ages[row.kept_at]


class Hints:
    """The hints of one node. Times are the caller's monotonic seconds."""

    def __init__(self, store: Store, rows_max: int, bytes_max: int, now: float) -> None:
        """Load the rows that survived."""
        self._store = store
        self._rows_max = rows_max
        self._bytes_max = bytes_max
        self._of: dict[str, dict[bytes, _Row]] = {}
        self._totals: dict[str, _Totals] = {}
        self._bucket_counts: dict[bytes, int] = {}
        self._count = 0
        self._bytes = 0
        self._versions = 0
        #: Called with the storage key of every hint with an entry, when it is deleted.
        self.on_departure: Callable[[bytes], None] = _unwatched
        #: Per target that needs repair, the number of hints that were dropped for it.
        self._drops = {rows.marked_in(row): 1 for row, _ in scan_all(self._store, *rows.NEEDS_REPAIR_RANGE)}
        for row, value in scan_all(self._store, *rows.HINT_RANGE):
            storage_key, target = rows.hint_in(row)
            self._note(storage_key, target, len(value), now)

    def __len__(self) -> int:
        return self._count

    @property
    def has_entries(self) -> bool:
        """Whether any hint is more than a reference."""
        return self._bytes > self._count * len(REFERENCE)

    @property
    def targets(self) -> list[str]:
        """The nodes for which hints are stored, sorted."""
        return sorted(self._of)

    @property
    def needs_repair(self) -> bool:
        """Whether hints were dropped for any target."""
        return bool(self._drops)

    @property
    def needing_repair(self) -> list[str]:
        """The targets whose hints were dropped, sorted."""
        return sorted(self._drops)

    def drops(self, target: str) -> int:
        """Return how many hints of a target were dropped since its last repair; a restart resets the count to 1."""
        return self._drops.get(target, 0)

    def waiting_for(self, target: str) -> Waiting:
        """Return the size and age of the hints of a target, which must have some."""
        totals = self._totals[target]
        return Waiting(len(self._of[target]), totals.size_bytes, next(iter(totals.ages)))

    def has(self, storage_key: bytes) -> bool:
        """Return whether any hint for a key is stored."""
        return bool(self._of) and any(storage_key in kept for kept in self._of.values())

    def has_bucket(self, bucket: bytes) -> bool:
        """Return whether any hint for a key of a bucket is stored."""
        return bucket in self._bucket_counts

    def of_buckets(self, buckets: frozenset[bytes]) -> list[Hint]:
        """Return the hints of some buckets, without their entries."""
        return [
            Hint(storage_key, target, None, False, row.version)
            for target, kept in self._of.items()
            for storage_key, row in kept.items()
            if bucket_in(storage_key) in buckets
        ]

    def add_ref(self, storage_key: bytes, target: str, now: float) -> bool:
        """Store a hint by reference to this node's entry; return False if the target was marked instead."""
        earlier = self._of.get(target, {}).get(storage_key)
        if earlier is not None:
            self._changed(earlier)
            return True
        if self._is_full(1, 1):
            self._store.put(rows.needs_repair_row(target), b"")
            self._drops[target] = self.drops(target) + 1
            return False
        self._store.put(rows.hint_row(storage_key, target), REFERENCE)
        self._note(storage_key, target, 1, now)
        return True

    def store(
        self,
        storage_key: bytes,
        targets: Sequence[str],
        entry: Entry,
        is_unsent: bool,
        now: float,
        is_bounded: bool = True,
    ) -> None:
        """Store an entry for some targets: for all of them or, if there is no room, for none.

        It may exceed the bound unless it `is_bounded`.

        Raises:
            Overloaded: there are too many hints; nothing was stored.
        """
        contents = {target: self._joined(rows.hint_row(storage_key, target), entry, is_unsent) for target in targets}
        noted = {target: self._of.get(target, {}).get(storage_key) for target in targets}
        more_bytes = sum(len(contents[target]) - (row.size if row is not None else 0) for target, row in noted.items())
        if is_bounded and self._is_full(list(noted.values()).count(None), more_bytes):
            raise Overloaded("the node's hint storage is full: retry when the unavailable nodes are back")
        for target, content in contents.items():
            self._store.put(rows.hint_row(storage_key, target), content)
            row = noted[target]
            if row is None:
                self._note(storage_key, target, len(content), now)
            else:
                self._bytes += len(content) - row.size
                self._totals[target].size_bytes += len(content) - row.size
                row.size = len(content)
                self._changed(row)

    def held(self, storage_key: bytes) -> Entry | None:
        """Return the join of the entries in the hints of a key, over all targets; None if there are none."""
        merged: Entry | None = None
        for _, value in self._store.scan(*rows.hints_of(storage_key), _TARGETS_MAX):
            encoded = entry_in(value)
            if encoded is not None:
                entry = Entry.from_bytes(encoded)
                merged = entry if merged is None else merged.merge(entry)
        return merged

    def rows_of_first(self, target: str, limit: int) -> list[bytes]:
        """Return the rows that the delivery of the `first` hints reads."""
        keys = [*islice(self._of.get(target, {}), limit)]
        return [rows.hint_row(key, target) for key in keys] + [rows.data_row(key) for key in keys]

    def first(self, target: str, limit: int) -> list[Hint]:
        """Return the first `limit` hints of a target, in the order in which they were stored or postponed."""
        found: list[Hint] = []
        for storage_key, row in self._of.get(target, {}).items():
            if len(found) == limit:
                break
            value = self._store.get(rows.hint_row(storage_key, target))
            assert value is not None
            found.append(Hint(storage_key, target, entry_in(value), value[:1] == _UNSENT, row.version))
        return found

    def delivered(self, hint: Hint) -> bool:
        """Delete a hint that its target has acknowledged, durably; return False if the row has changed meanwhile."""
        row = self._of.get(hint.target, {}).get(hint.storage_key)
        if row is None:
            return True
        if row.version != hint.version:
            return False
        self._store.delete(rows.hint_row(hint.storage_key, hint.target))
        if row.size > len(REFERENCE):
            self.on_departure(hint.storage_key)
        self._count -= 1
        self._bytes -= row.size
        self._totals[hint.target].remove(row)
        self._count_in_bucket(hint.storage_key, -1)
        del self._of[hint.target][hint.storage_key]
        if not self._of[hint.target]:
            del self._of[hint.target]
            del self._totals[hint.target]
        return True

    def postpone(self, hint: Hint) -> None:
        """Move a hint behind the others of its target."""
        kept = self._of.get(hint.target, {})
        if hint.storage_key in kept:
            kept[hint.storage_key] = kept.pop(hint.storage_key)

    def repaired(self, target: str) -> None:
        """Remove the mark of a target that holds again all that this node holds."""
        self._store.delete(rows.needs_repair_row(target))
        self._drops.pop(target, None)

    def _joined(self, row: bytes, entry: Entry, is_unsent: bool) -> bytes:
        """Return the content of a row after an entry is merged into it."""
        value = self._store.get(row)
        if value is not None and value[:1] != REFERENCE:
            entry = Entry.from_bytes(value[1:]).merge(entry)
            is_unsent = is_unsent or value[:1] == _UNSENT
        return (_UNSENT if is_unsent else _ENTRY) + entry.to_bytes()

    def _note(self, storage_key: bytes, target: str, size: int, now: float) -> None:
        self._versions += 1
        if target not in self._of:
            self._of[target], self._totals[target] = {}, _Totals()
        self._of[target][storage_key] = _Row(self._totals[target].add(size, now), size, self._versions)
        self._count_in_bucket(storage_key, 1)
        self._count += 1
        self._bytes += size

    def _count_in_bucket(self, storage_key: bytes, by: int) -> None:
        bucket = bucket_in(storage_key)
        if count := self._bucket_counts.pop(bucket, 0) + by:
            self._bucket_counts[bucket] = count

    def _changed(self, row: _Row) -> None:
        self._versions += 1
        row.version = self._versions

    def _is_full(self, more_rows: int, more_bytes: int) -> bool:
        return self._count + more_rows > self._rows_max or self._bytes + more_bytes > self._bytes_max
