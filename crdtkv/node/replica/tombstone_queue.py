"""`TombstoneQueue`: the tombstones of one disk in the order in which they become due.

There is one *lane* of rows for each bucket and partition, because buckets have their own grace periods, and partitions
their own collectors. A collector therefore reads only rows that it can collect. Every replica keeps the rows, so that
any of them can become the collector.

Memory holds only positions in the lanes that this node collects. They keep scans from passing deleted rows again, which
RocksDB would have to skip one by one, and they count the backlog by reading each row once.
"""

from typing import Final

from crdtkv.ring.token import identity_in, partition_in, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.store import Store

#: How far a scan looks for the next row of a lane. Farther on, it would skip all rows of keys that were rewritten.
_AHEAD_MS: Final = 600_000
_TIME_BYTES: Final = 8


class Lane:
    """The tombstones of one bucket and partition. `due` counts those before the time that was last surveyed."""

    __slots__ = ("_counted", "_first", "_next", "_prefix", "_store", "bucket", "due", "partition")

    def __init__(self, store: Store, bucket: str, partition: int) -> None:
        self._store = store
        self.bucket = bucket
        self.partition = partition
        self._prefix = rows.lane_prefix(bucket.encode(), partition)
        self.due = 0
        #: No row precedes `_first`, those before `_counted` are in `due`, and the next batch begins at `_next`.
        self._first = self._counted = self._next = self._prefix

    @property
    def oldest_ms(self) -> int:
        """The time of the first row at the last survey, or of an earlier one that was added since."""
        return int.from_bytes(self._first[len(self._prefix) :][:_TIME_BYTES], "big")

    def may_have_rows(self, before_ms: int) -> bool:
        """Return whether a survey would have to read the disk."""
        return self.due > 0 or self._first < self._row_at(before_ms)

    def survey(self, before_ms: int, limit: int) -> bool:
        """Count up to `limit` more of the rows before a time; return whether all are counted."""
        stop, ahead = self._row_at(before_ms), self._row_at(before_ms + _AHEAD_MS)
        if stop < self._counted:  # the grace period was raised, or the clock set back
            self.due, self._counted = 0, self._prefix
        if self._first < stop:
            self._first = next(iter(self._store.scan_keys(self._first, ahead, 1)), ahead)
        found = self._store.scan_keys(max(self._first, self._counted), stop, limit)
        self.due += len(found)
        self._counted = stop if len(found) < limit else found[-1] + b"\0"
        return len(found) < limit

    def take(self, before_ms: int, limit: int) -> list[bytes]:
        """Return the next storage keys before a time. After fewer than `limit`, the next call starts over."""
        found = self._store.scan_keys(max(self._first, self._next), self._row_at(before_ms), limit)
        self._next = self._prefix if len(found) < limit else found[-1] + b"\0"
        head, name_at = self.bucket.encode() + b"\0", len(self._prefix) + _TIME_BYTES
        return [storage_key_of(head + row[name_at:]) for row in found]

    def continue_at(self, storage_key: bytes, at_ms: int) -> None:
        """Let the next batch begin with a key that was taken."""
        self._next = self._row_at(at_ms) + identity_in(storage_key).partition(b"\0")[2]

    def changed(self, row: bytes, by: int) -> None:
        """Account for a row that was added (1) or deleted (-1)."""
        self._first = min(self._first, row)
        if row < self._counted:
            self.due += by

    def _row_at(self, at_ms: int) -> bytes:
        return self._prefix + at_ms.to_bytes(_TIME_BYTES, "big")


class TombstoneQueue:
    """The lanes of one disk."""

    def __init__(self, store: Store, partitions: int) -> None:
        self._store = store
        self._partitions = partitions
        self._lanes: dict[bytes, Lane] = {}

    def add(self, storage_key: bytes, at_ms: int) -> None:
        """Queue a key, in the store's current batch."""
        self._store.put(self._changing(storage_key, at_ms, 1), b"")

    def remove(self, storage_key: bytes, at_ms: int) -> None:
        """Remove a key that was queued with this time, in the store's current batch."""
        self._store.delete(self._changing(storage_key, at_ms, -1))

    def has_rows(self, bucket: str) -> bool:
        """Return whether any key of a bucket is queued."""
        return bool(self._store.scan_keys(*rows.lanes_of(bucket.encode()), 1))

    def open(self, bucket: str, partition: int) -> Lane:
        """Return a lane, and keep its positions current until it is closed."""
        lane = self._lanes[rows.lane_prefix(bucket.encode(), partition)] = Lane(self._store, bucket, partition)
        return lane

    def close(self, lane: Lane) -> None:
        """Forget the positions of a lane."""
        prefix = rows.lane_prefix(lane.bucket.encode(), lane.partition)
        if self._lanes.get(prefix) is lane:
            del self._lanes[prefix]

    def _changing(self, storage_key: bytes, at_ms: int, by: int) -> bytes:
        bucket, _, name = identity_in(storage_key).partition(b"\0")
        prefix = rows.lane_prefix(bucket, partition_in(storage_key, self._partitions))
        row = prefix + at_ms.to_bytes(_TIME_BYTES, "big") + name
        lane = self._lanes.get(prefix)
        if lane is not None:
            lane.changed(row, by)
        return row
