"""Records: one key, or one field of a map, as a JSON object, written by `export` and read by `import`.

`{"key": …, "value": …}`, with `"type"` unless it is a register, and `"expires_at_s"` if all of it expires:

| type | |
|---|---|
| register, lww | `"value"`; `"siblings": [{"value": …}, …]` where there are concurrent ones, the winner first |
| counter, bcounter, maxreg, minreg, flag, dwflag | `"value"` |
| set, rwset, gset | `"members": [{"value": …}, …]`, sorted by encoding |
| board | `"scores": [{"value": member, "score": …}, …]`, the highest first |
| map | `"fields": [record, …]`, each with `"field"` in the place of `"key"` |
| hll | `"value"`, the count, and `"sketch"`, hexadecimal |

A sibling, member or field may have an earlier `"expires_at_s"` of its own. `"key_expires_at_s"` is the expiry that
`expire` gave the key, which later writes keep. A part may have a later expiry than that, in case the key is renewed.

Other fields are an error, because they would be dropped. Values that JSON cannot represent are kept exactly:
`"key_hex"` (`"field_hex"`) for names that are not UTF-8, `"cbor"` (hexadecimal) in place of any `"value"` that contains
bytes, dates and the like. A record is made from the stored state, not from Python values, for which 1, 1.0 and True
would be one member.
"""

from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.client.arguments import MAX_TTL_S
from crdtkv.client.values import values_of
from crdtkv.crdt.board import Board
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.cutoffs import cutoff_of
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.expiries import NEVER, Expiries
from crdtkv.crdt.hll import HyperLogLog, checked_sketch
from crdtkv.crdt.map import Map
from crdtkv.crdt.number import MAX_WHOLE, Number, is_number, rank
from crdtkv.crdt.registry import TYPES
from crdtkv.crdt.remove_wins_set import RemoveWinsSet
from crdtkv.crdt.sets import AddWinsSet
from crdtkv.encoding import cbor, strict_json
from crdtkv.errors import CrdtkvError, InvalidKey, InvalidRequest
from crdtkv.ids import key_bytes
from crdtkv.transfer import cluster_time
from crdtkv.transfer.lifetimes import Expiry, earliest, expiry_of, part_expiries

Record = dict[str, Any]
#: Types that only grow: every record of a key counts.
GROWING = ("gset", "maxreg", "minreg", "hll")
_DEFAULT_TYPE = "register"
_EXPIRY = "expires_at_s"
CUTOFF = "key_expires_at_s"
_FORM = frozenset(("value", "cbor"))


class Line(NamedTuple):
    """One record of a source and its place there; None if a later one supersedes it, an error if it cannot be taken."""

    record: Record | CrdtkvError | None
    place: str


def name_form(name: bytes, named: str = "key") -> Record:
    """Return the part of a record that names a key or field of another store."""
    text = _text(name)
    return {named: text} if isinstance(text, str) else {f"{named}_hex": name.hex()}


def value_form(value: bytes) -> Record:
    """Return the part of a record for a value of another store: text if it is UTF-8, as the Redis gateway has it.

    Raises:
        ValueTooLarge: no key can hold these bytes.
    """
    text = _text(value)
    return {"value": text} if isinstance(text, str) else {"cbor": cbor.encode_value(value).hex()}


def record_of(name: str | bytes, state: CausalState, expiries: Expiries = NEVER, named: str = "key") -> Record:
    """Return the record of an existing key or field; `expiries` are those of its entry."""
    record: Record = {named: name} if isinstance(name, str) else {f"{named}_hex": name.hex()}
    if state.type_tag != _DEFAULT_TYPE:
        record["type"] = state.type_tag
    expiry = expiry_of(state, expiries)
    if expiry is not None:
        record[_EXPIRY] = expiry
    record.update(_content_of(state, expiries, expiry))
    return record


def with_cutoff(record: Record, stored: Entry) -> Record:
    """Return the record of a stored entry with the expiry of its key, if that ends all of it."""
    cutoff = None if stored.type_tag in REPLACED_WHOLE else cutoff_of(stored.cutoffs)
    if cutoff is None or cutoff < (stored.expires_at or cutoff + 1):
        return record
    return {**record, CUTOFF: wall_ms_of(cutoff) / 1000}


def stored_record(name: str | bytes, stored: Entry, seen: Entry) -> Record:
    """Return the record of a stored entry, of which a reader has `seen` the unexpired parts."""
    record = with_cutoff(record_of(name, seen.state, seen.expiries), stored)
    if CUTOFF in record and stored.own_expiries:
        uncut = record_of(name, seen.state, stored.own_expiries)
        _add_later_expiries(record, uncut, uncut.get(_EXPIRY), record[CUTOFF])
    return record


def _add_later_expiries(record: Record, uncut: Record, outer: Expiry, cutoff: float) -> None:
    """Give the parts of a record their own expiries beyond the key's, which apply again if the key is renewed."""
    for name in ("siblings", "members", "scores", "fields"):
        for part, own in zip(record.get(name, ()), uncut.get(name, ()), strict=True):
            expiry = own.get(_EXPIRY, outer)
            if expiry is not None and expiry > cutoff:
                part[_EXPIRY] = expiry
            _add_later_expiries(part, own, expiry, cutoff)


