"""`Ranking`: the visible members of a board in order, so that a rank or a top ten does not sort the board.

A ranking is built on first use and is immutable. A changed board gets a changed ranking that shares most of its chunks.
It is never stored or sent.

There are two orders. The native one has the highest score first and breaks ties by encoding. The one `by_text` is that
of Redis: the lowest score first, and ties by the bytes of the member's text.
"""

import math
from collections.abc import Iterable
from functools import partial
from typing import Any, Final

from crdtkv.crdt.chunk import PartForm
from crdtkv.crdt.number import MAX_WHOLE, Number
from crdtkv.crdt.part_chunks import PartChunks
from crdtkv.encoding import cbor
from crdtkv.encoding.json_text import json_text
from crdtkv.errors import CrdtkvError

Scored = tuple[bytes, Number]
#: The memory of a member in an open chunk.
_MEMBER_BYTES: Final = 400


class Ranking:
    """Members with their scores by sort key: `(score, 0, text, member)`, so that `(score, 1)` follows all ties."""

    __slots__ = ("_by_text", "_sorted")

    def __init__(self, by_text: bool, chunks: PartChunks[Any, Scored] | None = None) -> None:
        self._by_text = by_text
        self._sorted: PartChunks[Any, Scored] = PartChunks([]) if chunks is None else chunks

    def __len__(self) -> int:
        return len(self._sorted)

    def changed(self, removed: Iterable[Scored], added: Iterable[Scored]) -> "Ranking":
        """Return the ranking without some members and with others; a member whose score changes is in both."""
        changes: dict[Any, Scored | None] = {_key(self._by_text, one): None for one in removed}
        for one in added:
            changes[_key(self._by_text, one)] = one
        return Ranking(self._by_text, self._sorted.changed(changes)) if changes else self

    def rank(self, scored: Scored) -> int:
        """Return the position of a member that has this score."""
        return self._sorted.count_below(_key(self._by_text, scored))

    def span(self, low: Number, high: Number) -> tuple[int, int]:
        """Return the first and the end position of the scores from `low` to `high`, both inclusive."""
        first, last = (low, high) if self._by_text else (-high, -low)
        start = self._sorted.count_below((first, 0))
        return start, max(start, self._sorted.count_below((last, 1)))

    def between(self, start: int, stop: int) -> list[Scored]:
        """Return the members from one position up to, but excluding, another."""
        return self._sorted.between(start, stop)

    def packed(self) -> "Ranking":
        """Return an equal ranking in packed chunks."""
        pieces = [chunk.encoded(_encoded) for chunk in self._sorted.chunks]
        form = PartForm(2, 2, partial(_keys_in, self._by_text), _scored_in)
        return Ranking(self._by_text, self._sorted.packed(form, pieces))

    def memory_bytes(self, is_packed: bool) -> int:
        """Estimate the memory of the packed chunks, or of the open ones."""
        chunks = [chunk for chunk in self._sorted.chunks if bool(chunk.packed_bytes) == is_packed]
        return sum([chunk.packed_bytes or _MEMBER_BYTES * chunk.length for chunk in chunks])


def _key(by_text: bool, scored: Scored) -> tuple[Number, int, bytes, bytes]:
    member, score = scored
    return (score, 0, _text_of(member), member) if by_text else (-score, 0, b"", member)


def _encoded(_: Any, scored: Scored) -> bytes:
    member, score = scored
    # The increments of several nodes may add up to more than a CBOR integer holds.
    return cbor.encode_flat([member, str(score) if type(score) is int and abs(score) > MAX_WHOLE else score])[1:]


def _scored_in(items: list[Any]) -> list[Any]:
    return [*zip(items[::2], [int(score) if type(score) is str else score for score in items[1::2]], strict=True)]


def _keys_in(by_text: bool, items: list[Any]) -> list[Any]:
    return [_key(by_text, scored) for scored in _scored_in(items)]


def is_bound(item: Any) -> bool:
    """Return whether a wire item can limit a range of scores; it may be infinite."""
    return type(item) is int or (type(item) is float and not math.isnan(item))


def _text_of(member: bytes) -> bytes:
    """Return a string member's bytes, and any other member as JSON."""
    if member and 0x40 <= member[0] < 0x78 and member[0] & 0x1F < 24:  # a short string has a head of one byte
        return member[1:]
    try:
        value = cbor.decode_value(member)
        if isinstance(value, bytes):
            return value
        return (value if isinstance(value, str) else json_text(value)).encode()
    except (CrdtkvError, ValueError):  # nodes store members without decoding them
        return member
