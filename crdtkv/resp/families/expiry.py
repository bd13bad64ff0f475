"""The expiry of keys of any type."""

from functools import partial

from crdtkv.causality.hybrid_clock import UNCERTAINTY_MS
from crdtkv.client.arguments import MAX_TTL_S
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.errors import GuardFailed, InvalidRequest
from crdtkv.resp.protocol.arguments import InCommand
from crdtkv.resp.protocol.numbers import integer
from crdtkv.resp.protocol.replies import Reply
from crdtkv.resp.protocol.table import Arguments, Table, reads, writes
from crdtkv.resp.stored.keyspace import COLLECTIONS, IS_THERE, Guard, Keyspace, Seen
from crdtkv.resp.stored.values import quoted

#: By the option of `SET` that names it: the units in a second, and whether it is a Unix time.
UNITS = {b"EX": (1, False), b"PX": (1000, False), b"EXAT": (1, True), b"PXAT": (1000, True)}
_CONDITIONS = {b"NX", b"XX", b"GT", b"LT"}


class Expiry:
    """The commands for times to live."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "expire": writes(-3, partial(self._expire, b"EX")),
            "pexpire": writes(-3, partial(self._expire, b"PX")),
            "expireat": writes(-3, partial(self._expire, b"EXAT")),
            "pexpireat": writes(-3, partial(self._expire, b"PXAT")),
            "persist": writes(2, self._persist),
            "ttl": reads(2, partial(self._ttl, b"EX")),
            "pttl": reads(2, partial(self._ttl, b"PX")),
            "expiretime": reads(2, partial(self._ttl, b"EXAT")),
            "pexpiretime": reads(2, partial(self._ttl, b"PXAT")),
        }

    async def _expire(self, unit: bytes, arguments: Arguments) -> Reply:
        key, flags = arguments[0], {flag.upper() for flag in arguments[2:]}
        for option in arguments[2:]:
            if option.upper() not in _CONDITIONS:
                raise InvalidRequest(f"Unsupported option {quoted(option)[1:-1]}")
        if flags > {b"NX"}:
            raise InvalidRequest("NX and XX, GT or LT options at the same time are not compatible")
        if flags >= {b"GT", b"LT"}:
            raise InvalidRequest("GT and LT options at the same time are not compatible")
        number = integer(arguments[1])
        _ttl_s(self._keyspace, unit, number)
        types = await self._keyspace.types_of(key)
        if not types:
            return 0
        guard: Guard = IS_THERE
        if flags:
            end, guard = await self._end(unit, types[0], key, ignores_default=b"NX" in flags)
            if not _allows(flags, end, number, UNITS[unit][1]):
                return 0
        exists = await expire(self._keyspace, key, types, _ttl_s(self._keyspace, unit, number), guard)
        if await self._keyspace.has_become_string(key, types):
            await self._expire(unit, arguments)
        return int(exists)

    async def _persist(self, arguments: Arguments) -> Reply:
        keyspace, key = self._keyspace, arguments[0]
        types = await keyspace.types_of(key)
        had_one = await persist(keyspace, key, types)
        if await keyspace.has_become_string(key, types):
            had_one |= await persist(keyspace, key, ["register"])
        return int(had_one)

    async def _ttl(self, unit: bytes, arguments: Arguments) -> Reply:
        keyspace, key = self._keyspace, arguments[0]
        type_tag = await keyspace.type_of(key)
        end: float | None = None if type_tag is None else (await self._end(unit, type_tag, key)).found
        if end is not None:
            return round(end)
        # A value that has just expired, or has been replaced by one of another type, has no time to live either.
        if type_tag is not None and not await keyspace.lasts(type_tag, key):
            raise GuardFailed("the value has ended since it was read")
        return -2 if type_tag is None else -1

    async def _end(self, unit: bytes, type_tag: str, key: bytes, ignores_default: bool = False) -> Seen:
        """Read when a value expires, in a unit; None if it never does or does not exist."""
        (now_ms, end_ms, cutoff_ms), guard = await self._keyspace.expiry(type_tag, key)
        if end_ms is None:
            return Seen(None, guard)
        left_ms = end_ms - (now_ms or self._keyspace.now_ms)  # below cluster version 3 the answer has no time
        default_ms = 1000 * self._keyspace.default_ttl_s
        if ignores_default and default_ms and cutoff_ms is None and left_ms <= default_ms + UNCERTAINTY_MS:
            return Seen(None, guard)
        per_second, is_absolute = UNITS[unit]
        if not is_absolute:
            end_ms = max(0, left_ms)
        return Seen(end_ms * per_second / 1000, guard)


async def expire(keyspace: Keyspace, key: bytes, types: list[str], ttl_s: float, guard: Guard = None) -> bool:
    """Let a key with these types expire, or delete it if `ttl_s` is not positive; return whether it exists.

    The guard is about the first type.
    """
    exists = ttl_s <= 0
    for type_tag in types:
        if ttl_s <= 0:
            await keyspace.write(type_tag, key, ["delete"], guard)
        else:
            exists |= bool(await keyspace.write(type_tag, key, [SET_EXPIRY], guard, ttl_s))
        guard = None
    return exists


async def persist(keyspace: Keyspace, key: bytes, types: list[str], guard: Guard = None) -> bool:
    """Remove the expiry of a key with these types; return whether it had one. The guard is about the first type."""
    had_one = False
    for type_tag in types:
        (_, end_ms, cutoff_ms), unchanged = await keyspace.expiry(type_tag, key)
        # Members and fields keep their own times to live, unless those are lifted.
        if (cutoff_ms if type_tag in COLLECTIONS and not keyspace.lifts else end_ms) is not None:
            first_guard = guard or unchanged if type_tag == types[0] else None
            had_one |= bool(await keyspace.write(type_tag, key, [SET_EXPIRY], first_guard, 0))
    return had_one


def positive_ttl_s(keyspace: Keyspace, unit: bytes, argument: bytes) -> float:
    """Return the seconds from now that an option of `SET` names; they are negative for a time in the past."""
    if integer(argument) <= 0:
        raise InCommand("invalid expire time in")
    return _ttl_s(keyspace, unit, integer(argument))


def _ttl_s(keyspace: Keyspace, unit: bytes, number: int) -> float:
    per_second, is_absolute = UNITS[unit]
    ttl_s = number / per_second - (keyspace.now_ms / 1000 if is_absolute else 0)
    if not -(2**63) <= number * 1000 // per_second + (0 if is_absolute else keyspace.now_ms) < 2**63:
        raise InCommand("invalid expire time in")
    if ttl_s > MAX_TTL_S:
        raise InvalidRequest("invalid expire time: it must be within 100 years")
    return ttl_s


def _allows(flags: set[bytes], before: float | None, after: int, is_absolute: bool) -> bool:
    if before is None:
        return not flags & {b"XX", b"GT"}
    if is_absolute:
        before = round(before)  # a node adds the time to live to its own clock, a moment later
    return not (b"NX" in flags or (b"GT" in flags and after <= before) or (b"LT" in flags and after >= before))
