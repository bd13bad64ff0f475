"""`DueRows`: a queue of work on disk, in the order in which it becomes due. `KeyedRows` has one row for each key.

A row that must wait for a proof stays where it is, so it keeps its age and costs no write. Memory holds only positions:

    first        unseen          counted
      | waiting    | ahead         | not due, or not counted yet

`take_new` returns each row once as it becomes due. A *review* returns the waiting rows again, so these hold up no
others. Both correct the counts, because a purge deletes rows past the queue.
"""

from typing import Final, NamedTuple

from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.store import Row, Store, is_whole

#: One survey counts at most so many rows.
SURVEY_ROWS: Final = 1024


class Item(NamedTuple):
    """One row: the work on a key that is due at `at_ms`."""

    at_ms: int
    storage_key: bytes
    value: bytes


class DueRows:
    """The rows of one `kind` (`rows.due_row`). All changes are made in the store's current batch."""

    def __init__(self, store: Store, kind: int) -> None:
        self.store = store
        self._kind = kind
        self._start, self._end = rows.due_range(kind)
        self._first = self._unseen = self._counted = self._start
        self.waiting = 0
        self.ahead = 0
        #: Whether the last survey has counted all that was due.
        self.is_counted = True
        #: Where the review continues, empty if there is none; and the number of rows before that.
        self._review = b""
        self._reviewed = 0

    @property
    def due(self) -> int:
        """The number of rows that were due at the last survey, and are still there."""
        return self.waiting + self.ahead

    @property
    def oldest_ms(self) -> int:
        """The time of the first row at the last survey, if any is due."""
        return rows.expiry_in(self._first)[0]

    @property
    def is_empty(self) -> bool:
        """Whether it is known that there is no row."""
        return self._first == self._end

    @property
    def is_in_review(self) -> bool:
        """Whether `take_waiting` has more to return."""
        return bool(self._review)

    def get(self, at_ms: int, storage_key: bytes) -> Item | None:
        """Return a row, None if there is none."""
        value = self.store.get(rows.due_row(self._kind, at_ms, storage_key))
        return None if value is None else Item(at_ms, storage_key, value)

    def is_current(self, item: Item) -> bool:
        """Return whether a row is unchanged since it was read."""
        return self.get(item.at_ms, item.storage_key) == item

    def put(self, item: Item) -> None:
        """Add or replace a row. Only one that is due already costs a read."""
        row = rows.due_row(self._kind, item.at_ms, item.storage_key)
        if row < self._counted and self.store.get(row) is None:
            self._count(row, 1)
        self._first = min(self._first, row)
        self.store.put(row, item.value)

    def remove(self, item: Item) -> None:
        """Delete a row that exists."""
        row = rows.due_row(self._kind, item.at_ms, item.storage_key)
        self._count(row, -1)
        self.store.delete(row)

    def has_any(self, until_ms: int) -> bool:
        """Read whether a row is due by a time."""
        return bool(self._scan(self._start, rows.due_row(self._kind, max(0, until_ms) + 1, b""), 1))

    def latest_ms(self) -> int:
        """Read the time of the last row, 0 if there is none."""
        last = self.store.scan_keys(self._first, self._end, 1, True)
        return rows.expiry_in(last[0])[0] if last else 0

    def survey(self, until_ms: int) -> None:
        """Find the oldest row, and count more of those that are due by a time."""
        stop = rows.due_row(self._kind, max(0, until_ms + 1), b"")
        if self._first < stop:
            self._first = next(iter(self.store.scan_keys(self._first, self._end, 1)), self._end)
        if self._first >= stop or stop < self._counted:  # nothing is due, or the clock was set back
            self._unseen = self._counted = self._start
            self.waiting = self.ahead = self._reviewed = 0
            self._review, self.is_counted = b"", True
        if self._first < stop:
            limit = page_rows(self.store, SURVEY_ROWS)
            found = self.store.scan_keys(max(self._first, self._counted), stop, limit)
            self.ahead += len(found)
            self.is_counted = len(found) < limit
            self._counted = stop if self.is_counted else found[-1] + b"\0"

    def take_new(self, limit: int) -> list[Item]:
        """Return the next counted rows that were not taken since the start."""
        found = self._scan(self._unseen, self._counted, limit) if self.ahead else []
        self.waiting += len(found)
        if is_whole(found, limit):
            self._unseen, self.ahead = self._counted, 0
        else:
            self._unseen, self.ahead = found[-1][0] + b"\0", self.ahead - len(found)
        return _items(found)

    def take_waiting(self, limit: int) -> list[Item]:
        """Return the next rows of the review; begin one if there is none."""
        found = self._scan(self._review, self._unseen, limit)
        self._reviewed += len(found)
        if is_whole(found, limit):
            self._review, self.waiting, self._reviewed = b"", self._reviewed, 0
        else:
            self._review = found[-1][0] + b"\0"
        return _items(found)

    def _scan(self, start: bytes, stop: bytes, limit: int) -> list[Row]:
        start = max(start, self._first)  # RocksDB would skip the deleted rows before it one by one
        return self.store.scan(start, stop, limit) if start < stop else []

    def _count(self, row: bytes, by: int) -> None:
        if row < self._review:
            self._reviewed += by
        if row < self._unseen:
            self.waiting += by
        elif row < self._counted:
            self.ahead += by


class KeyedRows(DueRows):
    """A queue with at most one row for each key. A row of the next kind, without a time, leads to it."""

    def of(self, storage_key: bytes) -> Item | None:
        """Return the row of a key, None if there is none."""
        time = None if self.is_empty else self.store.get(self._pointer(storage_key))
        return None if time is None else self.get(int.from_bytes(time, "big"), storage_key)

    def replace(self, before: Item | None, item: Item) -> None:
        """Write the row of a key in the place of the one that it has."""
        if before is None or before.at_ms != item.at_ms:
            if before is not None:
                super().remove(before)
            self.store.put(self._pointer(item.storage_key), item.at_ms.to_bytes(8, "big"))
        self.put(item)

    def remove(self, item: Item) -> None:
        """See `DueRows.remove`."""
        super().remove(item)
        self.store.delete(self._pointer(item.storage_key))

    def discard(self, storage_key: bytes) -> None:
        """Delete the row of a key, if it has one."""
        item = self.of(storage_key)
        if item is not None:
            self.remove(item)

    def _pointer(self, storage_key: bytes) -> bytes:
        return rows.due_row(self._kind + 1, 0, storage_key)


def _items(found: list[Row]) -> list[Item]:
    return [Item(*rows.expiry_in(row), value) for row, value in found]
