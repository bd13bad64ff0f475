"""MessagePack, for frames on links: the only module that imports msgspec.

msgspec encodes the messages of a put in a fifth of the time of cbor2, and decodes them in half. What is stored, and
what passes through NATS, is CBOR (`crdtkv.encoding.cbor`).

msgspec refuses trailing bytes, invalid UTF-8 and lengths beyond the end, and stops before the C stack is full. It
decodes maps, extensions and timestamps as well: callers check the types of what they get, and how deep it is nested.
"""

from typing import Any

from msgspec.msgpack import Decoder, Encoder

from crdtkv.encoding.item_count import check_item_count
from crdtkv.errors import ProtocolError

#: Encodes lists, tuples, integers of 64 bits, floats, strings, bytes, booleans and None.
encode = Encoder().encode
_decode = Decoder().decode

#: The tables of `check_item_count`.
_CONTENT_BYTES = (
    {0xCA: 4, 0xCB: 8, 0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8, 0xD0: 1, 0xD1: 2, 0xD2: 4, 0xD3: 8}
    | {0xDC: 2, 0xDD: 4, 0xDE: 2, 0xDF: 4}
    | {0xA0 + length: length for length in range(32)}
)
_LENGTH_BYTES = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}


def decode(data: bytes, items_max: int) -> Any:
    """Decode exactly one item.

    Raises:
        ProtocolError: malformed, nested too deeply, followed by more bytes, or of more than `items_max` items.
    """
    check_item_count(data, items_max, _CONTENT_BYTES, _LENGTH_BYTES)
    try:
        return _decode(data)
    except Exception as error:  # DecodeError, UnicodeDecodeError, RecursionError
        raise ProtocolError(f"not valid MessagePack: {error}") from None
