"""`PartChunks`: the parts of a large state, sorted, in chunks that successive states share.

A change of one part of a large state must not copy the state. So its parts are stored in chunks of at most
`CHUNK_PARTS`. A changed state has new chunks where something changed, and shares all others with the state it was made
from. Results about a whole chunk, above all its encoding, are computed once and shared with it. So unchanged bytes are
the same object, which the store recognizes when it writes (`storage.patch_format`).

Chunk boundaries depend on the history of a state; nothing that leaves this node may depend on them.
"""

from bisect import bisect_left, bisect_right
from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from itertools import accumulate
from typing import Any, Generic, TypeVar

from crdtkv.crdt.chunk import Chunk, PartForm, divided
from crdtkv.crdt.item_scan import after_head, after_items, argument_at
from crdtkv.crdt.part_views import PartItems, PartValues

K = TypeVar("K", bound=Any)  # of one type that has an order
S = TypeVar("S")

CHUNK_PARTS = 256


class PartChunks(Mapping[K, S], Generic[K, S]):
    """Parts by key, immutable; iteration is in the order of keys."""

    __slots__ = ("_firsts", "_known_starts", "_length", "chunks")

    def __init__(self, chunks: list[Chunk[K, S]], firsts: list[Any] | None = None, length: int = 0) -> None:
        """Wrap chunks; a caller that knows their first keys and the number of parts saves a pass over them."""
        if firsts is None:
            firsts, length = [chunk.first for chunk in chunks], sum([chunk.length for chunk in chunks])
        self.chunks = chunks
        self._firsts: list[Any] = firsts
        self._length = length
        self._known_starts: list[int] | None = None

    @property
    def _starts(self) -> list[int]:
        """The position of the first part of each chunk, and the length."""
        if self._known_starts is None:
            self._known_starts = [0, *accumulate([chunk.length for chunk in self.chunks])]
        return self._known_starts

    @classmethod
    def of(cls, parts: Mapping[K, S], encodings: Mapping[K, bytes]) -> "PartChunks[K, S]":
        """Divide parts into chunks; known encodings are reused."""
        keys: list[Any] = sorted(parts)
        return cls(divided(keys, [parts[key] for key in keys], [encodings.get(key) for key in keys], CHUNK_PARTS))

    @property
    def is_parsed(self) -> bool:
        """Whether a pass over all parts would parse nothing."""
        return all(chunk.is_parsed for chunk in self.chunks)

    def packed(self, form: PartForm, pieces: list[bytes]) -> "PartChunks[K, S]":
        """Return a packed copy; `pieces` begin with the encodings of the chunks."""
        chunks = [chunk.packed(form, pieces[number]) for number, chunk in enumerate(self.chunks)]
        return PartChunks(chunks, self._firsts, self._length)

    def changed(self, changes: Mapping[K, S | None]) -> "PartChunks[K, S]":
        """Return the parts with these changes; a part that changes to None is removed."""
        if not self.chunks:
            return PartChunks.of({key: state for key, state in changes.items() if state is not None}, {})
        by_chunk: dict[int, list[tuple[K, S | None]]] = {}
        for change in changes.items():
            by_chunk.setdefault(max(0, bisect_right(self._firsts, change[0]) - 1), []).append(change)
        chunks, firsts, length = self.chunks.copy(), self._firsts.copy(), self._length
        for number in sorted(by_chunk, reverse=True):  # so that earlier chunks keep their numbers
            old = chunks[number]
            new = old.changed(by_chunk[number], CHUNK_PARTS)
            chunks[number : number + 1] = new
            firsts[number : number + 1] = [chunk.first for chunk in new]
            length += sum([chunk.length for chunk in new]) - old.length
        return PartChunks(chunks, firsts, length)

    def count_below(self, key: K) -> int:
        """Return the number of parts with a smaller key."""
        number = bisect_right(self._firsts, key) - 1
        return self._starts[number] + bisect_left(self.chunks[number].keys, key) if number >= 0 else 0

    def between(self, start: int, stop: int) -> list[S]:
        """Return the parts from one position up to, but excluding, another; neither may be negative."""
        found: list[S] = []
        for number in range(bisect_right(self._starts, start) - 1, len(self.chunks)):
            first = self._starts[number]
            if first >= stop:
                break
            found += self.chunks[number].states[max(0, start - first) : stop - first]
        return found

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, key: K) -> S:
        number = bisect_right(self._firsts, key) - 1
        if number >= 0:
            chunk = self.chunks[number]
            at = bisect_left(chunk.keys, key)
            if at < chunk.length and chunk.keys[at] == key:
                return chunk.state_at(at)
        raise KeyError(key)

    def __iter__(self) -> Iterator[K]:
        for chunk in self.chunks:
            yield from chunk.keys

    def values(self) -> ValuesView[S]:
        """Return the parts, sorted by key."""
        return PartValues(self)

    def items(self) -> ItemsView[K, S]:
        """Return the pairs of key and part, sorted by key."""
        return PartItems(self)


def packed_at(data: bytes, at: int, form: PartForm) -> tuple[PartChunks[Any, Any], int]:
    """Return the parts of an encoded array in packed, half-full chunks, and where it ends."""
    chunks: list[Chunk[Any, Any]] = []
    left, at = argument_at(data, at) // form.width, after_head(data, at)
    while left:
        length = min(left, CHUNK_PARTS // 2)
        first = form.keys([data[at : after_items(data, at, form.width)]])[0]
        end = after_items(data, at, length * form.width)
        chunks.append(Chunk(first, length, form, data[at:end]))
        left, at = left - length, end
    return PartChunks(chunks), at
