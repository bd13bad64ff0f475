"""All errors that users of crdtkv can get.

The split is Cassandra's: *not tried* (`Unavailable`, `Overloaded`, the validation errors), *read failed*
(`ReadTimeout`) and *write of unknown outcome* (`WriteTimeout`). After a failure a caller needs one bit,
`maybe_applied`: False means that the write certainly did not happen and may be repeated safely.

Errors carry fields, not only text, because they travel: a node answers with `(code, fields)` and the client raises the
same class again. `ERRORS_BY_CODE` is the only table of codes and classes.
"""

from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, TypeVar

Results = TypeVar("Results", bound=Mapping[Any, Any])


class CrdtkvError(Exception):
    """Base class of all crdtkv errors."""

    code: ClassVar[str] = "error"
    field_names: ClassVar[tuple[str, ...]] = ("message",)
    #: True when the failed write may have been applied on some replica, and may surface later.
    maybe_applied: bool = False

    def __init__(self, *fields: object) -> None:
        super().__init__(*fields)
        self.fields: tuple[object, ...] = fields

    def __str__(self) -> str:
        return str(self.fields[0]) if self.fields else self.code


class _LevelError(CrdtkvError):
    """A consistency level was not reached. `missing` are the data centers that did not answer.

    If there are any, the two numbers count data centers, else replicas.
    """

    def __init__(self, first: int, second: int, missing: Sequence[object] = ()) -> None:
        self.missing = tuple(name for name in missing if isinstance(name, str))
        super().__init__(first, second, *([[*self.missing]] if self.missing else []))


class _QuorumError(_LevelError):
    """A consistency level was not reached; `received` of `required` replicas have answered."""

    field_names = ("received", "required")

    def __init__(self, received: int, required: int, missing: Sequence[object] = ()) -> None:
        super().__init__(received, required, missing)
        self.received = received
        self.required = required


class Unavailable(_LevelError):
    """Fewer replicas are alive than the level requires, or they refuse for the given `reason`; nothing was written."""

    code = "unavailable"
    field_names = ("required", "alive")

    def __init__(self, required: int, alive: int, missing: Sequence[object] = ()) -> None:
        super().__init__(required, alive, missing)
        self.required = required
        self.alive = alive
        # On the wire, the reason is a bytes item in the list `missing`; clients of earlier releases skip it.
        reasons = [item for item in missing if isinstance(item, bytes) and item]
        self.reason = reasons[0].decode(errors="replace") if reasons else ""
        #: Whether the earlier attempts of a retried write are ruled out as well; on the wire, an item `True`.
        self.is_conclusive = any(item is True for item in missing)
        if reasons:
            self.args = self.fields = (required, alive, [*self.missing, reasons[0], *[True] * self.is_conclusive])

    @classmethod
    def because(cls, reason: str, required: int = 1, alive: int = 0, is_conclusive: bool = False) -> "Unavailable":
        """Return the error of replicas that are alive, but must not serve the request."""
        return cls(required, alive, [reason.encode(), is_conclusive])

    def __str__(self) -> str:
        if self.reason:
            return self.reason
        if self.missing:
            return (
                f"{self.required} data centers are required, but {', '.join(self.missing)} cannot be reached: check "
                "them and the local NATS server, or use a level that needs fewer data centers"
            )
        if type(self.alive) is type(self.required) is int and self.alive >= self.required:  # they come from the wire
            return "the ring is changing, and too few of the key's old or new replicas are available: retry"
        return (
            f"{self.required} replicas are required, {self.alive} available: use a lower consistency level, or wait "
            "for nodes to recover"
        )


class ReadTimeout(_QuorumError):
    """Too few replicas answered a read before the deadline."""

    code = "read_timeout"

    def __str__(self) -> str:
        if self.missing:
            return (
                f"{self.received} of {self.required} other data centers answered in time, "
                f"{', '.join(self.missing)} did not: retry, or read at LOCAL_QUORUM"
            )
        return f"{self.received} of {self.required} required replicas answered in time: retry, or read at ONE"


class WriteTimeout(_QuorumError):
    """Too few replicas confirmed a write before the deadline; it may have been applied and may surface later."""

    code = "write_timeout"
    maybe_applied = True

    def __str__(self) -> str:
        if self.missing:
            return (
                f"{self.received} of {self.required} required data centers confirmed in time, "
                f"{', '.join(self.missing)} did not: the write may have been applied; if so, it will replicate later"
            )
        return (
            f"{self.received} of {self.required} required replicas confirmed in time: the write may have been "
            "applied; read the key before retrying"
        )


class Overloaded(CrdtkvError):
    """A bounded queue is full; nothing was written. Wait at least `retry_after_s`, then retry."""

    code = "overloaded"
    field_names = ("message", "retry_after_ms")

    def __init__(self, message: str = "overloaded", retry_after_ms: int = 0) -> None:
        super().__init__(message, retry_after_ms)
        self.retry_after_ms = retry_after_ms

    @property
    def retry_after_s(self) -> float:
        """How long to wait before the next try, in seconds."""
        return self.retry_after_ms / 1000


class InsufficientStorage(CrdtkvError):
    """The node's disk is below its free-space floor; nothing was written. Writes resume once space is freed."""

    code = "insufficient_storage"


class InvalidKey(CrdtkvError, ValueError):
    """A key or bucket name is out of bounds; nothing was written."""

    code = "invalid_key"


class UnknownBucket(CrdtkvError, ValueError):
    """The bucket does not exist, or was dropped; nothing was written."""

    code = "unknown_bucket"


