"""The value of a string or a field: the last value that was set, plus the increments that no set had seen.

A string is a register, and may have a counter of the same name beside it. Each version of the register holds the whole
value as its writer saw it, which is what Python programs read. A number is followed by a `Note`, from which a gateway
computes what that writer had not seen: increments in the siblings of other data centers, and in the counter.

The stored form is the CBOR tag 55799, the value, and the note as a second CBOR item. Clients of all releases ignore the
tag and the second item. A value without a note, such as text or the put of a Python program, hides all increments.

An increment leaves the counter in place: two data centers that each moved it into the register would overwrite each
other's share.
"""

import re
from fractions import Fraction
from typing import Final, NamedTuple, TypeVar

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt.counter import Counter
from crdtkv.crdt.register import Register, Version
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError
from crdtkv.resp.protocol.numbers import fraction, fractional_sum
from crdtkv.resp.stored.precedence import BLANK_NOTE, divided, leading
from crdtkv.resp.stored.trails import (
    Mark,
    Trail,
    Vector,
    extended,
    seen_of,
    taken_over,
    trail_from_wire,
    trail_to_wire,
    vector_of,
    written_at,
)
from crdtkv.resp.stored.values import shown_encoded, stored

_NUMBER: Final = re.compile(rb"(?:0|-?[1-9]\d{0,19})(?:\.\d{1,17})?|-0\.\d{1,17}")
_ZERO: Final = Fraction(0)
#: A note is a list, and so sorts from here on; the basis of a text (`precedence`) is a number.
_LIST: Final = b"\x80"

#: The actor of the versions that a draft has written, and that have no dot yet. It is about as long as that of a node.
ACTOR: Final = "draft.0000000000000000"

Marks = dict[str, Mark]
K = TypeVar("K")
V = TypeVar("V", Mark, int)


class Note(NamedTuple):
    """What the writer of a number knew.

    `set_at` is the timestamp of the last set, 0 if it is this write. `included` is the sum of the increments in the
    value. By data center, `totals` count all increments of the register, and `reset` those that a set has seen. By
    actor, `seen` are the increments of the counter that a set has seen. `trails` lead from `reset` to `totals`.
    `ended` is what the entry had seen when the number took the place of no value, or of one without a note.
    """

    set_at: int
    included: Fraction
    totals: Marks
    reset: Marks
    seen: Marks
    trails: dict[str, Trail]
    ended: Vector


_NOTHING: Final = Note(0, _ZERO, {}, {}, {}, {}, {})


class String(NamedTuple):
    """A value as Redis shows it, its encoding without a note, and the join of the notes of all siblings.

    `needs_counter` says that the value includes increments of the counter; `is_behind`, that no version shows it.
    `is_noted` says that the note is complete: the value had one, or was computed here.
    """

    text: bytes
    encoded: bytes
    note: Note
    needs_counter: bool = False
    is_behind: bool = False
    is_noted: bool = True


def is_number(text: bytes) -> bool:
    """Return whether a value is stored with a note."""
    return len(text) < 40 and _NUMBER.fullmatch(text) is not None


def has_note(register: Register) -> bool:
    """Return whether the value of a register may depend on the counter."""
    return any(divided(version.value)[1] >= _LIST for version in register.versions)


def text_of(register: Register | None, counter: Counter | None) -> bytes | None:
    """Return the text of `string_of`; this is faster for a value without a note."""
    if register is not None and len(register.versions) == 1 and not has_note(register):
        return shown_encoded(divided(register.versions[0].value)[0])
    string = string_of(register, counter)
    return None if string is None else string.text


def string_of(register: Register | None, counter: Counter | None) -> String | None:
    """Return the value of a key or field, None if it has none."""
    if register is None or register.is_empty:
        if counter is None or counter.is_empty:
            return None
        text = b"%d" % counter.value
        note = _NOTHING._replace(set_at=1, included=Fraction(counter.value))
        return String(text, stored(text), note, needs_counter=True, is_behind=True, is_noted=False)
    siblings = [(version, *_parsed(version)) for version in register.siblings()]
    note = _join([note for _, _, note in siblings if note is not None])
    candidates = leading(register.versions)
    siblings = [one for one in siblings if one[0] in candidates]
    winner, encoded, own = max(siblings, key=lambda one: one[0].timestamp if one[2] is None else one[2].set_at)
    text = shown_encoded(encoded)
    if own is None:
        return String(text, encoded, _after_set(note, counter)._replace(set_at=winner.timestamp), is_noted=False)
    unseen = _unseen(counter, note.seen)
    included = sum((share for _, share in unseen.values()), _ZERO)
    included += sum(total - note.reset.get(name, (0, 0))[1] for name, (_, total) in note.totals.items())
    is_behind = included != own.included
    if is_behind:
        text = fractional_sum(text, included - own.included)
    return String(text, stored(text), note._replace(set_at=own.set_at, included=included), bool(unseen), is_behind)


def overwritten(before: String | None, counter: Counter | None, encoded: bytes, read: CausalContext = EMPTY) -> String:
    """Return a string after a set, which has seen all of `before` and of the counter; `read` is the entry's context."""
    return String(shown_encoded(encoded), encoded, _after_set(_note_of(before, read), counter))


