"""`Content`: what a key shows at one time, divided into the parts that an undo compares.

A *part* is a member of a set or board, or any other value, in the key itself or in a field of a map. The siblings of a
register are one part.
"""

from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms, wall_ms_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.expiries import Expiries
from crdtkv.crdt.intents import writers_in
from crdtkv.crdt.slots import Slots, shown_dots
from crdtkv.encoding import cbor
from crdtkv.ids import printable
from crdtkv.transfer.lifetimes import Expiry, is_same, part_expiries
from crdtkv.transfer.record_commit import FieldPath
from crdtkv.transfer.records import CUTOFF, Record, record_of, values_in, with_cutoff

WITH_MEMBERS = ("set", "rwset", "gset", "board")
_BLENDING = ("counter", "maxreg", "minreg", "hll")


class Place(NamedTuple):
    """Where a part is in its key; `member` is encoded, and empty for a value without members."""

    path: FieldPath = ()
    member: bytes = b""

    def __str__(self) -> str:
        words = [f"field {printable(name)}" for name in self.path[1::2]]
        return ", ".join([*words, f"member {_shown(self.member)}"] if self.member else words) or "value"


class Part(NamedTuple):
    """A value, the `writes` that made it, and its `record` unless it is a member. That of a set has the value None."""

    value: Any
    expiry: Expiry
    writes: frozenset[Any]
    record: Record | None = None
    #: The part with its own expiry, if the cutoff hides that. It applies again when the key is renewed.
    uncut: "Part | None" = None
    #: Whether it is a number or sketch whose writes expire at different times. One write cannot bring that back.
    is_blended: bool = False
    #: Whether it has increments, which go on from whatever value they find.
    is_counted: bool = False

    def __str__(self) -> str:
        if type(self.value) is tuple:
            return " | ".join(map(_shown, self.value))
        return "present" if self.value is None else repr(self.record["value"] if self.record else self.value)


class Content(NamedTuple):
    """The parts of a key, and the expiry that `expire` gave it, which theirs include."""

    parts: dict[Place, Part]
    cutoff: Expiry = None

    def agrees(self, other: "Content", place: Place) -> bool:
        """Return whether both have the same value and expiry in a place, whatever the cutoffs of collections are."""
        mine, theirs = self.parts.get(place), other.parts.get(place)
        if mine is None or theirs is None or mine.value != theirs.value:
            return mine is theirs
        if is_same(mine.expiry, theirs.expiry):
            return True
        if place == Place():
            return False
        if mine.writes == theirs.writes and not is_same(self.cutoff, other.cutoff):
            return True  # a cutoff hides the part's own expiry
        return mine.expiry == self.cutoff and theirs.expiry == other.cutoff

    def to_write(self, place: Place) -> Part | None:
        """Return a part with the expiry that a write must give it."""
        part = self.parts.get(place)
        return part.uncut if part and part.uncut and part.expiry == self.cutoff else part

    def own_expiry(self, place: Place) -> Expiry:
        """Return when a part of a stored entry would expire without the cutoff."""
        part = self.parts[place]
        return part.uncut.expiry if part.uncut else None if part.expiry == self.cutoff else part.expiry

    def continues(self, earlier: "Content", place: Place) -> bool:
        """Return whether a place was not written since an earlier content, not even with an equal value."""
        part = self.parts.get(place)
        return self.agrees(earlier, place) and (part is None or part.writes == earlier.parts[place].writes)

    def differences(self, other: "Content") -> set[Place]:
        """Return the places in which the two do not agree."""
        return {place for place in self.parts.keys() | other.parts.keys() if not self.agrees(other, place)}

    def equals(self, other: "Content") -> bool:
        """Return whether all parts and the cutoffs agree."""
        return is_same(self.cutoff, other.cutoff) and not self.differences(other)


