"""What a request will cost, as far as that is known before it is checked or begun (`admission`)."""

from typing import Any, Final

from crdtkv.quorum.level import ONE
from crdtkv.wire.client_messages import GetRequest, MutateRequest, RangeRequest, ScanRequest
from crdtkv.wire.messages import Message
from crdtkv.wire.table import weight_of

#: The cost of one request in units of about ten microseconds; a read that one replica answers is one unit.
WRITE_UNITS: Final = 20
QUORUM_READ_UNITS: Final = 6
RANGE_UNITS: Final = 100
SCAN_UNITS: Final = 400
#: A write of many members costs this much for each argument, up to a bound.
ARGUMENT_UNITS: Final = 4
LARGEST_WRITE_UNITS: Final = 2_000
#: The size of the largest write that counts as cheap.
CHEAP_BYTES: Final = 16 * 1024
SHORT_KEY_BYTES: Final = 128

_ONE: Final = ONE.to_wire()
_CHEAP_TYPES: Final = ([b"register"], [b"lww"], [b"counter"])


def numbers_of(request: Any) -> range:
    """Return the ids of the requests in a message."""
    return range(request.id, request.id + (len(request.identities) if isinstance(request, GetRequest) else 1))


def bytes_of(request: Message) -> int:
    """Return the size of a request. Reads of many short keys are not a large request: their units bound them."""
    if not isinstance(request, GetRequest):
        return weight_of(request)
    identities: list[Any] = request.identities
    try:
        return len(b"".join(identities)) - SHORT_KEY_BYTES * len(identities)
    except TypeError:  # a key is malformed
        return weight_of(request)


def is_cheap(request: Message, size: int) -> bool:
    """Return whether a request reads or writes only single values. The room for answers bounds large reads."""
    if isinstance(request, GetRequest):
        return all(_is_single_value(identity) for identity in request.identities)
    return isinstance(request, MutateRequest) and size <= CHEAP_BYTES and _is_single_value(request.identity)


def _is_single_value(identity: object) -> bool:
    return isinstance(identity, bytes) and identity.split(b"\0", 2)[1:2] in _CHEAP_TYPES


def units_of(request: Message) -> int:
    """Return the estimated cost of a request."""
    if isinstance(request, GetRequest):
        return len(request.identities) * (1 if request.level == _ONE else QUORUM_READ_UNITS)
    if isinstance(request, MutateRequest):
        return min(max(WRITE_UNITS, ARGUMENT_UNITS * len(request.arguments)), LARGEST_WRITE_UNITS)
    if isinstance(request, ScanRequest):
        return SCAN_UNITS
    return RANGE_UNITS if isinstance(request, RangeRequest) else WRITE_UNITS
