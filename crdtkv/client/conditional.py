"""`ConditionalValue`: the conditional writes of one register or lww; `ConditionalResult`: their outcome."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic

from crdtkv.client.arguments import check_callable, checked_timeout, ttl_ms
from crdtkv.client.codecs import Codec, V, encoded
from crdtkv.client.core.conditional import Condition, ConditionalWrite, Decided
from crdtkv.client.core.modifying import Modify
from crdtkv.client.entry import ValueEntry, encoded_over
from crdtkv.client.value_ref import Ttl, ValueRef
from crdtkv.errors import InvalidRequest
from crdtkv.ids import parse_identity
from crdtkv.wire.conditional_messages import DELETE, PUT, writes_in


@dataclass(frozen=True, slots=True)
class ConditionalResult(Generic[V]):
    """The outcome of a conditional write; it is true if the write was applied.

    `entry` is the entry after the write if it was applied, else the current one. `revision` is 0 unless it was applied;
    then it is higher than that of every earlier conditional write of the key in the deciding data center, even after
    the key was deleted or has expired, so it can serve as a fencing token. The exceptions of `Lock.token` apply.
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
        return await self._write(condition, timeout)

    async def delete(self, expected: list[object], timeout: float | None) -> ConditionalResult[V]:
        """Delete the key if it holds the expected writes."""
        return await self._write(Condition(DELETE, None, expected), timeout)

    async def modify(
        self, function: Callable[[Any], V], default: Any, ttl: Ttl, keep_ttl: bool, timeout: float | None
    ) -> V:
        """Read in turn with other callers, then write until a condition holds."""
        check_callable("function", function)
        observations = self._executor.observations
        call = Modify(self._identity, ttl_ms(ttl), _checked_flag(keep_ttl), self._timeout_s(timeout), observations)
        try:
            decided = await self._run(call)
            while not decided.revision:
                entry = self._entry_in(decided)
                value = function(entry.value if entry.exists else default)
                call = call.then(decided, encoded_over(entry, value))
                decided = await self._run(call)
        except BaseException:
            self._executor.host.cancel_soon(call)
            raise
        return value

    def _timeout_s(self, timeout: float | None) -> float:
        return checked_timeout(timeout, self._executor.timeout_s)

    async def _write(self, condition: Condition, timeout: float | None) -> ConditionalResult[V]:
        call = ConditionalWrite(self._identity, condition, self._timeout_s(timeout), self._executor.observations)
        decided = await self._run(call)
        return ConditionalResult(decided.revision > 0, self._entry_in(decided), decided.revision)

    async def _run(self, call: ConditionalWrite) -> Decided:
        decided: Decided = await self._executor.host.run(call)
        return decided

    def _entry_in(self, decided: Decided) -> ValueEntry[V]:
        state = None if decided.entry is None else decided.entry.state
        return ValueEntry(self._identity, decided.entry, state, self._codec)


def _checked_flag(keep_ttl: object) -> bool:
    if not isinstance(keep_ttl, bool):
        raise InvalidRequest(f"keep_ttl must be True or False, not {keep_ttl!r:.40}")
    return keep_ttl
