"""Large states, part by part: the cost of an operation on one part must not depend on all the others.

A state of many parts (the elements of a set, the fields of a map) keeps the encoding of each part once it is made, and
passes it on to the states that are made from it. Merging a delta only touches the parts in it. From `CHUNKED_PARTS` on
the parts are stored in chunks, which states share (`part_chunks`): then a merge does not even copy them.

A dot never moves to another part. So the states that are made from one another share one index of dots (`part_index`).
While some parts are not parsed, a few dots are searched in the bytes: every type encodes one as actor and counter.
What queries need of the whole, such as the number of visible parts, is computed once and then updated by merges.
"""

from collections.abc import Callable, Iterable, Mapping, Set
from typing import Any, ClassVar, Generic, Self, TypeVar

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.chunk import Chunk
from crdtkv.crdt.item_scan import highest_number
from crdtkv.crdt.part_chunks import PartChunks
from crdtkv.crdt.part_index import PartIndex
from crdtkv.encoding import cbor
from crdtkv.ids import Actor

K = TypeVar("K")
S = TypeVar("S")

#: A context of at most this many dots, or half as many as the state has parts, is treated as that of a delta.
FEW_DOTS = 256
#: The number of parts from which on they are stored in chunks.
CHUNKED_PARTS = 64
#: The most dots that are searched in the bytes; each takes a pass over them.
SEARCHED_DOTS = 16


class Unexpired:
    """A state without what has expired from `since` up to `until`, given `expiries`; None if nothing has."""

    __slots__ = ("expiries", "since", "state", "until")

    def __init__(self, expiries: object, since: HybridTimestamp, until: HybridTimestamp, state: Any) -> None:
        self.expiries = expiries
        self.since = since
        self.until = until
        self.state = state


class Lasting:
    """How many parts of a state a reader sees, and how many are `kept`, once all of `expiries` have passed."""

    __slots__ = ("expiries", "kept", "shown")

    def __init__(self, expiries: object, shown: int, kept: int) -> None:
        self.expiries = expiries
        self.shown = shown
        self.kept = kept


