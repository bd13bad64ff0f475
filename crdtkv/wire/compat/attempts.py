"""The byte strings that identify an attempt at a tentative write (`node.write.offers`).

An *attempt id* takes the place of the operation id in a request. It is the operation id, the number of the attempt, and
the ring version under which this and all earlier attempts are made. For a write that is forwarded to another data
center, a *ring label* takes the place of the version: it names that data center and the version of its ring.

An *offer* takes the place of the operation record in a replica write. It is the record, a NUL, the number of the
attempt, and the counter of the unaccepted write on which this one builds, or 0.
"""

from struct import Struct
from typing import Final
from zlib import crc32

OPERATION_ID_BYTES: Final = 16
ATTEMPT_ID_BYTES: Final = 24
#: A record is an operation id, a timestamp and a counter, then the name of an actor, which has no NUL.
_ACTOR_AT: Final = 32
#: Ring versions stay below this, and ring labels do not.
FIRST_LABEL: Final = 1 << 31

#: The numbers at the end of an offer: its attempt, and the counter that it builds on.
_OFFER_END: Final = Struct(">IQ")


class Attempt:
    """The field `operation_id` of a request, which `id` keeps. `number` is 0 unless the write is tentative."""

    __slots__ = ("id", "number", "operation_id", "ring_version")

    def __init__(self, field: bytes) -> None:
        self.id = self.operation_id = field
        self.number = self.ring_version = 0
        if len(field) == ATTEMPT_ID_BYTES:
            self.operation_id = field[:OPERATION_ID_BYTES]
            self.number = int.from_bytes(field[OPERATION_ID_BYTES:20], "big")
            self.ring_version = int.from_bytes(field[20:], "big")


class Offered:
    """The field `record` of a tentative write."""

    __slots__ = ("attempt", "builds_on", "record")

    def __init__(self, record: bytes, attempt: int, builds_on: int) -> None:
        self.record = record
        self.attempt = attempt
        self.builds_on = builds_on

    def to_wire(self) -> bytes:
        """Return the field."""
        return b"".join((self.record, b"\0", _OFFER_END.pack(self.attempt, self.builds_on)))


def attempt_id(operation_id: bytes, attempt: int, ring_version: int) -> bytes:
    """Return the id of an attempt."""
    return operation_id + (attempt << 32 | ring_version).to_bytes(8, "big")


def ring_label(datacenter: str, ring_version: int) -> int:
    """Return the label of a ring."""
    return FIRST_LABEL + (crc32(datacenter.encode()) + ring_version) % FIRST_LABEL


def offer_in(field: bytes) -> Offered | None:
    """Return the offer in the field `record` of a replica write; None if that is a plain record."""
    at = field.find(b"\0", _ACTOR_AT)
    if at < 0:
        return None
    attempt, builds_on = _OFFER_END.unpack_from(field, -12)
    return Offered(field[:at], attempt, builds_on)
