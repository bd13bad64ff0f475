"""Flat row lists in messages, and the row layout of `WriteReplicas`, which no other module knows.

A row is `id, identity, entry, supersede_before, record, base_digest, newest`. Rows are concatenated into one list
because that decodes faster than a list of lists.
"""

from collections.abc import Iterator
from typing import Any, Final

from crdtkv.errors import ProtocolError
from crdtkv.wire.node_messages import WriteReplicas

_WRITE_TYPES: Final = (int, bytes, bytes, int, bytes, bytes, int)
WRITE_WIDTH: Final = len(_WRITE_TYPES)


class WriteRow:
    """One write of a `WriteReplicas`."""

    __slots__ = ("base_digest", "entry", "id", "identity", "newest", "record", "supersede_before")

    def __init__(self, row: tuple[Any, ...]) -> None:
        self.id, self.identity, self.entry, self.supersede_before, self.record, self.base_digest, self.newest = row


def append_write(
    rows: list[object],
    number: int,
    identity: bytes,
    entry: bytes,
    supersede_before: int,
    record: bytes,
    base_digest: bytes,
    newest: int,
) -> None:
    """Append one write to the rows of a message."""
    rows.extend((number, identity, entry, supersede_before, record, base_digest, newest))


def writes_in(message: WriteReplicas) -> list[WriteRow]:
    """Return the writes of a message.

    Raises:
        ProtocolError: it is malformed.
    """
    return [WriteRow(row) for row in rows_of(message.rows, _WRITE_TYPES)]


def write_ids(message: WriteReplicas) -> list[Any]:
    """Return the request id of each write, unchecked."""
    return message.rows[::WRITE_WIDTH]


def write_identities(message: WriteReplicas) -> list[Any]:
    """Return the identity of each write, unchecked."""
    return message.rows[1::WRITE_WIDTH]


def write_bytes(message: WriteReplicas, overhead: int) -> int:
    """Return the size of all keys and entries, plus `overhead` bytes per write."""
    rows: list[Any] = message.rows
    identities, entries = rows[1::WRITE_WIDTH], rows[2::WRITE_WIDTH]
    return overhead * len(entries) + sum(map(len, identities)) + sum(map(len, entries))


def split_writes(message: WriteReplicas) -> list[WriteReplicas]:
    """Return the two halves of a message, or nothing if it has only one write."""
    middle = len(message.rows) // WRITE_WIDTH // 2 * WRITE_WIDTH
    return [WriteReplicas(message.rows[:middle]), WriteReplicas(message.rows[middle:])] if middle else []


def rows_of(items: list[object], types: tuple[type, ...]) -> Iterator[tuple[Any, ...]]:
    """Return the rows of a flat list, whose columns have these types.

    Raises:
        ProtocolError: it is malformed.
    """
    width = len(types)
    if len(items) % width:
        raise _malformed(types)
    column = 0
    for item in items:
        kind = types[column]
        if type(item) is not kind:
            raise _malformed(types)
        if kind is int and item < 0:  # type: ignore[operator]
            raise ProtocolError("a number is out of range")
        column = column + 1 if column + 1 < width else 0
    rows = iter(items)
    return zip(*[rows] * width, strict=True)


def _malformed(types: tuple[type, ...]) -> ProtocolError:
    return ProtocolError(f"rows of {len(types)} items are expected: {', '.join(kind.__name__ for kind in types)}")
