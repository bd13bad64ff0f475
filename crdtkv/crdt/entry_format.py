"""The formats of encoded entries, and what the bytes of one tell without parsing."""

from collections.abc import Callable
from typing import Final, TypeVar

from crdtkv.crdt.registry import TYPES
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest, ProtocolError

FORMAT: Final = 1
#: `[BUNDLE, type, [entry, …]]`: versions of a type that is unknown to the node that stored them (`unread`).
BUNDLE: Final = 2

T = TypeVar("T")


def check_head(encoded: bytes, type_tag: str) -> None:
    """Check that bytes begin like an entry of a known type.

    Raises:
        ProtocolError: they do not.
    """
    if not encoded.startswith(HEADS[type_tag]):
        raise ProtocolError(f"not an entry of format {FORMAT} and type {type_tag}")


def may_expire(encoded: bytes) -> bool:
    """Return false if readers get an entry as it is, judged from its bytes: it has no expiries, and no `lww` fields."""
    if len(encoded) < _LONGEST_NUMBER or encoded[-1] != 0xF6 or encoded[1] == BUNDLE:
        return True
    if encoded.startswith(_MAP) and _LWW in encoded:
        return True
    # Such a byte may also be the last one of a timestamp.
    return encoded[-9] == 0x1B or encoded[-5] == 0x1A or encoded[-3] == 0x19 or encoded[-2] == 0x18


def parsed(parse: Callable[[object], T], wire: object) -> T:
    """Return data of a peer, parsed.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return parse(wire)
    except InvalidRequest as error:
        raise ProtocolError(str(error)) from None


#: The bytes of an encoded timestamp, at most.
_LONGEST_NUMBER: Final = 9
#: The first bytes of the encoding of an entry, by type.
HEADS: Final = {
    type_tag: b"".join((cbor.array_head(6), cbor.encode(FORMAT), cbor.encode(type_tag))) for type_tag in TYPES
}
_MAP: Final = HEADS["map"]
#: The encoded type of the fields that readers get in another form (`lww_field`).
_LWW: Final = cbor.encode("lww")
