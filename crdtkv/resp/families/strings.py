"""Strings: registers. A key that only `INCR` and its kin have written is a counter, and reads the same.

`SET` without conditions is a plain write, and so is an increment of a counter. All else that changes a string runs on a
draft, and is committed by a conditional write (`atomic`). `string_values` says how the two types make one value.
"""

from collections.abc import Callable
from functools import partial

from crdtkv.crdt.guards import STATE, guard_of
from crdtkv.errors import CrdtkvError, GuardFailed, InvalidRequest, ValueTooLarge
from crdtkv.ids import MAX_VALUE_BYTES
from crdtkv.resp.families.expiry import UNITS, expire, persist, positive_ttl_s
from crdtkv.resp.families.keys import write_each
from crdtkv.resp.protocol.arguments import pairs, syntax_error
from crdtkv.resp.protocol.numbers import fraction, fractional_sum, integer, sum_of
from crdtkv.resp.protocol.replies import OK, Reply
from crdtkv.resp.protocol.table import ALL_KEYS, Arguments, Table, reads, writes
from crdtkv.resp.stored.draft import KEPT, Draft, Lifetime
from crdtkv.resp.stored.keyspace import IS_THERE, TYPES, Incomplete, Keyspace, string_in
from crdtkv.resp.stored.values import stored


class _NoString(CrdtkvError):
    """The key is not a string; nothing was written."""


