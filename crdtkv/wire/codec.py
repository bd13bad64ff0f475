"""Encodes and decodes messages; it trusts no incoming bytes.

A frame's payload is MessagePack on links: `[2, epoch, [number…], [[field…]…]]`, the number of each message and its
fields. On the bus, and to an older peer, it is CBOR: `[1, epoch, [[number, field…]…]]`, on the bus with epoch 0. The
first byte tells which of them it is.

Incoming bytes are decoded with bounds (`messagepack`, `cbor`), then every message's number, length and
field types are checked. A message of an unknown number is skipped and counted, because a newer peer may have more; a
malformed one is an error of the whole frame, because the rest of it cannot be trusted. An older peer may leave out
fields at the end that have defaults, and a newer one may add some, which are ignored.

`check_outgoing` makes the same checks before a message is sent, so that a message that no peer could decode fails
alone.
"""

from typing import Any, Final, NamedTuple, get_type_hints

from crdtkv.encoding import cbor, messagepack
from crdtkv.errors import InvalidRequest, ProtocolError, ValueTooLarge
from crdtkv.wire.client_messages import MutateRequest, ScanRequest
from crdtkv.wire.compat.versions import LEGACY_CLIENT, LEGACY_SCAN, VersionMismatch, legacy_fields
from crdtkv.wire.messages import BUS_VERSION, LINK_VERSION, WIRE_VERSION, Message
from crdtkv.wire.table import NUMBERS, ROWS

MAX_INT: Final = 2**64 - 1
MIN_INT: Final = -(2**63)
#: The largest message; a frame, which holds at least one, may have 16 MiB.
MAX_MESSAGE_BYTES: Final = 12 * 1024 * 1024
#: The deepest nesting of lists in a field; frame, messages and message are three more levels.
_MAX_FIELD_DEPTH: Final = cbor.MAX_DEPTH - 3
#: The most items of a frame, which take at most 10 MiB and 20 ms to decode; and the most messages.
MAX_ITEMS: Final = 128 * 1024
MAX_MESSAGES: Final = 16_384

#: The first byte of a frame in MessagePack, a list of four.
_FRAME_HEAD: Final = b"\x94"
_MAX_FIELDS_SHOWN: Final = 20
_RARE: Final = frozenset((type(None), bool, float))


class Frame(NamedTuple):
    """A decoded frame; `skipped` counts messages of unknown numbers."""

    epoch: int
    messages: list[Message]
    skipped: int


def encode_frame(epoch: int, messages: list[Message], version: int = WIRE_VERSION) -> bytes:
    """Encode messages for a link whose other side reads this wire version."""
    if version == BUS_VERSION:
        return cbor.encode([BUS_VERSION, epoch, [(NUMBERS[type(one)], *_fields_of(one)) for one in messages]])
    if version == LEGACY_CLIENT:
        return cbor.encode([BUS_VERSION, epoch, [[NUMBERS[type(one)], *legacy_fields(one)] for one in messages]])
    numbers = [NUMBERS[type(message)] for message in messages]
    return messagepack.encode((LINK_VERSION, epoch, numbers, [_fields_of(message) for message in messages]))


def _fields_of(message: Any) -> Any:
    """Leave out the fields of cluster version 4 and later that are not used: older nodes reject them."""
    for _ in range(_NEWER_FIELDS.get(type(message), 0)):
        if message and message[-1] is None:
            message = message[:-1]
    return message


def encode_for_bus(*messages: Message) -> bytes:
    """Encode messages for NATS, where nodes of any version read them."""
    return encode_frame(0, [*messages], BUS_VERSION)


def decode_frame(payload: bytes) -> Frame:
    """Decode the result of `encode_frame`.

    Raises:
        ProtocolError: malformed, of too many items or messages, or of an unsupported wire version.
    """
    numbers: list[Any]
    rows: list[Any]
    if payload[:1] == _FRAME_HEAD:
        match messagepack.decode(payload, MAX_ITEMS):
            case [2, epoch, list() as numbers, list() as rows] if len(numbers) == len(rows):
                return _frame(epoch, numbers, rows)
            case [int() as version, *_] if version != LINK_VERSION:
                raise _unsupported(version)
    else:
        match cbor.decode(payload, MAX_ITEMS):
            case [1, epoch, list() as items]:
                if not all(type(item) is list and item for item in items):
                    raise ProtocolError("a message is [number, field…]")
                return _frame(epoch, [item[0] for item in items], [item[1:] for item in items])
            case [int() as version, *_] if version != BUS_VERSION:
                raise _unsupported(version)
    raise ProtocolError("a frame is [version, epoch, messages]")


def frame_version(payload: bytes) -> int:
    """Return the wire version of a payload that `decode_frame` accepts."""
    return LINK_VERSION if payload[:1] == _FRAME_HEAD else BUS_VERSION


def _unsupported(version: int) -> ProtocolError:
    return VersionMismatch(f"wire version {version} is not supported: upgrade the older side", version)


def _frame(epoch: object, numbers: list[Any], rows: list[Any]) -> Frame:
    """Check the messages of a frame: their numbers, and the fields of each."""
    if type(epoch) is not int or not 0 <= epoch <= MAX_INT:
        raise ProtocolError("the epoch of a frame is a number")
    if len(rows) > MAX_MESSAGES:
        raise ProtocolError(f"a frame must have at most {MAX_MESSAGES} messages, not {len(rows)}")
    messages: list[Message] = []
    skipped = 0
    for index, number in enumerate(numbers):
        fields = rows[index]
        if type(number) is not int or type(fields) is not list:
            raise ProtocolError("a message is a number and fields")
        spec = _SPECS.get(number)
        if spec is not None:
            messages.append(_message(spec, fields))
        elif number == LEGACY_SCAN:
            messages.append(_message(_SPEC_OF[ScanRequest], [*fields[:2], fields[2:3], *fields[3:]]))
        else:
            skipped += 1
    return tuple.__new__(Frame, (epoch, messages, skipped))  # the constructor takes three times as long


