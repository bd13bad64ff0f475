"""The value of a string or a field: the last value that was set, plus the increments that no set had seen.

A string is a register, and may have a counter of the same name beside it. Each version of the register holds the whole
value as its writer saw it, which is what Python programs read. A number is followed by a `Note`, from which a gateway
computes what that writer had not seen: increments in the siblings of other data centers, and in the counter.

The stored form is the CBOR tag 55799, the value, and the note as a second CBOR item. Clients of all releases ignore the
tag and the second item. A value without a note, such as text or the put of a Python program, hides all increments.
"""

import re
from fractions import Fraction
from typing import Final, NamedTuple

from crdtkv.crdt.counter import Counter
from crdtkv.crdt.register import Register, Version
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError
from crdtkv.resp.numbers import fraction, fractional_sum
from crdtkv.resp.values import shown_encoded, stored

_NUMBER: Final = re.compile(rb"(?:0|-?[1-9]\d{0,19})(?:\.\d{1,17})?|-0\.\d{1,17}")
_ZERO: Final = Fraction(0)

#: A running total of increments: a serial number that orders its versions, and the total.
Mark = tuple[int, Fraction]
Marks = dict[str, Mark]


class Note(NamedTuple):
    """What the writer of a number knew.

    `set_at` is the timestamp of the last set, 0 if it is this write. `included` is the sum of the increments in the
    value. By data center, `totals` count all increments of the register, and `reset` those that a set has seen. By
    actor, `seen` are the increments of the counter that a set has seen.
    """

    set_at: int
    included: Fraction
    totals: Marks
    reset: Marks
    seen: Marks


_NOTHING: Final = Note(0, _ZERO, {}, {}, {})


class String(NamedTuple):
    """A value as Redis shows it, its encoding without a note, and the join of the notes of all siblings.

    `needs_counter` says that the value includes increments of the counter; `is_behind`, that no version shows it.
    """

    text: bytes
    encoded: bytes
    note: Note
    needs_counter: bool = False
    is_behind: bool = False


def is_number(text: bytes) -> bool:
    """Return whether a value is stored with a note."""
    return len(text) < 40 and _NUMBER.fullmatch(text) is not None


def has_note(register: Register) -> bool:
    """Return whether the value of a register may depend on the counter."""
    return any(version.value.startswith(cbor.NOTED) for version in register.versions)


def text_of(register: Register | None, counter: Counter | None) -> bytes | None:
    """Return the text of `string_of`; this is faster for a value without a note."""
    if register is not None and len(register.versions) == 1 and not has_note(register):
        return shown_encoded(register.versions[0].value)
    string = string_of(register, counter)
    return None if string is None else string.text


def string_of(register: Register | None, counter: Counter | None) -> String | None:
    """Return the value of a key or field, None if it has none."""
    if register is None or register.is_empty:
        if counter is None or counter.is_empty:
            return None
        text = b"%d" % counter.value
        return String(text, stored(text), _NOTHING._replace(set_at=1, included=Fraction(counter.value)), True, True)
    siblings = [(version, *_parsed(version)) for version in register.siblings()]
    notes = [note for _, _, note in siblings if note is not None]
    totals, reset = _joined([note.totals for note in notes]), _joined([note.reset for note in notes])
    seen = _joined([note.seen for note in notes])
    winner, encoded, own = max(siblings, key=lambda one: one[0].timestamp if one[2] is None else one[2].set_at)
    text = shown_encoded(encoded)
    if own is None:
        return String(text, encoded, Note(winner.timestamp, _ZERO, totals, totals, _marks_of(counter)))
    unseen = _unseen(counter, seen)
    included = sum((share for _, share in unseen.values()), _ZERO)
    included += sum(total - reset.get(name, (0, 0))[1] for name, (_, total) in totals.items())
    is_behind = included != own.included
    if is_behind:
        text = fractional_sum(text, included - own.included)
    return String(text, stored(text), Note(own.set_at, included, totals, reset, seen), bool(unseen), is_behind)


def overwritten(before: String | None, counter: Counter | None, encoded: bytes) -> String:
    """Return a string after a set, which has seen all of `before` and of the counter."""
    totals = {} if before is None else before.note.totals
    return String(shown_encoded(encoded), encoded, Note(0, _ZERO, totals, totals, _marks_of(counter)))


def incremented(before: String | None, text: bytes, datacenter: str, now_ms: int) -> String:
    """Return a string after an increment in a data center has made it `text`.

    Serial numbers begin at the time, so that they replace those of a key that was deleted.
    """
    before = before or String(b"0", stored(b"0"), _NOTHING._replace(set_at=1))
    note, amount = before.note, _exact(text) - _exact(before.text)
    serial, total = note.totals.get(datacenter, (1000 * now_ms, _ZERO))
    reset = {datacenter: (serial, total), **note.reset}
    totals = {**note.totals, datacenter: (serial + 1, total + amount)}
    after = Note(note.set_at, note.included + amount, totals, reset, note.seen)
    return String(text, stored(text), after, before.needs_counter and is_number(text))


def absorbed(string: String, counter: Counter | None) -> String:
    """Return a field whose note has taken over the increments of its counter, which the same write must delete.

    Each actor keeps a total of its own, so data centers that do this at the same time agree. That holds only within
    one entry: a reader must never see the delete without the note.
    """
    note = string.note
    totals, reset = {**note.totals}, {**note.reset}
    for actor, (serial, share) in _unseen(counter, note.seen).items():
        assert counter is not None
        reset.setdefault(actor, (counter.slots[actor].reset_counter, _ZERO))
        totals[actor] = serial, totals.get(actor, reset[actor])[1] + share
    return String(string.text, string.encoded, note._replace(totals=totals, reset=reset, seen={}))


def stored_form(string: String) -> bytes:
    """Return the value of the register's next version."""
    if not is_number(string.text) or string.encoded != stored(string.text):
        return string.encoded
    set_at, included, *marks = string.note
    lists = [[part for name, (serial, total) in one.items() for part in (name, serial, str(total))] for one in marks]
    return cbor.NOTED + string.encoded + cbor.encode([] if string.note == _NOTHING else [set_at, str(included), *lists])


def _parsed(version: Version) -> tuple[bytes, Note | None]:
    """Return the encoded value of a version and its note. What another program has stored has none."""
    value, start = version.value, len(cbor.NOTED)
    if not value.startswith(cbor.NOTED) or len(value) < start + 3:
        return value, None
    end = start + 2 + value[start + 1] if value[start] == 0x78 else start + 1 + value[start] - 0x60
    try:
        set_at, included, *lists = cbor.decode(value[end:]) or [0, "0", [], [], []]
        totals, reset, seen = (
            {one[at]: (int(one[at + 1]), Fraction(one[at + 2])) for at in range(0, len(one), 3)} for one in lists
        )
        return value[start:end], Note(int(set_at) or version.timestamp, Fraction(included), totals, reset, seen)
    except (CrdtkvError, ArithmeticError, LookupError, TypeError, ValueError):
        return value, None


def _exact(text: bytes) -> Fraction:
    return Fraction(text.decode()) if is_number(text) else fraction(text)


def _joined(marks: list[Marks]) -> Marks:
    if len(marks) == 1:
        return marks[0]
    return {name: max(other[name] for other in marks if name in other) for one in marks for name in one}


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
