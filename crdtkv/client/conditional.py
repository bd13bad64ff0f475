"""`ConditionalValue`: the conditional writes of one register or lww; `ConditionalResult`: their outcome."""

import secrets
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Generic

from crdtkv.client.arguments import checked_timeout, ttl_ms
from crdtkv.client.codecs import Codec, V, encoded
from crdtkv.client.core.conditional import Condition, ConditionalWrite, Decided
from crdtkv.client.entry import ValueEntry
from crdtkv.client.value_ref import Ttl, ValueRef
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded
from crdtkv.ids import parse_identity
from crdtkv.wire.conditional_messages import DELETE, GET, PUT, TURN_MAX_MS, writes_in

#: How long other callers of `modify` wait for this one's write at first; it doubles each time that was too short.
FIRST_TURN_MS = 100


@dataclass(frozen=True, slots=True)
class ConditionalResult(Generic[V]):
    """The outcome of a conditional write; it is true if the write was applied.

    `entry` is the entry after the write if it was applied, else the current one. `revision` is 0 unless it was applied;
    then it is higher than that of every earlier conditional write of the key in the deciding data center, even after
    the key was deleted or has expired, so it can serve as a fencing token.
    """

    applied: bool
    entry: ValueEntry[V]
    revision: int = 0

    def __bool__(self) -> bool:
        return self.applied


class ConditionalValue(Generic[V]):
    """One key; `Bucket` documents the operations."""

    def __init__(self, ref: ValueRef, codec: Codec[V]) -> None:
        self._identity = ref.identity
        self._executor = ref.scope.executor
        self._codec = codec

    def expected(self, entry: ValueEntry[Any]) -> list[object]:
        """Return the condition that the key is as in `entry`.

        Raises:
            InvalidRequest: that is not an entry of this key.
        """
        if not isinstance(entry, ValueEntry):
            raise InvalidRequest(f"entry must come from `entry` or from a conditional write, not {entry!r:.40}")
        if entry.context.identity != self._identity:
            raise InvalidRequest(f"the entry was read from {parse_identity(entry.context.identity)!r}, not this key")
        return writes_in(entry.state)

    async def put(
        self, value: V, expected: list[object], ttl: Ttl, keep_ttl: bool, timeout: float | None
    ) -> ConditionalResult[V]:
        """Write a value if the key holds the expected writes."""
        condition = Condition(PUT, encoded(self._codec, value), expected, ttl_ms(ttl), _checked_flag(keep_ttl))
        return await self._run(condition, self._timeout_s(timeout))

    async def delete(self, expected: list[object], timeout: float | None) -> ConditionalResult[V]:
        """Delete the key if it holds the expected writes."""
        return await self._run(Condition(DELETE, None, expected), self._timeout_s(timeout))

    async def modify(
        self, function: Callable[[Any], V], default: Any, ttl: Ttl, keep_ttl: bool, timeout: float | None
    ) -> V:
        """Read in turn with other callers, then write until a condition holds."""
        if not callable(function):
            raise InvalidRequest(f"function must be callable, not {function!r:.40}")
        lifetime_ms, keeps_ttl = ttl_ms(ttl), _checked_flag(keep_ttl)
        left_s = self._timeout_s(timeout)
        deadline = time.monotonic() + left_s
        read = Condition(GET, None, [], turn=secrets.token_bytes(8), turn_ms=FIRST_TURN_MS)
        entry, turn_ms = (await self._run(read, left_s)).entry, FIRST_TURN_MS
        while True:
            try:
                value = function(entry.value if entry.exists else default)
                data = encoded(self._codec, value)
            except Exception:
                with suppress(CrdtkvError):  # the turn also ends by itself
                    await self._run(read._replace(turn_ms=0), turn_ms / 1000)
                raise
            left_s = deadline - time.monotonic()
            if left_s <= 0:
                raise Overloaded("modify ran out of time before it could write: it was not applied")
            turn_ms = min(2 * turn_ms, TURN_MAX_MS)
            write = Condition(PUT, data, writes_in(entry.state), lifetime_ms, keeps_ttl, read.turn, turn_ms)
            result = await self._run(write, left_s)
            if result.applied:
                return value
            entry = result.entry

    def _timeout_s(self, timeout: float | None) -> float:
        return self._executor.timeout_s if timeout is None else checked_timeout(timeout)

    async def _run(self, condition: Condition, timeout_s: float) -> ConditionalResult[V]:
        call = ConditionalWrite(self._identity, condition, timeout_s, self._executor.observations)
        decided: Decided = await self._executor.host.run(call)
        state = None if decided.entry is None else decided.entry.state
        entry = ValueEntry(self._identity, decided.entry, state, self._codec)
        return ConditionalResult(decided.revision > 0, entry, decided.revision)


def _checked_flag(keep_ttl: object) -> bool:
    if not isinstance(keep_ttl, bool):
        raise InvalidRequest(f"keep_ttl must be True or False, not {keep_ttl!r:.40}")
    return keep_ttl