class ValueTooLarge(CrdtkvError, ValueError):
    """The value, or the resulting entry, exceeds the limit; nothing was written."""

    code = "value_too_large"
    field_names = ("size_bytes", "limit_bytes")

    def __init__(self, size_bytes: int, limit_bytes: int) -> None:
        super().__init__(size_bytes, limit_bytes)
        self.size_bytes = size_bytes
        self.limit_bytes = limit_bytes

    def __str__(self) -> str:
        return (
            f"the value must be at most {self.limit_bytes} bytes, not {self.size_bytes}: split it across several keys "
            "(big_set, big_map and big_board do that for a collection; if one of those is full, raise limits.entry_kib)"
        )


class StaleReplica(CrdtkvError):
    """No reachable replica has seen everything that the caller has already seen; nothing was written."""

    code = "stale_replica"


class GuardFailed(CrdtkvError):
    """What a guarded write relies on has changed since it was read (`crdt.guards`); nothing was written."""

    code = "guard_failed"


class InsufficientRights(CrdtkvError):
    """A node has too few rights for a decrement of a bounded counter; nothing was written.

    `requested` is the amount, `available` the rights held by the node that refused, `value` is the counter as it sees
    it. Both are -1 if the user may not read the key.
    """

    code = "insufficient_rights"
    field_names = ("requested", "available", "value")

    def __init__(self, requested: int, available: int, value: int) -> None:
        super().__init__(requested, available, value)
        self.requested = requested
        self.available = available
        self.value = value

    def __str__(self) -> str:
        if self.value < 0:
            return f"insufficient rights to decrement by {self.requested}"
        if self.value < self.requested:
            return f"cannot decrement by {self.requested}: only {self.value} left"
        return (
            f"cannot decrement by {self.requested}: {self.value} left, but only {self.available} available here; "
            "unreachable nodes hold the remaining rights"
        )


class Forbidden(CrdtkvError):
    """The access list does not allow the user to do this; nothing was written.

    `action` is `read`, `write`, `admin`, `operate` for operator-only actions, or `connect` if the user is denied.
    """

    code = "forbidden"
    field_names = ("action", "bucket")

    def __init__(self, action: str, bucket: str) -> None:
        super().__init__(action, bucket)
        self.action = action
        self.bucket = bucket

    def __str__(self) -> str:
        if self.action == "operate":
            return "only an operator may do this: use an operator's certificate"
        if self.action == "connect":
            return "the certificate is no longer accepted, or belongs to another cluster"
        return f"{self.action} is not allowed on this key or prefix of bucket {self.bucket!r}: grant it in access.yaml"


class InvalidRequest(CrdtkvError, ValueError):
    """A level, operation or argument is unknown or invalid; nothing was written."""

    code = "invalid_request"


class WatchExpired(InvalidRequest):
    """A watch is so far behind that it could miss deletes. Watch without a token, and discard the keys it omits."""

    code = "watch_expired"


class ProtocolError(CrdtkvError):
    """The peer violated the protocol, or belongs to another cluster."""

    code = "protocol_error"


class StorageError(CrdtkvError):
    """The store is damaged, unwritable or full, or belongs to another node."""

    code = "storage_error"


class DamagedStore(StorageError):
    """The disk does not hold the data that was written to it."""

    code = "damaged_store"


class ConfigError(CrdtkvError, ValueError):
    """The configuration is invalid; the message names the field and the allowed values."""

    code = "config_error"


class BusError(CrdtkvError):
    """NATS is missing, too old or configured in a way that loses data."""

    code = "bus_error"


class NoNodeReachable(CrdtkvError):
    """No node answers at any known address; nothing was sent."""

    code = "no_node_reachable"


class LockTimeout(CrdtkvError):
    """A `with` block was not entered, because the lock was not free within `wait` seconds."""

    code = "lock_timeout"


class LockLost(CrdtkvError):
    """The lease ended before its `with` block did, so another client may have held the lock meanwhile."""

    code = "lock_lost"


class ClosedError(CrdtkvError):
    """The client or link was closed; nothing was written."""

    code = "closed"


ERRORS_BY_CODE: dict[str, type[CrdtkvError]] = {
    error.code: error
    for error in (
        Unavailable,
        ReadTimeout,
        WriteTimeout,
        Overloaded,
        InsufficientStorage,
        InvalidKey,
        UnknownBucket,
        ValueTooLarge,
        StaleReplica,
        GuardFailed,
        InsufficientRights,
        Forbidden,
        InvalidRequest,
        WatchExpired,
        ProtocolError,
        StorageError,
    )
}


def without_errors(results: Results) -> Results:
    """Return the results of `get_many`, `put_many` or `delete_many`; raise the first error among them, if there is one.

    Other keys may have been written.
    """
    for result in results.values():
        if isinstance(result, CrdtkvError):
            raise result
    return results


def error_from_wire(code: str, fields: list[object]) -> CrdtkvError:
    """Build the error of a node's answer; an unknown code (of a newer node) becomes a plain `CrdtkvError`."""
    error_class = ERRORS_BY_CODE.get(code)
    if error_class is Overloaded and len(fields) == 1 and isinstance(fields[0], str):
        fields = [*fields, 0]  # a node of an older version does not send how long to wait
    is_of_datacenters = error_class is not None and issubclass(error_class, _LevelError) and len(fields) == 3
    if is_of_datacenters and isinstance(fields[2], list):
        return error_class(*fields)  # type: ignore[misc]
    if error_class is None or len(fields) != len(error_class.field_names):
        error = CrdtkvError(f"{code}: {', '.join(str(field) for field in fields)}")
        error.maybe_applied = True
        return error
    return error_class(*fields)
