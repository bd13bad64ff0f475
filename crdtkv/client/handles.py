"""Handles: a handle is a reference to one value of one type, at a key or in a field of a map.

A handle holds no data; every call reads or writes. Every call takes `consistency=` (a level or its name) and `timeout=`
in seconds. Calls that write take `ttl=`, the time until the written value expires, in seconds or as a `timedelta` (0:
never; None: the default of the bucket).

Reads raise the errors of `Bucket.get`, for example `Unavailable` and `ReadTimeout`; writes raise the errors of
`Bucket.put`. `WriteTimeout` means that a write may have been applied; every other error means that it was not, unless
`maybe_applied` is true. A canceled write may have been applied, or may be applied later. A wrong argument raises
`InvalidRequest`, a wrong key `InvalidKey` and a value of too many bytes `ValueTooLarge`, before anything is sent.
"""

import asyncio
from collections.abc import Hashable, Mapping
from typing import Any, Generic, overload

from typing_extensions import TypeVar

from crdtkv.client.arguments import MAX_ELEMENTS_BYTES, check_elements, checked_whole
from crdtkv.client.board_queries import Section, read_section
from crdtkv.client.codecs import CBOR, Codec, Default, V, encoded
from crdtkv.client.entry import ReadContext, ValueEntry
from crdtkv.client.expiring import Expiring
from crdtkv.client.value_ref import Level, Ttl, ValueRef
from crdtkv.client.values import element_bytes, element_value, value_of
from crdtkv.client.written import Written
from crdtkv.crdt.hll import HyperLogLog, count_of_all
from crdtkv.crdt.number import Number, checked_number
from crdtkv.crdt.queries import HIGHEST_FIRST
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest
from crdtkv.wire.client_messages import MutateReply

#: The type of members; without a codec, any that is hashable.
M = TypeVar("M", bound=Hashable, default=Any)


class Handle(Expiring, Generic[V]):
    """Base of all handles: reads the entry and deletes the value."""

    def __init__(self, ref: ValueRef, codec: Codec[Any] = CBOR) -> None:
        self._ref = ref
        self._codec = codec

    async def entry(self, *, consistency: Level = None, timeout: float | None = None) -> ValueEntry[V]:
        """Return the value with its causal context."""
        entry, state = await self._ref.read(consistency, timeout)
        return ValueEntry(self._ref.identity, entry, state, self._codec)

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> V | None:
        """Return the value in the same form as `entry().value`; every type has this call."""
        found: V | None = await self._value(None, consistency, timeout)
        return found

    async def delete(
        self, *, context: ReadContext | None = None, consistency: Level = None, timeout: float | None = None
    ) -> Written:
        """Delete the value, or with `context` only the versions that were read. A concurrent write survives."""
        return await self._ref.write("delete", [], consistency, timeout, context)

    async def _value(self, default: Any, consistency: Level, timeout: float | None) -> Any:
        _, state = await self._ref.read(consistency, timeout)
        return default if state is None else value_of(state, default, self._codec)


