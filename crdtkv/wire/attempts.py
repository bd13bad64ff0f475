"""The byte strings that identify an attempt at a tentative write (`node.coordinate.offers`).

An *attempt id* takes the place of the operation id in a request. It is the operation id, the number of the attempt, and
the ring version under which this and all earlier attempts are made.

A *guarded record* takes the place of the operation record in a replica write. It is the record, a NUL, the number of
the attempt, and the counter of the unaccepted write on which this one builds, or 0.
"""

from typing import Final

OPERATION_ID_BYTES: Final = 16
ATTEMPT_ID_BYTES: Final = 24
#: A record is an operation id, a timestamp and a counter, then the name of an actor, which has no NUL.
_ACTOR_AT: Final = 32
_BUILDS_ON_NONE: Final = bytes(8)


def attempt_id(operation_id: bytes, attempt: int, ring_version: int) -> bytes:
    """Return the id of an attempt."""
    return operation_id + (attempt << 32 | ring_version).to_bytes(8, "big")


def operation_in(request_id: bytes) -> bytes:
    """Return the operation id in an attempt id; anything else is returned as it is."""
    return request_id[:OPERATION_ID_BYTES] if len(request_id) == ATTEMPT_ID_BYTES else request_id


def attempt_in(request_id: bytes) -> int:
    """Return the number in an attempt id; 0 for anything else."""
    return int.from_bytes(request_id[OPERATION_ID_BYTES:20], "big") if len(request_id) == ATTEMPT_ID_BYTES else 0


def ring_version_in(request_id: bytes) -> int:
    """Return the ring version in an attempt id."""
    return int.from_bytes(request_id[20:], "big")


def guarded(record: bytes, request_id: bytes, builds_on: int) -> bytes:
    """Return the guarded record of an attempt."""
    return b"".join((record, b"\0", request_id[OPERATION_ID_BYTES:20], builds_on.to_bytes(8, "big")))


def is_guarded(record: bytes) -> bool:
    """Return whether a record is that of a tentative write."""
    return record.find(b"\0", _ACTOR_AT) >= 0


def unguarded(record: bytes) -> bytes:
    """Return a record without its guard, if it has one."""
    at = record.find(b"\0", _ACTOR_AT)
    return record if at < 0 else record[:at]


def is_first_of_batch(record: bytes) -> bool:
    """Return whether the write of a guarded record builds on no other."""
    return record.endswith(_BUILDS_ON_NONE)


def guard_in(record: bytes) -> tuple[int, int]:
    """Return the number of the attempt in a guarded record, and the counter on which it builds."""
    return int.from_bytes(record[-12:-8], "big"), int.from_bytes(record[-8:], "big")
