"""`KeyIndex`: the stored keys in key order, so that a range or prefix read skips all other entries.

Entries are stored in hash order. Each one, tombstones included, has two index rows: one sorted by identity, for
ranges, and one sorted by partition and then identity, for scans. They are written in the commit that creates the entry
and deleted in the commit that drops it.

The rows are empty, except that the first may hold the *end* of its entry: the time from which it shows nothing
(`crdt.visibility.certain_end`). Ranges skip keys that have ended (`ended_runs`). A missing end only makes them slower,
but a wrong one would hide a value.

Older releases do not maintain these rows, so the index exists only from the cluster version that they refuse to run
under. Existing entries are then indexed in the background. The position of that backfill is stored with its rows, and
readers ignore the index until it is complete.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.pace import Job
from crdtkv.node.replica.ended_runs import EndedRuns
from crdtkv.ring.partition_set import mask_of
from crdtkv.ring.token import TOP_BITS, identity_in, partition_at, partition_in, top_of
from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.store import SCAN_BYTES, Store, is_whole, size_of
from crdtkv.wire.key_range import KeyRange, prefix_end

BACKFILL_ROWS: Final = 500
BACKFILL_ROW_S: Final = 20e-6
#: The value of `rows.INDEXED_UNTIL` once the backfill has passed every data row.
_COMPLETE: Final = rows.DATA_RANGE[1]


class KeyIndex(Scheduled):
    """Writes the index of one store, and skips its ended keys; the functions below read it."""

    def __init__(self, kernel: Kernel, store: Store) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._partitions = kernel.cluster.ring.partitions
        #: The first data row that the backfill has not read; empty while there is no index.
        self._until = store.get(rows.INDEXED_UNTIL) or b""
        self._job = Job(kernel.step.pace, BACKFILL_ROW_S)
        self._ended = EndedRuns(store)
        #: Whether the backfill waits for disk space.
        self.is_paused = False
        #: Returns whether rows are cold, and then calls back when they are read (`DiskGate`).
        self.defers: Callable[[list[bytes], Callable[[], None]], bool] = lambda _wanted, _then: False

    @property
    def snapshot(self) -> dict[str, Any]:
        """The state of the index for `status`. Hashes are uniform, so the position measures the progress."""
        if self._until == _COMPLETE:
            return {"state": "ready", "percent": 100}
        percent = 100 * top_of(rows.storage_key_in(self._until)) >> TOP_BITS
        return {"state": "building" if self._until else "off", "percent": percent}

    @property
    def partitions_left(self) -> int:
        """The number of partitions that the backfill has not finished; none while there is no index to build."""
        if self._until == _COMPLETE or not self._cluster.features.key_index:
            return 0
        return self._partitions - (self._partitions * top_of(rows.storage_key_in(self._until)) >> TOP_BITS)

    def add(self, storage_key: bytes) -> None:
        """Index a new entry, in the store's current batch."""
        if self._until:
            for row in self._rows_of(storage_key):
                self._put(row, b"")

    def set_end(self, storage_key: bytes, end: HybridTimestamp | None) -> None:
        """Note when an indexed entry ends (None: never), in the store's current batch."""
        if self._until:
            value = b""
            if end is not None and self._cluster.features.range_skips:
                value = end.to_bytes(8, "big")
            self._put(rows.KEY_INDEX + identity_in(storage_key), value)

    def remove(self, storage_key: bytes) -> None:
        """Remove a dropped entry, in the store's current batch."""
        if self._until:
            for row in self._rows_of(storage_key):
                self._store.delete(row)

    def first_not_ended(self, keys: KeyRange, now: HybridTimestamp, limit: int) -> bytes | None:
        """Return the first identity of a range that may not have ended, None if there is none; read at most `limit`."""
        index, found, bound = rows.KEY_INDEX, [], now.to_bytes(8, "big")
        for prefix in keys.prefixes:
            start, stop = index + max(keys.start, prefix), index + min(keys.stop, prefix_end(prefix))
            row = self._ended.first_not_ended(start, stop, bound, limit // len(keys.prefixes), keys.reverse)
            if row is not None:
                found.append(row[len(index) :])
        return keys.first_of(found)

    def restore_missing(self, storage_keys: list[bytes]) -> int:
        """Write the rows that a complete index lacks for these stored entries; return their number."""
        if self._until != _COMPLETE:
            return 0
        wanted = [row for key in storage_keys for row in self._rows_of(key)]
        return 0 if self.defers(wanted, partial(self._restore_late, storage_keys)) else self._restore(storage_keys)

    def _restore(self, storage_keys: list[bytes]) -> int:
        lacking = [(key, row) for key in storage_keys for row in self._rows_of(key) if self._store.get(row) is None]
        missing = [row for key, row in lacking if self._store.get(rows.data_row(key)) is not None]  # else dropped since
        for row in missing:
            self._put(row, b"")
        return len(missing)

    def _restore_late(self, storage_keys: list[bytes]) -> None:
        if missing := self._restore(storage_keys):
            self._step.effects.notes.append(f"the key index lacked {missing} rows: corrected")

    def next_timer(self) -> float | None:
        """Return when the backfill continues."""
        return self._job.due_at_s if self._is_building else None

    def run_due(self) -> None:
        """Index the next existing entries, unless the disk is almost full."""
        if not self._is_building or not self._job.takes_turn():
            return
        limit, limit_bytes = page_rows(self._store, self._job.rows(BACKFILL_ROWS)), self._job.size(SCAN_BYTES)
        found = self._store.scan(self._until or rows.DATA_RANGE[0], _COMPLETE, limit, limit_bytes)
        self._until = _COMPLETE if is_whole(found, limit, limit_bytes) else found[-1][0] + b"\0"
        self._job.charge(len(found), size_of(found))
        for row, _ in found:
            self.add(rows.storage_key_in(row))
        self._store.put(rows.INDEXED_UNTIL, self._until)

    @property
    def _is_building(self) -> bool:
        if self._until == _COMPLETE or self.is_paused:
            return False
        return self._cluster.features.key_index

    def _put(self, row: bytes, value: bytes) -> None:
        self._store.put(row, value)
        self._ended.written(row)

    def _rows_of(self, storage_key: bytes) -> list[bytes]:
        identity, partition = identity_in(storage_key), partition_in(storage_key, self._partitions)
        return [rows.KEY_INDEX + identity, rows.partition_index(partition) + identity]


def is_indexed(store: Store) -> bool:
    """Return whether the index covers every entry."""
    return store.get(rows.INDEXED_UNTIL) == _COMPLETE


def identities_between(store: Store, index: bytes, start: bytes, stop: bytes, limit: int, reverse: bool) -> list[bytes]:
    """Return up to `limit` identities with `start <= identity < stop`; `index` is the row prefix of an index."""
    return [row[len(index) :] for row in store.scan_keys(index + start, index + stop, limit, reverse)]


def may_have_entries(store: Store, bucket: bytes) -> bool:
    """Return whether the store has entries of a bucket, or no index that would tell."""
    return matching(store, rows.KEY_INDEX, (bucket + b"\0",), 0) is None


def matching(store: Store, index: bytes, prefixes: tuple[bytes, ...], limit: int) -> list[bytes] | None:
    """Return the identities with one of the prefixes; None if there are more than `limit`, or there is no index."""
    if not is_indexed(store):
        return None
    found: list[bytes] = []
    for prefix in prefixes:
        found += identities_between(store, index, prefix, prefix_end(prefix), limit + 1 - len(found), False)
        if len(found) > limit:
            return None
    return [*dict.fromkeys(found)]


def partitions_with(store: Store, prefixes: tuple[bytes, ...], partitions: int) -> int:
    """Return a mask of the partitions that may have keys with the prefixes; it is exact if the keys are few."""
    found = matching(store, rows.KEY_INDEX, prefixes, 256)
    return -1 if found is None else mask_of([partition_at(identity, partitions) for identity in found])


def entries_of(
    read: Callable[[bytes], bytes | None], storage_keys: list[bytes], limit: int
) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
    """Return a page of `(storage key, entry)` in the given order, and its last key if it lacks the remaining ones."""
    page: list[tuple[bytes, bytes]] = []
    size = 0
    for storage_key in storage_keys:
        if len(page) >= limit or size >= SCAN_BYTES:
            return page, page[-1][0]
        entry = read(storage_key)
        if entry is not None:
            page.append((storage_key, entry))
            size += len(entry)
    return page, None
