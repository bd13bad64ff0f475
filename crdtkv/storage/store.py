"""`Store`: the disk as a node uses it.

A store is one sorted map of bytes. Reads are synchronous and see every write. Writes are buffered; `commit` makes all
of them one atomic batch, visible but not yet durable; `sync` makes everything durable that was committed before the
call, and may run in another thread meanwhile. That is group commit: a step of the node does one commit, and all steps
during one `sync` share the next.

Invariants: after a crash the store holds a prefix of the commits, and at least those of the last finished `sync`. A
scan either returns every row of its range, up to its limit, or raises: it is never silently short.
"""

from collections.abc import Iterator
from typing import Protocol

Row = tuple[bytes, bytes]
#: The row key at which a search has stopped, if any; how many rows it has passed; and the greatest of their values.
Reached = tuple[bytes | None, int, bytes]


SCAN_BYTES = 512 * 1024


def size_of(found: list[Row]) -> int:
    """Return the bytes of the values of some rows."""
    return sum([len(value) for _, value in found])


def is_whole(found: list[Row], limit: int, limit_bytes: int = SCAN_BYTES) -> bool:
    """Return whether a scan with these limits reached the end of its range."""
    return len(found) < limit and size_of(found) < limit_bytes


class Store(Protocol):
    """An ordered, durable map; all keys and values are bytes."""

    def get(self, row: bytes) -> bytes | None:
        """Return a value, buffered or committed, None if there is none.

        Raises:
            StorageError: the disk could not be read.
        """
        ...

    def scan(self, start: bytes, stop: bytes, limit: int, limit_bytes: int = SCAN_BYTES) -> list[Row]:
        """Return rows with `start <= row < stop` in order, buffered writes included.

        The scan ends after `limit` rows, or with the row that brings the values to `limit_bytes`; `is_whole` returns
        whether it reached `stop`.

        Raises:
            StorageError: not every row could be read.
        """
        ...

    def scan_keys(self, start: bytes, stop: bytes, limit: int, reverse: bool = False) -> list[bytes]:
        """Return the first `limit` row keys with `start <= row < stop`, from the end if `reverse`.

        Buffered writes are included.

        Raises:
            StorageError: not every row could be read.
        """
        ...

    def first_above(self, start: bytes, stop: bytes, bound: bytes, limit: int, reverse: bool) -> Reached:
        """Search for the first row with `start <= row < stop` whose value is empty or above `bound`.

        After `limit` other rows, or at a buffered write, it may stop at an earlier row of the range.

        Raises:
            StorageError: not every row could be read.
        """
        ...

    def put(self, row: bytes, value: bytes) -> None:
        """Buffer a write."""
        ...

    def delete(self, row: bytes) -> None:
        """Buffer a deletion."""
        ...

    @property
    def has_writes(self) -> bool:
        """Whether anything is buffered."""
        ...

    def commit(self) -> None:
        """Write the buffer as one atomic batch, not durable yet.

        Raises:
            StorageError: the batch may or may not have been written; the process must stop.
        """
        ...

    def sync(self) -> None:
        """Make all commits before this call durable; blocks, allowed from any thread.

        Raises:
            StorageError: the last commits may or may not be durable; the process must stop.
        """
        ...

    def close(self) -> None:
        """Release the disk; buffered writes are dropped."""
        ...


def scan_all(store: Store, start: bytes, stop: bytes, page_rows: int = 10_000) -> Iterator[Row]:
    """Yield all rows with `start <= row < stop` in order; at most `page_rows` are in memory at a time.

    Rows may be changed or deleted meanwhile.

    Raises:
        StorageError: the disk could not be read.
    """
    while True:
        found = store.scan(start, stop, page_rows)
        yield from found
        if is_whole(found, page_rows):
            return
        start = found[-1][0] + b"\0"


def overlaid_keys(committed: list[bytes], buffered: dict[bytes, bytes | None], reverse: bool) -> list[bytes]:
    """Return sorted row keys after buffered writes; a buffered None is a deletion."""
    return sorted([row for row in {*committed, *buffered} if buffered.get(row, b"") is not None], reverse=reverse)


def overlaid(disk: Iterator[Row], buffered: list[tuple[bytes, bytes | None]]) -> Iterator[Row]:
    """Merge two sorted sequences; a buffered row hides the one on disk, and a buffered None is a deletion."""
    waiting = iter(buffered)
    pending = next(waiting, None)
    for row, value in disk:
        while pending is not None and pending[0] < row:
            if pending[1] is not None:
                yield pending[0], pending[1]
            pending = next(waiting, None)
        if pending is not None and pending[0] == row:
            continue
        yield row, value
    while pending is not None:
        if pending[1] is not None:
            yield pending[0], pending[1]
        pending = next(waiting, None)