class Strings:
    """The commands for strings."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "get": reads(2, self._get),
            "mget": reads(-2, self._mget, ALL_KEYS),
            "strlen": reads(2, self._strlen),
            "getrange": reads(4, self._getrange),
            "set": writes(-3, self._set),
            "setex": writes(4, partial(self._setex, b"EX")),
            "psetex": writes(4, partial(self._setex, b"PX")),
            "setnx": writes(3, self._setnx),
            "mset": writes(-3, self._mset, (1, -1, 2)),
            "msetnx": writes(-3, self._msetnx, (1, -1, 2)),
            "getset": writes(3, self._getset),
            "getex": writes(-2, self._getex),
            "getdel": writes(2, self._getdel),
            "append": writes(3, self._append),
            "setrange": writes(4, self._setrange),
            "incr": writes(2, partial(self._incr, 1)),
            "decr": writes(2, partial(self._incr, -1)),
            "incrby": writes(3, partial(self._incr, 1)),
            "decrby": writes(3, partial(self._incr, -1)),
            "incrbyfloat": writes(3, self._incrbyfloat),
        }

    async def _get(self, arguments: Arguments) -> bytes | None:
        return await self._keyspace.string(arguments[0])

    async def _mget(self, arguments: Arguments) -> Reply:
        found = await self._keyspace.each(arguments, lambda key: self._keyspace.string(key, ("counter", "hll")))
        return [found[key] for key in arguments]

    async def _strlen(self, arguments: Arguments) -> Reply:
        return len(await self._get(arguments) or b"")

    async def _getrange(self, arguments: Arguments) -> Reply:
        first, last = integer(arguments[1]), integer(arguments[2])
        text = await self._get(arguments) or b""
        start, end = (max(0, index + len(text)) if index < 0 else index for index in (first, last))
        return b"" if last < first < 0 else text[start : end + 1]

    async def _set(self, arguments: Arguments) -> Reply:
        key, encoded = arguments[0], stored(arguments[1])
        flags, duration = _options(arguments[2:], (b"NX", b"XX", b"GET", b"KEEPTTL"))
        ttl_s = None if duration is None else positive_ttl_s(self._keyspace, *duration)
        has_ended = ttl_s is not None and ttl_s <= 0
        if not flags and not has_ended:
            await self._keyspace.put(key, encoded, ttl_s)
            return OK
        if flags == {b"NX"} and await self._keyspace.is_taken(key):
            return None

        async def change(draft: Draft) -> Reply:
            old = await _string_of(draft) if b"GET" in flags else None
            is_set = (b"NX" if draft.types else b"XX") not in flags
            if is_set and has_ended:
                await draft.delete(key, draft.types)
            elif is_set:
                draft.set_string(encoded, Lifetime(ttl_s, b"KEEPTTL" in flags))
            if b"GET" in flags:
                return old
            return OK if is_set else None

        return await self._keyspace.atomically(key, change, kind=(has_ended, *sorted(flags)))

    async def _setex(self, unit: bytes, arguments: Arguments) -> Reply:
        key, duration, value = arguments
        return await self._set([key, value, unit, duration])

    async def _setnx(self, arguments: Arguments) -> Reply:
        return int(await self._set([*arguments, b"NX"]) is OK)

    async def _getset(self, arguments: Arguments) -> Reply:
        return await self._set([*arguments, b"GET"])

    async def _mset(self, arguments: Arguments) -> Reply:
        values = {key: stored(value) for key, value in pairs(arguments)}
        await write_each(self._keyspace, values, lambda key: self._keyspace.put(key, values[key], None))
        return OK

    async def _msetnx(self, arguments: Arguments) -> Reply:
        """Claim the keys in the order of their names, so that one of several overlapping commands gets all of its."""
        keyspace, values = self._keyspace, {key: stored(value) for key, value in pairs(arguments)}
        claims: list[Draft] = []

        async def claim(draft: Draft) -> Draft | None:
            if draft.types:
                return None
            draft.set_string(values[draft.key], Lifetime())
            return draft

        async def give_up(claimed: Draft, draft: Draft) -> None:
            if claimed.is_last(draft):
                await draft.delete(draft.key, draft.types)

        if any((await keyspace.each(values, keyspace.type_of)).values()):
            return 0
        try:
            for key in sorted(values):
                if (claimed := await keyspace.atomically(key, claim)) is None:
                    return 0
                claims.append(claimed)
        finally:
            try:
                for one in claims if len(claims) < len(values) else ():
                    await keyspace.atomically(one.key, partial(give_up, one))
            except CrdtkvError as error:
                raise Incomplete(f"some of the keys were set: {error}") from None
        return 1

    async def _getex(self, arguments: Arguments) -> Reply:
        key, (flags, duration) = arguments[0], _options(arguments[1:], (b"PERSIST",))
        if not flags and duration is None:
            return await self._get(arguments)
        found = await self._keyspace.states(key, [*TYPES])
        value = string_in(found)
        if value is None:
            return None
        first = next(iter(found))
        ttl_s = None if duration is None else positive_ttl_s(self._keyspace, *duration)
        if ttl_s is not None and ttl_s <= 0:
            return await self._getdel(arguments)
        # An increment of a counter has the same effect before and after a change of its expiry. A guard does not
        # cover expired siblings.
        is_plain = first == "register" and len(found[first].versions) == 1
        guard = guard_of(STATE, None, found[first]) if is_plain else IS_THERE
        if ttl_s is None:
            await persist(self._keyspace, key, [*found], guard)
        else:
            await expire(self._keyspace, key, [*found], ttl_s, guard)
        if await self._keyspace.has_become_string(key, [*found]):
            raise GuardFailed("the key has become a string")
        return value

    async def _getdel(self, arguments: Arguments) -> Reply:
        async def change(draft: Draft) -> Reply:
            old = await _string_of(draft)
            await draft.delete(draft.key, draft.types)
            return old

        return await self._keyspace.atomically(arguments[0], change, kind="getdel")

    async def _append(self, arguments: Arguments) -> Reply:
        return await self._rewrite(arguments[0], lambda old: old + arguments[1])

    async def _setrange(self, arguments: Arguments) -> Reply:
        key, start, part = arguments[0], integer(arguments[1]), arguments[2]
        if start < 0:
            raise InvalidRequest("offset is out of range")
        if not part:
            return await self._strlen(arguments)
        end = start + len(part)
        if end > MAX_VALUE_BYTES:
            raise ValueTooLarge(end, MAX_VALUE_BYTES)
        return await self._rewrite(key, lambda old: old[:start].ljust(start, b"\0") + part + old[end:])

    async def _incr(self, sign: int, arguments: Arguments) -> Reply:
        key, amount = arguments[0], sign * integer(arguments[1]) if arguments[1:] else sign
        if amount == 2**63:
            raise InvalidRequest("decrement would overflow")
        try:
            return await self._add(key, amount, may_create=False)
        except _NoString:
            # It ended while the command waited. Later ones make a counter, and a new string would repeat their replies.
            return await self._add(key, amount, may_create=True)

    async def _add(self, key: bytes, amount: int, may_create: bool) -> int:
        """Increment the counter of a key or its string. Raises `_NoString`, unless it `may_create` one."""

        def added(old: bytes | None) -> bytes:
            return b"%d" % sum_of(0 if old is None else integer(old), amount)

        total = await self._keyspace.increment(key, amount)
        return int(await self._count(key, added, may_create)) if total is None else total

    async def _incrbyfloat(self, arguments: Arguments) -> Reply:
        return await self._count(arguments[0], lambda old: fractional_sum(old, fraction(arguments[1])))

    async def _rewrite(self, key: bytes, function: Callable[[bytes], bytes]) -> int:
        """Replace a string by a function of it; return the new length."""

        async def change(draft: Draft) -> int:
            new = function(await _string_of(draft) or b"")
            draft.set_string(stored(new), KEPT)
            return len(new)

        return await self._keyspace.atomically(key, change, kind="rewrite")

    async def _count(self, key: bytes, function: Callable[[bytes | None], bytes], may_create: bool = True) -> bytes:
        """Increment a string to a function of it; return the new string."""

        async def change(draft: Draft) -> bytes:
            if not may_create and "register" not in draft.types:
                raise _NoString
            new = function(await _string_of(draft))
            draft.count_to(new)
            return new

        return await self._keyspace.atomically(key, change, kind="count")


async def _string_of(draft: Draft) -> bytes | None:
    """Return the string of a draft. Raises `WrongType`."""
    return string_in(await draft.states(draft.key, [*TYPES])) if draft.value is None else draft.value.text


def _options(options: Arguments, allowed: tuple[bytes, ...]) -> tuple[set[bytes], tuple[bytes, bytes] | None]:
    """Parse the options of `SET` or `GETEX`; return the flags, and the unit and number of the expiry."""
    flags: set[bytes] = set()
    duration = None
    while options:
        option, options = options[0].upper(), options[1:]
        if option in UNITS and options and (duration is None or duration[0] == option):
            duration, options = (option, options[0]), options[1:]
        elif option in allowed:
            flags.add(option)
        else:
            raise syntax_error()
    if flags >= {b"NX", b"XX"} or (duration and flags & {b"KEEPTTL", b"PERSIST"}):
        raise syntax_error()
    return flags, duration