def incremented(before: String | None, text: bytes, read: CausalContext, datacenter: str, now_ms: int) -> String:
    """Return a string after an increment in a data center has made it `text`.

    Serial numbers begin at the time, so that they replace those of a key that was deleted.
    """
    before = before or String(b"0", stored(b"0"), _NOTHING._replace(set_at=1), is_noted=False)
    note, amount = _note_of(before, read), _exact(text) - _exact(before.text)
    mark = note.totals.get(datacenter, (1000 * now_ms, _ZERO))
    trail, total = extended(note.trails.get(datacenter, ()), mark, amount)
    after = note._replace(
        included=note.included + amount,
        totals={**note.totals, datacenter: total},
        reset={datacenter: mark, **note.reset},
        trails={**note.trails, datacenter: trail},
    )
    return String(text, stored(text), after, before.needs_counter and is_number(text))


def absorbed(string: String, counter: Counter | None) -> String:
    """Return a field whose note has taken over the increments of its counter, which the same write must delete.

    Each actor keeps a total of its own, so data centers that do this at the same time agree. That holds only within
    one entry: a reader must never see the delete without the note.
    """
    note = string.note
    totals, reset, trails = {**note.totals}, {**note.reset}, {**note.trails}
    for actor, (serial, share) in _unseen(counter, note.seen).items():
        assert counter is not None
        reset.setdefault(actor, (counter.slots[actor].reset_counter, _ZERO))
        mark = totals.get(actor, reset[actor])
        totals[actor] = serial, mark[1] + share
        trails[actor] = taken_over(trails.get(actor, ()), mark, share, Dot(actor, serial))
    note = note._replace(totals=totals, reset=reset, seen={}, trails=trails)
    return String(string.text, string.encoded, note, is_noted=string.is_noted or bool(trails))


def stored_form(string: String) -> bytes:
    """Return the value of the register's next version."""
    if not is_number(string.text) or string.encoded != stored(string.text):
        return string.encoded
    return cbor.NOTED + string.encoded + cbor.encode([] if string.note == _NOTHING else _to_wire(string.note))


def _to_wire(note: Note) -> list[object]:
    marks = (note.totals, note.reset, note.seen)
    lists = [[part for name, (serial, total) in one.items() for part in (name, serial, str(total))] for one in marks]
    trails = [part for name, trail in note.trails.items() for part in (name, trail_to_wire(trail))]
    return [note.set_at, str(note.included), *lists, trails, [part for pair in note.ended.items() for part in pair]]


def _parsed(version: Version) -> tuple[bytes, Note | None]:
    """Return the encoded value of a version and its note. What another program has stored has none."""
    value, note = divided(version.value)
    if note < _LIST:
        return value, None
    try:
        set_at, included, *lists, runs, vector = cbor.decode(note) or BLANK_NOTE
        totals, reset, seen = (
            {one[at]: (int(one[at + 1]), Fraction(one[at + 2])) for at in range(0, len(one), 3)} for one in lists
        )
        trails = {name: trail_from_wire(one) for name, one in zip(runs[::2], runs[1::2], strict=True) if name in totals}
        if version.dot.actor != ACTOR:
            trails = {name: written_at(trail, version.dot) for name, trail in trails.items()}
        ended = {int(actor): int(counter) for actor, counter in zip(vector[::2], vector[1::2], strict=True)}
        set_at = int(set_at) or version.timestamp
        return value, Note(set_at, Fraction(included), totals, reset, seen, trails, ended)
    except (CrdtkvError, ArithmeticError, LookupError, TypeError, ValueError):
        return value, None


def _exact(text: bytes) -> Fraction:
    return Fraction(text.decode()) if is_number(text) else fraction(text)


def _note_of(string: String | None, read: CausalContext) -> Note:
    """Return the note that a write builds on. Without one to carry on, it ends all that its entry has seen."""
    note = _NOTHING if string is None else string.note
    return note if string is not None and string.is_noted else note._replace(ended=vector_of(read))


def _after_set(note: Note, counter: Counter | None) -> Note:
    return Note(0, _ZERO, note.totals, note.totals, _marks_of(counter), {}, note.ended)


def _join(notes: list[Note]) -> Note:
    """Return what the writers of all siblings knew; `set_at` and `included` have no meaning."""
    if len(notes) == 1:
        return notes[0]
    totals, ended = _highest([note.totals for note in notes]), _highest([note.ended for note in notes])
    trails = {name: trail for note in notes for name, trail in note.trails.items() if note.totals[name] == totals[name]}
    with_ended = {name: seen_of(trail, totals[name], ended) for name, trail in trails.items()}
    reset = _highest([with_ended, *(note.reset for note in notes)])
    return Note(0, _ZERO, totals, reset, _highest([note.seen for note in notes]), trails, ended)


def _highest(dicts: list[dict[K, V]]) -> dict[K, V]:
    return {key: max(other[key] for other in dicts if key in other) for one in dicts for key in one}


def _marks_of(counter: Counter | None) -> Marks:
    slots = {} if counter is None else counter.slots
    return {
        actor: (one.counter, Fraction(one.total)) for actor, one in slots.items() if one.counter > one.reset_counter
    }


def _unseen(counter: Counter | None, seen: Marks) -> Marks:
    """Return the shares of the actors that have incremented a counter since a set or a delete last saw it."""
    shares: Marks = {}
    for actor, slot in ({} if counter is None else counter.slots).items():
        serial, total = max((slot.reset_counter, Fraction(slot.reset_total)), seen.get(actor, (0, _ZERO)))
        if slot.counter > serial:
            shares[actor] = slot.counter, Fraction(slot.total) - total
    return shares
