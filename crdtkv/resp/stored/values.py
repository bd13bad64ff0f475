"""Conversion between the bytes of Redis and stored values."""

import contextlib
from typing import Any, TypeVar

from crdtkv.client.codecs import CBOR
from crdtkv.client.values import element_bytes, element_value
from crdtkv.client.values import value_of as value_in
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.encoding import cbor, strict_json
from crdtkv.encoding.json_text import json_text
from crdtkv.errors import CrdtkvError

#: The first bytes of numbers, lists, true, false and null.
_JSON_STARTS = b"-0123456789[tfn"
#: The length of the head of a CBOR byte string or text, by its first byte.
_HEAD_BYTES = {bytes([kind + size]): {24: 2, 25: 3, 26: 5}.get(size, 1) for kind in (0x40, 0x60) for size in range(27)}

T = TypeVar("T")


def value_of(argument: bytes) -> str | bytes:
    """Return what is stored for an argument: text if it is UTF-8."""
    try:
        return argument.decode()
    except UnicodeDecodeError:
        return argument


def bytes_of(value: Any) -> bytes:
    """Return a stored value as Redis shows it: text and numbers as they are, all else as JSON."""
    match value:
        case bytes():
            return value
        case str():
            return value.encode()
        case int() | float() if not isinstance(value, bool):
            return str(value).encode()
    return json_text(value).encode()


def stored(argument: bytes) -> bytes:
    """Return the encoding under which the gateway stores a value or member."""
    return element_bytes(value_of(argument), CBOR)


def shown_member(member: bytes) -> bytes:
    """Return an encoded member as Redis shows it."""
    return bytes_of(element_value(member, CBOR))


def spellings(argument: bytes) -> list[bytes]:
    """Return the encodings of the members that are shown as `argument`: Python programs store more than text."""
    found = {stored(argument): None, cbor.encode_value(argument): None}
    if argument[:1] in _JSON_STARTS:
        with contextlib.suppress(ValueError, CrdtkvError):
            member = cbor.encode_value(strict_json.loads(argument.decode()))
            if shown_member(member) == argument:
                found[member] = None
    return [*found]


def shown_value(state: CausalState) -> bytes:
    """Return a field of a hash that is neither a register nor a counter as Redis shows it."""
    return bytes_of(value_in(state, None))


def shown_encoded(encoded: bytes) -> bytes:
    """Return an encoded value as Redis shows it. Text and bytes are shown as they are stored, behind their head."""
    head = _HEAD_BYTES.get(encoded[:1])
    return encoded[head:] if head else bytes_of(cbor.decode_value(encoded))


def chunks(items: list[T], size: int = MAX_ELEMENTS) -> list[list[T]]:
    """Divide members or fields into the lists that one request can carry."""
    return [items[start : start + size] for start in range(0, len(items), size)]


def quoted(name: bytes) -> str:
    """Return a key or another argument for an error message."""
    return repr(name[:128])[1:]