def content_at(stored: Entry, at_s: float) -> Content:
    """Return what a stored entry shows at a Unix time."""
    seen = stored.at(from_wall_ms(int(1000 * at_s)))
    content = content_of(seen.state, seen.expiries, with_cutoff({}, stored).get(CUTOFF))
    if content.cutoff is not None and stored.own_expiries:
        for place, own in _parts((), seen.state, stored.own_expiries):
            if place != Place() and own.expiry is not None and own.expiry > content.cutoff:
                content.parts[place] = content.parts[place]._replace(uncut=own)
            content.parts[place] = content.parts[place]._replace(is_blended=own.is_blended)
    return content


def content_of(state: Any, expiries: Expiries, cutoff: Expiry) -> Content:
    """Return the content of a visible state, or of None."""
    parts = {} if state is None or state.is_empty else dict(_parts((), state, expiries))
    return Content(parts, cutoff if parts else None)


def traceless_writes(before: CausalContext, seen: CausalContext, now: Content) -> int:
    """Count the writes since a context that no part shows. No entry says what a remove named."""
    shown = {dot for part in now.parts.values() for dot in part.writes if isinstance(dot, Dot) and dot not in before}
    return sum(max(0, seen.highest(actor) - before.highest(actor)) for actor in writers_in(seen)) - len(shown)


def has_rival(known: CausalContext, last: Dot | None, seen: CausalContext, others: Iterable[Part]) -> bool:
    """Return whether a write may have been concurrent with ours, and shows in none of the parts that we left alone.

    We have read or made the `known` writes. Later ones by the actor of our `last` dot have seen ours.
    """
    shown = {dot for part in others for dot in part.writes}
    ends = {actor: seen.highest(actor) for actor in writers_in(seen)} | dict([last] if last else [])
    dots = (Dot(actor, number + 1) for actor, end in ends.items() for number in range(known.vector[actor], end))
    return any(dot not in known and dot not in shown for dot in dots)


def write_count(seen: CausalContext) -> int:
    """Count the writes of a context."""
    return sum(map(seen.highest, writers_in(seen)))


def _parts(path: FieldPath, state: Any, expiries: Expiries) -> Iterator[tuple[Place, Part]]:
    kind = state.type_tag
    if kind == "map":
        for field, inner in state.shown():
            yield from _parts((*path, *field), inner, expiries)
    elif kind == "board":
        for member, expiry in part_expiries(state, expiries).items():
            score = state.scores[member]
            writes = frozenset([*score.sets, *_counted(score.slots)])
            part = Part(score.value, expiry, writes, is_blended=_end_apart(writes, expiries))
            yield Place(path, member), part._replace(is_counted=len(writes) > len(score.sets))
    elif kind in WITH_MEMBERS:
        for member, expiry in part_expiries(state, expiries).items():
            yield Place(path, member), Part(None, expiry, frozenset(state.groups[member]))
    elif kind == "bcounter":
        if state.value:  # it cannot be deleted, and one that was never written reads 0 too
            used = sum(share.used for share in state.shares.values())  # its dots also change when rights move
            yield Place(path), Part(state.value, None, frozenset([used]), record_of("", state), is_counted=True)
    else:
        record = record_of("", state, expiries)
        value = tuple(values_in(record)) if kind in ("register", "lww") else record.get("sketch", record["value"])
        writes = frozenset(_counted(state.slots) if kind == "counter" else state.dots())
        is_blended = kind in _BLENDING and _end_apart(writes, expiries)
        expiry = record.pop("expires_at_s", None)
        yield Place(path), Part(value, expiry, writes, record, is_blended=is_blended, is_counted=kind == "counter")


def _end_apart(writes: Iterable[Dot], expiries: Expiries) -> bool:
    ends = [wall_ms_of(expiries[dot]) / 1000 if dot in expiries else None for dot in writes]
    return not all(is_same(ends[0], end) for end in ends)


def _counted(slots: Slots) -> list[Dot]:
    return [dot for actor in slots for dot in shown_dots(slots, actor)]


def _shown(encoded: bytes) -> str:
    return repr(cbor.decode_value(encoded))