class RegisterHandle(Handle[V]):
    """A register (`register`), or a last-writer-wins value (`lww`)."""

    @overload
    async def get(
        self, default: None = None, *, consistency: Level = None, timeout: float | None = None
    ) -> V | None: ...

    @overload
    async def get(self, default: V, *, consistency: Level = None, timeout: float | None = None) -> V: ...

    @overload
    async def get(
        self, default: Default, *, consistency: Level = None, timeout: float | None = None
    ) -> V | Default: ...

    async def get(self, default: Any = None, *, consistency: Level = None, timeout: float | None = None) -> V | Any:
        """Return the value, `default` if there is none. Among siblings, the highest timestamp wins."""
        return await self._value(default, consistency, timeout)

    async def put(
        self,
        value: V,
        *,
        context: ReadContext | None = None,
        ttl: Ttl = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> Written:
        """Write a value. With `context` it replaces exactly the versions that were read, else those stored."""
        return await self._ref.write("put", [encoded(self._codec, value)], consistency, timeout, context, ttl)

    async def touch(self, *, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None) -> bool:
        """Renew the time to live of a last-writer-wins value; return whether it exists.

        It never resurrects a value: any later write or delete wins, even one in another data center that this
        one has not received yet. All nodes must support touch.

        Without `ttl`, the bucket's default applies. If there is none, the value is renewed by the lifetime that its
        last put or touch gave it; an expiry that `expire` has set stays. Only a `ttl` of 0 removes an expiry.

        Raises:
            InvalidRequest: this is a `register`.
        """
        if self._ref.type_tag != "lww":
            raise InvalidRequest(
                "touch requires a last-writer-wins value (`kv.lww().touch(…)`): on a register it could undo a "
                "concurrent delete"
            )
        return bool(_value_in(await self._ref.change("touch", [], consistency, timeout, ttl=ttl)))


class CounterHandle(Handle[int]):
    """A counter (`counter`)."""

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> int:
        """Return the sum of all increments, 0 if there are none."""
        return int(await self._value(0, consistency, timeout))

    async def increment(
        self, amount: int = 1, *, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> int:
        """Add `amount` to the counter; return the counter at the coordinator after this increment.

        The result includes this increment and all others that the coordinator has received. It is not unique: two
        calls on two nodes may return the same number. A node of an older version returns no number; the result is then
        None.

        Raises:
            InvalidRequest: `amount` is not an int, or not below 2**63 in absolute value.
            WriteTimeout: the increment may have been applied.
        """
        reply = await self._ref.change("increment", [checked_whole(amount)], consistency, timeout, ttl=ttl)
        return _value_in(reply)  # type: ignore[no-any-return]

    async def decrement(
        self, amount: int = 1, *, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> int:
        """Subtract `amount` from the counter. Result and errors are those of `increment`."""
        return await self.increment(-checked_whole(amount), ttl=ttl, consistency=consistency, timeout=timeout)


class BoundedCounterHandle(Handle[int]):
    """A bounded counter (`bcounter`): it refuses to go below 0, cannot be deleted, and takes no `ttl`."""

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> int:
        """Return the value of the counter: the sum of the rights of all nodes of all data centers."""
        return int(await self._value(0, consistency, timeout))

    async def increment(self, amount: int = 1, *, consistency: Level = None, timeout: float | None = None) -> int:
        """Add `amount` to the counter. Result and errors are those of `CounterHandle.increment`."""
        reply = await self._ref.change("increment", [checked_whole(amount)], consistency, timeout)
        return _value_in(reply)  # type: ignore[no-any-return]

    async def decrement(self, amount: int = 1, *, consistency: Level = None, timeout: float | None = None) -> int:
        """Subtract `amount` from the counter; return the counter as `increment` does.

        A coordinator with too few rights requests rights from other nodes, for at most one second.

        Raises:
            InsufficientRights: the counter is below `amount`, or unreachable nodes have the missing rights; nothing was
                written.
        """
        reply = await self._ref.change("decrement", [checked_whole(amount)], consistency, timeout)
        return _value_in(reply)  # type: ignore[no-any-return]


class SetHandle(Handle[set[M]], Generic[M]):
    """A grow-only set (`gset`); base of the other sets. The store treats 1, 1.0 and True as three members."""

    async def add(
        self, *members: M, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> Written:
        """Add members.

        Raises:
            InvalidRequest: there are no members or more than 10,000, one is not hashable, or the codec rejects one.
            ValueTooLarge: their total size exceeds the entry size limit.
        """
        elements = self._encoded(members, self._ref.entry_bytes)
        return await self._ref.write("add", elements, consistency, timeout, ttl=ttl)

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> set[M]:
        """Return the members, as `members` does."""
        return await self.members(consistency=consistency, timeout=timeout)

    async def members(self, *, consistency: Level = None, timeout: float | None = None) -> set[M]:
        """Return the members.

        Raises:
            InvalidRequest: the codec rejects a member; `(await entry()).readable` has the others.
        """
        return set(await self._value((), consistency, timeout))

    async def contains(self, member: M, *, consistency: Level = None, timeout: float | None = None) -> bool:
        """Return whether `member` is in the set."""
        return any(await self._ref.query("has", [element_bytes(member, self._codec)], consistency, timeout))

    async def size(self, *, consistency: Level = None, timeout: float | None = None) -> int:
        """Return the number of members in the store, where 1, 1.0 and True are three members."""
        return int(await self._ref.query("size", (), consistency, timeout))

    def _encoded(self, members: tuple[M, ...], limit_bytes: int = MAX_ELEMENTS_BYTES) -> list[object]:
        elements = [element_bytes(member, self._codec) for member in members]
        check_elements(elements, limit_bytes)
        return [*elements]


class RemovableSetHandle(SetHandle[M]):
    """A set whose members can be removed: add-wins (`set`) or remove-wins (`rwset`)."""

    async def remove(
        self,
        *members: M,
        context: ReadContext | None = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> Written:
        """Remove members. With `context` the call supersedes only the adds that were read.

        Raises:
            InvalidRequest: there are no members or more than 10,000, one is not hashable, or the codec rejects one.
            ValueTooLarge: their total size exceeds 8 MiB.
        """
        return await self._ref.write("remove", self._encoded(members), consistency, timeout, context)


class FlagHandle(Handle[bool]):
    """A flag: enable-wins (`flag`) or disable-wins (`dwflag`). It is initially off."""

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> bool:
        """Return whether the flag is on, as `is_on` does."""
        return await self.is_on(consistency=consistency, timeout=timeout)

    async def is_on(self, *, consistency: Level = None, timeout: float | None = None) -> bool:
        """Return whether the flag is on."""
        return bool(await self._value(False, consistency, timeout))

    async def enable(self, *, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None) -> Written:
        """Turn the flag on."""
        return await self._ref.write("enable", [], consistency, timeout, ttl=ttl)

    async def disable(
        self, *, context: ReadContext | None = None, consistency: Level = None, timeout: float | None = None
    ) -> Written:
        """Turn the flag off. With `context` the call supersedes only the enables that were read."""
        return await self._ref.write("disable", [], consistency, timeout, context)


class NumberHandle(Handle[Number]):
    """The greatest (`maxreg`) or smallest (`minreg`) of all numbers that were set."""

    async def set(
        self, number: Number, *, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> Written:
        """Write a number; the value changes only if it is a new maximum or minimum.

        Raises:
            InvalidRequest: `number` is not a finite 64-bit number.
        """
        return await self._ref.write("set", [checked_number(number)], consistency, timeout, ttl=ttl)


class SketchHandle(Handle[int], Generic[M]):
    """A count of distinct elements with a standard error of 1.6 % (`hll`)."""

    async def add(
        self, *elements: M, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> Written:
        """Count elements. An element that was added before does not change the count.

        Raises:
            InvalidRequest: there are no elements or more than 10,000, or the codec rejects one.
            ValueTooLarge: their total size exceeds 8 MiB.
        """
        found = [encoded(self._codec, element) for element in elements]
        check_elements(found, MAX_ELEMENTS_BYTES)
        return await self._ref.write("add", [*found], consistency, timeout, ttl=ttl)

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> int:
        """Return the approximate number of distinct elements, as `count` does."""
        return await self.count(consistency=consistency, timeout=timeout)

    async def count(self, *, consistency: Level = None, timeout: float | None = None) -> int:
        """Return the approximate number of distinct elements, 0 if there are none."""
        return int(await self._value(0, consistency, timeout))

    async def count_union(
        self, *others: "str | bytes | SketchHandle[Any]", consistency: Level = None, timeout: float | None = None
    ) -> int:
        """Return the approximate number of distinct elements in the union of this sketch and all `others`.

        An element of `others` is a name (a key of the same bucket, or a field of the same map) or a handle of any
        sketch. Each sketch is read separately, so the result is not a snapshot.
        """
        handles = [self, *(self._beside(other) for other in others)]
        states = await asyncio.gather(*(handle._ref.read(consistency, timeout) for handle in handles))
        return count_of_all(state for _, state in states if isinstance(state, HyperLogLog))

    def _beside(self, other: "str | bytes | SketchHandle[Any]") -> "SketchHandle[Any]":
        return other if isinstance(other, SketchHandle) else SketchHandle(self._ref.beside(other), self._codec)


class BoardHandle(Handle[dict[M, Number]], Generic[M]):
    """A sorted set: members with scores (`board`)."""

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> dict[M, Number]:
        """Return the scores by member, highest first."""
        return dict(await self.ranking(consistency=consistency, timeout=timeout))

    async def set(
        self,
        member: M,
        score: Number,
        *,
        ttl: Ttl = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> Written:
        """Set a member's score.

        Raises:
            InvalidRequest: the score is not a finite 64-bit number, the member is not hashable, or the codec
                refuses it.
        """
        arguments: list[object] = [element_bytes(member, self._codec), checked_number(score)]
        return await self._ref.write("set", arguments, consistency, timeout, ttl=ttl)

    async def set_many(
        self, scores: Mapping[M, Number], *, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> Written:
        """Set the scores of 1 to 10,000 members atomically. Needs cluster version 3; raises the errors of `set`."""
        if not isinstance(scores, Mapping):
            raise InvalidRequest(f"scores must be a mapping from member to score, not {scores!r:.40}")
        members = [element_bytes(member, self._codec) for member in scores]
        check_elements(members, self._ref.entry_bytes)
        pairs = zip(members, map(checked_number, scores.values()), strict=True)
        return await self._ref.write("set", [part for pair in pairs for part in pair], consistency, timeout, ttl=ttl)

    async def increment(
        self,
        member: M,
        amount: Number = 1,
        *,
        ttl: Ttl = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> Number:
        """Add `amount` to a member's score; a new member begins at 0. Raises the errors of `set`.

        Returns the score at the coordinator after this increment, as `CounterHandle.increment` does.
        """
        arguments: list[object] = [element_bytes(member, self._codec), checked_number(amount)]
        reply = await self._ref.change("increment", arguments, consistency, timeout, ttl=ttl)
        return _value_in(reply)  # type: ignore[no-any-return]

    async def remove(self, member: M, *more: M, consistency: Level = None, timeout: float | None = None) -> Written:
        """Remove members atomically; several need cluster version 3. A concurrent `set` or `increment` survives."""
        members = [element_bytes(one, self._codec) for one in (member, *more)]
        check_elements(members, MAX_ELEMENTS_BYTES)
        return await self._ref.write("remove", [*members], consistency, timeout)

    async def ranking(
        self, start: int = 0, stop: int | None = None, *, consistency: Level = None, timeout: float | None = None
    ) -> list[tuple[M, Number]]:
        """Return (member, score) pairs from rank `start` up to, but excluding, `stop`; rank 0 has the highest score.

        Ranks are list indexes: -1 is the last member. Members of equal score are ordered by their encoding.

        Raises:
            InvalidRequest: a rank is not an int, or the codec rejects one of these members.
        """
        return await self._section(Section(start=start, stop=stop), consistency, timeout)

    async def between(
        self, low: Number, high: Number, *, consistency: Level = None, timeout: float | None = None
    ) -> list[tuple[M, Number]]:
        """Return (member, score) pairs with a score of at least `low` and at most `high`, highest first.

        Raises:
            InvalidRequest: `low` or `high` is not a number, or the codec rejects one of these members.
        """
        return await self._section(Section(low, high), consistency, timeout)

    async def score(self, member: M, *, consistency: Level = None, timeout: float | None = None) -> Number | None:
        """Return a member's score, None if the member does not exist."""
        [score] = await self._ref.query("scores", [element_bytes(member, self._codec)], consistency, timeout)
        return score  # type: ignore[no-any-return]

    async def rank(self, member: M, *, consistency: Level = None, timeout: float | None = None) -> int | None:
        """Return a member's rank, 0 for the highest score, None if the member does not exist."""
        arguments = HIGHEST_FIRST, element_bytes(member, self._codec)
        return await self._ref.query("rank", arguments, consistency, timeout)  # type: ignore[no-any-return]

    async def size(self, *, consistency: Level = None, timeout: float | None = None) -> int:
        """Return the number of members."""
        return int(await self._ref.query("size", (), consistency, timeout))

    async def _section(self, section: Section, consistency: Level, timeout: float | None) -> list[tuple[M, Number]]:
        rows = await read_section(self._ref, section, consistency, timeout)
        return [(element_value(element, self._codec), score) for _, element, score in rows]


def _value_in(reply: MutateReply) -> Any:
    """Return the value in a reply, None if the node has an older version, which sends no value."""
    return cbor.decode_value(reply.value) if reply.value is not None else None