def check_record(record: Record, named: str = "key") -> None:
    """Check that a record has only known fields, with valid values.

    Raises:
        InvalidRequest, InvalidKey, ProtocolError: it is no record.
    """
    type_tag = type_in(record)
    content, read = _READ[type_tag]
    known = {named, f"{named}_hex", "type", *content} | (set() if type_tag == "bcounter" else {_EXPIRY})
    if named == "key" and type_tag != "bcounter":
        known.add(CUTOFF)
    _encoded_name(record, named)
    expiry_in(record)
    expiry_in(record, CUTOFF)
    read(record)
    _refuse_others(record, known)


def succeeded(earlier: Record | None, later: Record) -> Record:
    """Return the record of a map that is equivalent to importing two of them, one after the other.

    Fields of types that only grow are joined if both have them.
    """
    before = {_field_key(field): field for field in fields_in(earlier)} if earlier is not None else {}
    return {**later, "fields": [_succeeded_field(before.get(_field_key(field)), field) for field in fields_in(later)]}


def name_in(record: Record, named: str = "key") -> str | bytes:
    """Return the key, or field's name, of a record."""
    if named in record and f"{named}_hex" in record:
        raise InvalidRequest(f'a record must have "{named}" or "{named}_hex", not both')
    if isinstance(record.get(named), str):
        return str(record[named])
    if isinstance(record.get(f"{named}_hex"), str):
        return _unhex(record[f"{named}_hex"])
    raise InvalidRequest(f'"{named}" (or "{named}_hex") must be a string, not {record.get(named)!r:.40}')


def type_in(record: Record) -> str:
    """Return the type of a record."""
    type_tag = record.get("type", _DEFAULT_TYPE)
    if not isinstance(type_tag, str) or type_tag not in TYPES:
        raise InvalidRequest(f"unknown type {type_tag!r} in a record: {', '.join(TYPES)}")
    return type_tag


def expiry_in(record: Record, name: str = _EXPIRY) -> float | None:
    """Return when all of a record expires, or its `CUTOFF`; Unix seconds, None for never."""
    expiry = record.get(name)
    if expiry is not None and not (is_number(expiry) and expiry <= cluster_time.now_s() + MAX_TTL_S):
        raise InvalidRequest(f'"{name}" must be a Unix time in seconds, at most 100 years ahead, not {expiry!r:.40}')
    return expiry


def parts_in(record: Record, expiry: Expiry) -> dict[bytes, Expiry]:
    """Return the encoded siblings or members of a valid record that expires at `expiry`, each with its own expiry."""
    forms = next((record[name] for name in ("siblings", "members", "scores") if name in record), [record])
    return {_encoded(form): earliest(expiry_in(form), expiry) for form in forms}


def values_in(record: Record) -> list[bytes]:
    """Return the encoded values of a register or lww record, the winner first."""
    if "siblings" not in record:
        return [_encoded(record)]
    values = list(dict.fromkeys(_forms(record, "siblings")))
    if not values or (_FORM & record.keys() and _encoded(record) != values[0]):
        raise InvalidRequest('"siblings" must not be empty, and must start with the "value"')
    return values


def whole_in(record: Record) -> int:
    """Return the value of a counter's record."""
    value = record.get("value")
    if type(value) is not int:
        raise InvalidRequest(f"a counter's value must be a whole number, not {value!r:.40}")
    return value


def number_in(record: Record, name: str = "value") -> Number:
    """Return the number of a maxreg's or minreg's record, or a member's score."""
    value = record.get(name)
    if not is_number(value):
        raise InvalidRequest(f'"{name}" must be a finite 64-bit number, not {value!r:.40}')
    return value


def flag_in(record: Record) -> bool:
    """Return whether a flag's record is on."""
    value = record.get("value")
    if type(value) is not bool:
        raise InvalidRequest(f"a flag's value must be true or false, not {value!r:.40}")
    return value


def members_in(record: Record) -> list[bytes]:
    """Return the encoded members of a set's record."""
    return _forms(record, "members")


def scores_in(record: Record) -> dict[bytes, Number]:
    """Return encoded members and scores of a board's record."""
    scores: dict[bytes, Number] = {}
    for form in _objects(record, "scores"):
        _refuse_others(form, {*_FORM, "score", _EXPIRY})
        expiry_in(form)
        member = _encoded(form)
        if member in scores:
            raise InvalidRequest(f"board members must be unique: {form!r:.80} is repeated")
        score = form.get("score")  # a sum of a set and increments, so it may exceed 64 bits
        scores[member] = score if type(score) is int and abs(score) <= 2 * MAX_WHOLE else number_in(form, "score")
    return scores


def fields_in(record: Record) -> list[Record]:
    """Return the records of a map's fields."""
    fields = _objects(record, "fields")
    names = set()
    for field in fields:
        if _field_key(field) in names:
            raise InvalidRequest(f"map fields must be unique: {name_in(field, 'field')!r:.80} is repeated")
        names.add(_field_key(field))
    return fields


