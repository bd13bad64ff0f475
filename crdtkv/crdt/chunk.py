"""`Chunk`: some consecutive parts of a large state (`part_chunks`), parsed only as far as they are used.

A *packed* chunk holds nothing but its encoding and a few results, which is a tenth of the memory of its objects. The
first lookup *opens* it: its keys are decoded. Each part is parsed when it is needed, and a changed chunk keeps the
bytes of the others. So every part has an object or an encoding, or both.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable
from typing import Any, Generic, TypeVar, cast

from crdtkv.crdt.item_scan import after_items, split
from crdtkv.encoding import cbor

K = TypeVar("K", bound=Any)  # of one type that has an order
S = TypeVar("S")
_FromItems = Callable[[list[Any]], list[Any]]


class PartForm:
    """How parts are read back: each is `width` items, of which the first `key_width` determine its key."""

    __slots__ = ("_key_width", "_keys_in", "_states_in", "width")

    def __init__(self, width: int, key_width: int, keys_in: _FromItems, states_in: _FromItems) -> None:
        self.width = width
        self._key_width = key_width
        self._keys_in = keys_in
        self._states_in = states_in

    def keys(self, parts: list[bytes]) -> list[Any]:
        """Decode the keys of some parts, and nothing else."""
        heads = b"".join([part[: after_items(part, 0, self._key_width)] for part in parts])
        return self._keys_in(cbor.decode_own(cbor.array_head(len(parts) * self._key_width) + heads))

    def states(self, encoded: bytes, parts: int) -> list[Any]:
        """Parse so many consecutive parts."""
        return self._states_in(cbor.decode_own(cbor.array_head(parts * self.width) + encoded))


class Chunk(Generic[K, S]):
    """One part or more, sorted by key; immutable except for results that are computed on first use."""

    __slots__ = (
        "_encodings", "_form", "_keys", "_least", "_newest", "_states", "_whole", "dots", "first", "for_readers",
        "length",
    )  # fmt: skip

    def __init__(self, first: Any, length: int, form: PartForm | None, whole: bytes | None) -> None:
        self.first = first
        self.length = length
        #: None once all parts are parsed.
        self._form = form
        self._whole = whole
        self._keys: list[Any] = []
        self._states: list[Any] = []
        self._encodings: list[bytes | None] = []
        self._least: int | None = None
        self._newest: int | None = None
        #: Kept here for `Parts.counters` and `Map.for_readers`.
        self.dots = b""
        self.for_readers: list[Chunk[K, S]] | None = None

    @property
    def packed_bytes(self) -> int:
        """The size of a packed chunk, 0 for an open one."""
        return 0 if self._keys or self._whole is None else len(self._whole)

    @property
    def is_parsed(self) -> bool:
        """Whether all parts are known to have objects."""
        return self._form is None

    @property
    def keys(self) -> list[Any]:
        """The keys of all parts."""
        self._open()
        return self._keys

    @property
    def states(self) -> list[S]:
        """The states of all parts."""
        form = self._form
        if form is not None:
            self._open()
            unparsed = [cast(bytes, self._encodings[at]) for at, state in enumerate(self._states) if state is None]
            parsed = iter(form.states(b"".join(unparsed), len(unparsed)))
            self._states = [next(parsed) if state is None else state for state in self._states]
            self._form = None
        return self._states

    def state_at(self, at: int) -> S:
        """Return the state of one part."""
        form = self._form
        if form is not None:
            self._open()
            if self._states[at] is None:
                self._states[at] = form.states(cast(bytes, self._encodings[at]), 1)[0]
        return cast(S, self._states[at])

    def encoded(self, encode: Callable[[K, S], bytes]) -> bytes:
        """Return the encodings of all parts, one after the other; always the same object."""
        if self._whole is None:
            encodings = self._encodings
            for at, encoding in enumerate(encodings):
                if encoding is None:
                    encodings[at] = encode(self._keys[at], self._states[at])
            self._whole = b"".join(encodings)  # type: ignore[arg-type]
        return self._whole

    def keys_with(self, wanted: bytes, encode: Callable[[K, S], bytes]) -> list[K]:
        """Return the keys of the parts whose encodings contain some bytes."""
        if wanted not in self.encoded(encode):
            return []
        return [key for key, part in zip(self.keys, self._encodings, strict=True) if wanted in cast(bytes, part)]

    def newest(self, newest_of: Callable[[S], int]) -> int:
        """Return the highest result of `newest_of` over the parts."""
        if self._newest is None:
            self._newest = max(map(newest_of, self.passing_states()))
        return self._newest

    def least(self) -> int:
        """Return the lowest of parts that are numbers."""
        if self._least is None:
            self._least = min(cast("list[int]", self.passing_states()))
        return self._least

    def packed(self, form: PartForm, encoded: bytes) -> "Chunk[K, S]":
        """Return a packed copy, given the encoding; with no bytes, a copy that can only be packed again."""
        chunk: Chunk[K, S] = Chunk(self.first, self.length, form, encoded)
        chunk._least, chunk._newest, chunk.dots = self._least, self._newest, self.dots
        return chunk

    def changed(self, changes: Iterable[tuple[Any, S | None]], most: int) -> "list[Chunk[K, S]]":
        """Return the chunks of at most so many parts that replace this one: none, one or more."""
        self._open()
        keys, states, encodings = self._keys.copy(), self._states.copy(), self._encodings.copy()
        for key, state in changes:
            at = bisect_left(keys, key)
            is_there = at < len(keys) and keys[at] == key
            if state is None:
                if is_there:
                    del keys[at], states[at], encodings[at]
            elif is_there:
                states[at], encodings[at] = state, None
            else:
                keys.insert(at, key)
                states.insert(at, state)
                encodings.insert(at, None)
        return divided(keys, states, encodings, most, self._form)

    def _open(self) -> None:
        form, whole = self._form, self._whole
        if self._keys or form is None or whole is None:
            return
        parts = split(whole, form.width)
        self._keys, self._states, self._encodings = form.keys(parts), [None] * self.length, [*parts]

    def passing_states(self) -> list[S]:
        """Return `states`, but leave a packed chunk packed."""
        form, whole = self._form, self._whole
        if self._keys or form is None or whole is None:
            return self.states
        return form.states(whole, self.length)


def divided(
    keys: list[Any], states: list[Any], encodings: list[bytes | None], most: int, form: PartForm | None = None
) -> list[Chunk[Any, Any]]:
    """Return open chunks of these parts: one if they are at most so many, otherwise half-full ones."""
    if len(keys) > most:
        cuts = [slice(at, at + most // 2) for at in range(0, len(keys), most // 2)]
        return [divided(keys[cut], states[cut], encodings[cut], most, form)[0] for cut in cuts]
    if not keys:
        return []
    chunk: Chunk[Any, Any] = Chunk(keys[0], len(keys), form, None)
    chunk._keys, chunk._states, chunk._encodings = keys, states, encodings
    return [chunk]