class Parts(Generic[K, S]):
    """States by key; immutable except for results that are computed on first use."""

    #: The number of items of a part in the wire form.
    part_width: ClassVar[int] = 2
    __slots__ = ("_ceiling", "_count", "_encoded", "_index", "_latest", "lasting", "parts", "passes", "unexpired")

    def __init__(self, parts: Mapping[K, S] | None = None) -> None:
        self.parts: Mapping[K, S] = parts or {}
        self._encoded: dict[K, bytes] = {}
        self._index: PartIndex[K] | None = None
        self._count: int | None = None
        self._latest: HybridTimestamp | None = None
        self._ceiling: HybridTimestamp | None = None
        #: Kept here for `expiries` and `queries`, so that they live as long as the state.
        self.lasting: Lasting | None = None
        self.unexpired: Unexpired | None = None
        #: How often all parts were counted or ranked.
        self.passes = 0

    @property
    def is_blank(self) -> bool:
        """Whether the state keeps nothing, not even traces of removed values."""
        return not self.parts

    @property
    def chunked(self) -> PartChunks[K, S] | None:
        """The parts in chunks, None if there are few; divided on first use."""
        parts = self.parts
        if not isinstance(parts, PartChunks):
            if len(parts) < CHUNKED_PARTS:
                return None
            parts = self.parts = PartChunks.of(parts, self._encoded)
            self._encoded = {}
        return parts

    @property
    def count(self) -> int:
        """The number of parts that a reader sees."""
        if self._count is None:
            self.passes += 1
            parts = self.parts
            if isinstance(parts, PartChunks):
                self._count = sum([sum(map(self._is_shown, chunk.passing_states())) for chunk in parts.chunks])
            else:
                self._count = sum(map(self._is_shown, parts.values()))
        return self._count

    @property
    def is_empty(self) -> bool:
        """Whether a reader sees no part."""
        if self._count is not None:
            return not self._count
        parts = self.parts
        if isinstance(parts, PartChunks):
            opened = [chunk for chunk in parts.chunks if not chunk.packed_bytes]
            if any(self._is_shown(chunk.state_at(0)) for chunk in opened + parts.chunks):
                return False
        return not any(map(self._is_shown, parts.values()))

    def shows(self, key: K) -> bool:
        """Return whether a reader sees a part."""
        part = self.parts.get(key)
        return part is not None and self._is_shown(part)

    def only(self, keys: Iterable[K]) -> Self:
        """Return the state with only these parts."""
        return type(self)({key: part for key in keys if (part := self.parts.get(key)) is not None})

    def held_of(self, dots: Set[Dot]) -> set[Dot]:
        """Return those of some dots that the state holds."""
        return {dot for key in self.containing(dots) for dot in self._dots_in(self.parts[key]) if dot in dots}

    def containing(self, dots: Set[Dot]) -> list[K]:
        """Return the keys of the parts that contain one of these dots."""
        if not dots:
            return []
        chunked = self.chunked
        if chunked is None:
            return [key for key, part in self.parts.items() if not dots.isdisjoint(self._dots_in(part))]
        if self._index is None and len(dots) <= SEARCHED_DOTS and not chunked.is_parsed:
            wanted, encode = [cbor.encode_flat([dot.actor, dot.counter])[1:] for dot in dots], self._encode_part
            keys = {key for chunk in chunked.chunks for one in wanted for key in chunk.keys_with(one, encode)}
        else:
            if self._index is None or self._index.is_stale:
                self._index = PartIndex((dot, key) for key, part in self.parts.items() for dot in self._dots_in(part))
            keys = self._index.parts_of(dots)
        found = [(key, self.parts.get(key)) for key in keys]
        return [key for key, part in found if part is not None and not dots.isdisjoint(self._dots_in(part))]

    def dots_of_delta(self, other: "Parts[K, S]", theirs: CausalContext) -> frozenset[Dot] | None:
        """Return the dots that another state has seen, None if it is too large to count as a delta of this one."""
        few = max(FEW_DOTS, len(self.parts) // 2)
        return theirs.few(few) if len(other.parts) <= few else None

    def without(self, dots: frozenset[Dot]) -> Self:
        """Return the state without the values of these dots."""
        if isinstance(self.parts, PartChunks) and len(dots) <= len(self.parts) // 2:
            return self._with({key: self._less(self.parts[key], dots) for key in self.containing(dots)})
        left = [(key, self._less(part, dots)) for key, part in self.parts.items()]
        return type(self)({key: part for key, part in left if part is not None})

    def without_older(self, timestamp: HybridTimestamp) -> Self | None:
        """Return None: no type with parts drops older versions."""
        return None

    def to_wire(self) -> list[object]:
        """Return the wire forms of all parts, sorted by key, one after the other."""
        return [item for key in sorted(self.parts) for item in self._part_to_wire(key, self.parts[key])]  # type: ignore[type-var]

    def encode(self) -> list[bytes]:
        """Return the pieces of the encoding of `to_wire`; those of unchanged chunks are the same objects."""
        head = cbor.array_head(len(self.parts) * self.part_width)
        chunked = self.chunked
        if chunked is not None:
            return [head, *(chunk.encoded(self._encode_part) for chunk in chunked.chunks)]
        encoded, fresh = self._encoded, [head]
        for key in sorted(self.parts):  # type: ignore[type-var]
            part = encoded.get(key)
            if part is None:
                part = encoded[key] = self._encode_part(key, self.parts[key])
            fresh.append(part)
        return [b"".join(fresh)]

    def counters(self) -> dict[Actor, set[int]]:
        """Return the dots of a state in chunks, by actor."""
        chunked = self.chunked
        assert chunked is not None
        found: dict[Actor, set[int]] = {}
        for chunk in chunked.chunks:
            chunk.dots = chunk.dots or cbor.encode(self._counters_in(chunk))
            for actor, counters in cbor.decode_own(chunk.dots).items():
                found.setdefault(actor, set()).update(counters)
        return found

    def newest_or_up_to(self, limit: HybridTimestamp) -> HybridTimestamp:
        """Return the highest timestamp in any part; or a higher one, up to `limit`, if that saves parsing."""
        parts = self.parts
        if self._latest is None and isinstance(parts, PartChunks) and not parts.is_parsed:
            if self._ceiling is None:
                self._ceiling = max(map(highest_number, self.encode()))
            if self._ceiling <= limit:
                return self._ceiling
        return self._newest()

    def share_results(self, equal: Any, only_small: bool) -> None:
        """Give an equal state what is known of the whole; with `only_small`, nothing that grows with the state."""
        equal._count, equal._latest, equal._ceiling = self._count, self._latest, self._ceiling

    def _counters_in(self, chunk: Chunk[K, S]) -> dict[Actor, list[int]]:
        found: dict[Actor, list[int]] = {}
        for part in chunk.passing_states():
            for dot in self._dots_in(part):
                found.setdefault(dot.actor, []).append(dot.counter)
        return found

    def _newest(self) -> HybridTimestamp:
        """Return the highest timestamp in any part, 0 if there is none."""
        if self._latest is None:
            chunked = self.chunked
            if chunked is None:
                self._latest = max(map(self._newest_in, self.parts.values()), default=0)
            else:
                self._latest = max((chunk.newest(self._newest_in) for chunk in chunked.chunks), default=0)
        return self._latest

    def _joined(
        self,
        mine: CausalContext,
        other: "Parts[K, S]",
        theirs: CausalContext,
        join: Callable[[K, S | None, S | None], S | None],
    ) -> Self:
        """Join part by part; return the state, without the parts for which `join` returns None."""
        told = self.dots_of_delta(other, theirs)
        if told is None:
            # A part that is equal on both sides stays as it is, with its encoding.
            unmatched = dict(self.parts.items())  # a lookup in chunks takes several times as long
            changed = [key for key, part in other.parts.items() if unmatched.pop(key, None) != part]
            changed += unmatched
            return self._with({key: join(key, self.parts.get(key), other.parts.get(key)) for key in changed})
        changes: dict[K, S | None] = {}
        elsewhere = {dot for dot in told if dot in mine}
        for key, part in other.parts.items():
            own = self.parts.get(key)
            if own is not None:
                elsewhere.difference_update(self._dots_in(own))
            changes[key] = join(key, own, part)
        for key in self.containing(elsewhere):
            changes[key] = join(key, self.parts[key], other.parts.get(key))
        return self._with(changes)

    def _with(self, changes: Mapping[K, S | None]) -> Self:
        """Return the state with these changes; a part that changes to None is removed."""
        chunked = self.chunked
        if chunked is None:
            kept = {key: part for key, part in self.parts.items() if key not in changes}
            kept.update((key, part) for key, part in changes.items() if part is not None)
            result = type(self)(kept)
            result._encoded = {key: encoded for key, encoded in self._encoded.items() if key not in changes}
            return result
        result = type(self)(chunked.changed(changes))
        self._hand_down(result, changes)
        index = result._index = self._index
        if index is not None:
            index.add((dot, key) for key, part in changes.items() if part is not None for dot in self._dots_in(part))
        return result

    def _hand_down(self, result: Any, changes: Mapping[K, S | None]) -> None:
        """Update what is known of the whole for `result`, the state with these changes."""
        count, latest, ceiling = self._count, self._latest, self._ceiling
        if count is None and latest is None and ceiling is None:
            return
        replaced = [part for key in changes if (part := self.parts.get(key)) is not None]
        added = [part for part in changes.values() if part is not None]
        if count is not None:
            result._count = count - sum(map(self._is_shown, replaced)) + sum(map(self._is_shown, added))
        if ceiling is not None:
            result._ceiling = max([ceiling, *map(self._newest_in, added)])
        if latest is not None:
            newest = max(map(self._newest_in, added), default=0)
            if newest >= latest or max(map(self._newest_in, replaced), default=0) < latest:
                result._latest = max(latest, newest)

    def _dots_in(self, part: S) -> Iterable[Dot]:
        raise NotImplementedError

    def _less(self, part: S, dots: frozenset[Dot]) -> S | None:
        """Return a part without the values of these dots, None if nothing is left."""
        raise NotImplementedError

    def _is_shown(self, part: S) -> bool:
        return True

    def _newest_in(self, part: S) -> HybridTimestamp:
        return 0

    def _encode_part(self, key: K, part: S) -> bytes:
        return b"".join(map(cbor.encode, self._part_to_wire(key, part)))

    def _part_to_wire(self, key: K, part: S) -> tuple[object, ...]:
        raise NotImplementedError