def sketch_in(record: Record) -> bytes:
    """Return the sketch of an hll's record."""
    if not isinstance(record.get("sketch"), str):
        raise InvalidRequest('an hll\'s record must have "sketch"')
    if "value" in record and type(record["value"]) is not int:
        raise InvalidRequest("an hll's value must be a whole number")
    sketch = _unhex(record["sketch"])
    checked_sketch(sketch)
    return sketch


def _content_of(state: CausalState, expiries: Expiries, expiry: Expiry) -> Record:
    if isinstance(state, Map):
        return {"fields": [record_of(_text(name), inner, expiries, "field") for (_, name), inner in state.shown()]}
    if isinstance(state, HyperLogLog):
        return {"value": state.count, "sketch": (state.joined or b"").hex()}
    forms = {
        part: _form(part) | ({} if own == expiry else {_EXPIRY: own})
        for part, own in part_expiries(state, expiries).items()
    }
    if isinstance(state, (AddWinsSet, RemoveWinsSet)):
        return {"members": list(forms.values())}
    if isinstance(state, Board):
        return {"scores": [{**forms[member], "score": score} for member, score in state.ranking()]}
    if len(forms) > 1:
        return {**_form(next(iter(forms))), "siblings": list(forms.values())}
    return forms.popitem()[1] if forms else _form(cbor.encode_value(values_of(state)[0]))


def _check_fields(record: Record) -> None:
    for field in fields_in(record):
        check_record(field, "field")


#: By type, the fields of its records besides the name, and the function that reads them.
_READ: dict[str, tuple[tuple[str, ...], Callable[[Record], object]]] = {
    "register": (("value", "cbor", "siblings"), values_in),
    "lww": (("value", "cbor"), values_in),
    **dict.fromkeys(("counter", "bcounter"), (("value",), whole_in)),
    **dict.fromkeys(("maxreg", "minreg"), (("value",), number_in)),
    **dict.fromkeys(("flag", "dwflag"), (("value",), flag_in)),
    **dict.fromkeys(("set", "rwset", "gset"), (("members",), members_in)),
    "board": (("scores",), scores_in),
    "map": (("fields",), _check_fields),
    "hll": (("value", "sketch"), sketch_in),
}


def _encoded_name(record: Record, named: str) -> bytes:
    try:
        return key_bytes(name_in(record, named))
    except InvalidKey as error:
        raise (error if named == "key" else InvalidKey(f"a field name has the limits of a key: {error}")) from None


def _field_key(field: Record) -> tuple[str, bytes]:
    return type_in(field), _encoded_name(field, "field")


def _succeeded_field(earlier: Record | None, later: Record) -> Record:
    if earlier is None:
        return later
    match type_in(later):
        case "map":
            return succeeded(earlier, later)
        case "gset":
            return {**later, "members": [*earlier["members"], *later["members"]]}
        case "maxreg":
            return {**later, "value": max(earlier["value"], later["value"], key=rank)}
        case "minreg":
            return {**later, "value": min(earlier["value"], later["value"], key=rank)}
    return later


def _form(encoded: bytes) -> Record:
    """Return `{"value": …}` if JSON represents a value exactly, else `{"cbor": …}`."""
    try:
        value = cbor.decode_value(encoded)
        plain = cbor.encode_value(value) if encoded.startswith(cbor.NOTED) else encoded
        if cbor.encode_value(strict_json.loads(strict_json.dumps(value))) == plain:
            return {"value": value}
    except (TypeError, ValueError):
        pass
    return {"cbor": encoded.hex()}


def _forms(record: Record, name: str) -> list[bytes]:
    forms = _objects(record, name)
    for form in forms:
        _refuse_others(form, {*_FORM, _EXPIRY})
        expiry_in(form)
    return [_encoded(form) for form in forms]


def _refuse_others(record: Record, known: Collection[str]) -> None:
    others = sorted(record.keys() - set(known))
    if others:
        raise InvalidRequest(f'unexpected field "{others[0]:.40}": expected only {", ".join(sorted(known))}')


def _encoded(form: Record) -> bytes:
    if "cbor" in form and "value" in form:
        raise InvalidRequest('a record must have "value" or "cbor", not both')
    if "cbor" in form:
        return cbor.encode_value(cbor.decode_value(_unhex(form["cbor"])))
    if "value" in form:
        return cbor.encode_value(form["value"])
    raise InvalidRequest('a record must have "value" or "cbor"')


def _objects(record: Record, name: str) -> list[Record]:
    forms = record.get(name)
    if not isinstance(forms, list) or not all(isinstance(form, dict) for form in forms):
        raise InvalidRequest(f'"{name}" must be a list of objects, each with "value" or "cbor"')
    return forms


def _text(name: bytes) -> str | bytes:
    try:
        return name.decode()
    except UnicodeDecodeError:
        return name


def _unhex(text: Any) -> bytes:
    try:
        return bytes.fromhex(text)
    except (ValueError, TypeError):
        raise InvalidRequest(f"not hexadecimal: {text!r:.80}") from None