def check_outgoing(message: Message) -> None:
    """Check that every peer can decode a message. This does not encode it, so it takes little time.

    Raises:
        InvalidRequest: a value in it has no form on the wire.
        ValueTooLarge: it is larger than a message may be.
    """
    if type(message) is MutateRequest:
        # The most frequent request: only these of its fields hold values of the caller.
        size = 0 if message.context is None else _size_of(message.context, 0)
        for argument in message.arguments:
            size += len(argument) if type(argument) is bytes else _size_of(argument, 1)
    else:
        size = _size_of_fields(message)
    if size > MAX_MESSAGE_BYTES:
        raise ValueTooLarge(size, MAX_MESSAGE_BYTES)


def _size_of_fields(message: Message) -> int:
    spec = _SPEC_OF[type(message)]
    fields: tuple[object, ...] = message
    size = 0
    for index, item in enumerate(fields):
        if type(item) is not spec.kinds[index] and (item is not None or not spec.optional[index]):
            names = ", ".join([type(field).__name__ for field in fields])
            raise InvalidRequest(f"{spec.message_class.__name__} cannot be sent with the fields ({names})")
        if type(item) is int and not 0 <= item <= MAX_INT:
            raise InvalidRequest(f"{spec.message_class.__name__} cannot be sent: a number is out of range")
        size += _size_of(item, 0)
    return size


def _size_of(item: object, depth: int) -> int:
    """Return the approximate size of an item of a field in bytes, rarely more than its encoding."""
    kind = type(item)
    if kind is bytes:
        return len(item) + 1  # type: ignore[arg-type]
    if kind is str:
        try:
            return len(item.encode()) + 1  # type: ignore[attr-defined]
        except UnicodeEncodeError as error:
            raise InvalidRequest(f"text must be valid Unicode to be sent as UTF-8: {error.reason}") from None
    if kind is list and depth < _MAX_FIELD_DEPTH:
        items: list[object] = item  # type: ignore[assignment]
        return sum([_size_of(inner, depth + 1) for inner in items]) + 1
    if kind is int and MIN_INT <= item <= MAX_INT:  # type: ignore[operator]
        return 1
    if item is None or kind is float or kind is bool:
        return 1
    raise InvalidRequest(f"this cannot be sent: {item!r:.80}")


class _Spec:
    """The form of the messages of one number.

    Each field has one of `kinds`; those in `optional` may be None instead. `defaults` are the values of the fields that
    may be left out at the end.
    """

    __slots__ = ("defaults", "kinds", "message_class", "optional")

    def __init__(self, message_class: Any) -> None:
        # The annotations of the class are the only description of its fields.
        hints = get_type_hints(message_class)
        allowed = [_plain_types(hints[name]) for name in message_class._fields]
        self.message_class = message_class
        self.kinds: list[type] = [types[0] for types in allowed]
        self.optional: list[bool] = [type(None) in types for types in allowed]
        self.defaults: list[object] = [*message_class._field_defaults.values()]


def _plain_types(hint: Any) -> tuple[type, ...]:
    members = getattr(hint, "__args__", ()) if getattr(hint, "__origin__", None) is not list else ()
    return tuple(getattr(member, "__origin__", member) for member in members or (hint,))


def _message(spec: _Spec, fields: list[Any]) -> Message:
    """Return the message of these fields, after all checks. No number is beyond `MAX_INT`, because none fits."""
    kinds = spec.kinds
    left_out = len(kinds) - len(fields)
    if 0 < left_out <= len(spec.defaults):
        fields += spec.defaults[-left_out:]
    elif left_out < 0:
        del fields[len(kinds) :]
    elif left_out:
        raise _malformed(spec, fields)
    for index, kind in enumerate(kinds):
        field = fields[index]
        if type(field) is not kind:
            if field is not None or not spec.optional[index]:
                raise _malformed(spec, fields)
        elif kind is int:
            if fields[index] < 0:
                raise ProtocolError(f"{spec.message_class.__name__}: a number is out of range")
        elif kind is list and not _is_plain(fields[index], _MAX_FIELD_DEPTH):
            raise ProtocolError(f"{spec.message_class.__name__}: a list holds what no message has, or is nested deeply")
    return tuple.__new__(spec.message_class, fields)  # type: ignore[no-any-return]


def _malformed(spec: _Spec, fields: list[Any]) -> ProtocolError:
    names = ", ".join([type(field).__name__ for field in fields[:_MAX_FIELDS_SHOWN]])
    return VersionMismatch(f"{spec.message_class.__name__} does not have the fields ({names})")


def _is_plain(items: list[Any], depth: int) -> bool:
    """Return whether a list has only items that messages have, and lists of them up to a depth."""
    for item in items:
        kind = type(item)
        if kind is list:
            if depth <= 1 or not _is_plain(item, depth - 1):
                return False
        elif kind is not int and kind is not bytes and kind is not str and kind not in _RARE:
            return False
    return True


_NEWER_FIELDS: Final = {kind: row.newer for kind, row in ROWS.items() if row.newer}
_SPECS: Final = {number: _Spec(message_class) for message_class, number in NUMBERS.items()}
_SPEC_OF: Final = {message_class: _SPECS[number] for message_class, number in NUMBERS.items()}
