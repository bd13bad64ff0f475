"""Strings: registers. A key that only `INCR` and its kin have written is a counter (`counters`), and reads the same.

A register hides a counter of the same name. So whatever ends a register, or gives it an expiry, ends that counter too.
`SET` without conditions is a plain write. All that depends on the old value is a conditional write, and takes the key
over from a counter as `handover` describes.
"""

import asyncio
import contextlib
from collections.abc import Callable
from fractions import Fraction
from functools import partial
from typing import Any, NamedTuple

from crdtkv.client.entry import ValueEntry
from crdtkv.client.keys import MANY_IN_FLIGHT, each_key
from crdtkv.crdt.deadlines import SET_EXPIRY
from crdtkv.crdt.guards import STATE, guard_of
from crdtkv.errors import Forbidden, GuardFailed, InvalidRequest, ValueTooLarge, without_errors
from crdtkv.ids import MAX_VALUE_BYTES
from crdtkv.quorum.level import ONE
from crdtkv.resp.arguments import count_of, pairs, syntax_error
from crdtkv.resp.expiry import UNITS, expire, persist, positive_ttl_s, ttl_s_of
from crdtkv.resp.handover import Count, arrived, claim, drop_hidden, is_conditional, take
from crdtkv.resp.keyspace import IS_THERE, TYPES, Keyspace, WrongType, attempts, others
from crdtkv.resp.numbers import fractional_sum, integer
from crdtkv.resp.replies import OK, Reply
from crdtkv.resp.table import ALL_KEYS, Arguments, Table, reads, rewrites, writes
from crdtkv.resp.values import chunks, shown_value, stored, value_of

_NOT_REGISTERS = others("register")
_Change = Callable[[bytes | None], bytes | None]
_NO_BYTES = "the bytes of a HyperLogLog cannot be read or changed: use PFCOUNT"


class Lifetime(NamedTuple):
    """The expiry of a string that is written: seconds (None: the bucket's default), or that of the old value."""

    ttl_s: float | None = None
    keeps: bool = False


KEPT = Lifetime(keeps=True)


class Strings:
    """The commands for strings."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self._kv = keyspace.bucket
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
            "getdel": rewrites(2, self._getdel),
            "append": rewrites(3, self._append),
            "setrange": rewrites(4, self._setrange),
        }

    async def rewrite(self, key: bytes, change: Callable[[bytes | None], bytes]) -> bytes | None:
        """Atomically replace a string by the result of `change`; return the old string. Raises `WrongType`."""
        return await self._swap(key, change, KEPT, counts=True)

    async def _swap(
        self, key: bytes, change: _Change, life: Lifetime, replaces: bool = False, counts: bool = False
    ) -> bytes | None:
        """Replace a string unless `change` returns None; return it.

        With `replaces`, a value of another type counts as an empty string; otherwise it raises `WrongType`. With
        `counts`, the new string is computed from the old one, so it must include all increments.
        """
        keyspace = self._keyspace
        entry = await self._kv.entry(key)
        async for _ in attempts():
            found: dict[str, Any] = {"register": entry.state}
            if not entry.exists:
                found = await keyspace.values(key, _NOT_REGISTERS)
                if "register" in found:
                    entry = await self._kv.entry(key)
                    continue
            claimed = await claim(keyspace, key) if "counter" in found else None
            if claimed is not None:
                found["counter"] = claimed.counter
            old = b"" if replaces and found else _string_in(found)
            new = change(old)
            if new is None:
                break
            ttl_s, keeps = _written_ttl_s(life.ttl_s), life.keeps and entry.exists
            if life.keeps and found and not entry.exists:
                ttl_s = claimed.ttl_s if claimed else await ttl_s_of(keyspace, key, next(iter(found))) or 0
            result = await self._kv.put_if_unchanged(key, value_of(new), entry, ttl=ttl_s, keep_ttl=keeps)
            if not result.applied:
                entry = _newer(entry, result.entry)
                continue
            await arrived(keyspace, key, result.entry)
            if not entry.exists and (count := await take(keyspace, key, result.entry, claimed)):
                old = b"%d" % count.counter.value
                if counts:
                    await self._include(key, result.entry, change, claimed, count)
                if life.keeps and count.entry.expires_at != (claimed.entry.expires_at if claimed else None):
                    await self._hand_over_expiry(key, count)
            await keyspace.delete(key, [tag for tag in found if tag not in ("register", "counter")])
            hides = entry.exists and (life.ttl_s is not None or not is_conditional(entry.state))
            await self._finish(key, ["counter"] if hides else [], life.ttl_s)
            break
        return old

    async def _include(
        self, key: bytes, written: ValueEntry[Any], change: _Change, claimed: Count | None, count: Count
    ) -> None:
        """Compute a string again from the last value of its counter, or add to it if it has changed meanwhile."""
        missed = count.counter.value - (claimed.counter.value if claimed else 0)
        if missed:
            new = change(b"%d" % count.counter.value) or b""
            result = await self._kv.put_if_unchanged(key, value_of(new), written, keep_ttl=True)
            await (arrived(self._keyspace, key, result.entry) if result.applied else self._add(key, missed))

    async def _add(self, key: bytes, amount: int) -> None:
        """Add increments to a string, unless they have been overwritten: by `SET`, `DEL`, or text that is no number."""
        if amount and is_conditional((await self._kv.entry(key)).state):
            with contextlib.suppress(InvalidRequest, WrongType, GuardFailed):
                add = partial(fractional_sum, amount=Fraction(amount))
                await self._swap(key, lambda old: None if old is None else add(old), KEPT, counts=True)

    async def _hand_over_expiry(self, key: bytes, count: Count) -> None:
        """Give a string the expiry that its counter got while it was written."""
        if is_conditional((await self._kv.entry(key)).state):
            await self._keyspace.write(self._keyspace.ref("register", key), SET_EXPIRY, [], None, count.ttl_s)

    async def _absorb(self, key: bytes, written: ValueEntry[Any]) -> None:
        """Complete a write that found the key absent. Raises `GuardFailed` if it has given way to a counter."""
        await arrived(self._keyspace, key, written)
        if count := await take(self._keyspace, key, written, None):
            await self._add(key, count.counter.value)

    async def _get(self, arguments: Arguments) -> bytes | None:
        keyspace, key = self._keyspace, arguments[0]
        state = keyspace.shown(await keyspace.reading("register", key))
        if state is not None:
            return shown_value(state)
        return _string_in(await keyspace.values(key, _NOT_REGISTERS))

    async def _mget(self, arguments: Arguments) -> Reply:
        keyspace, found = self._keyspace, dict[bytes, bytes]()
        former_counters = set[bytes]()  # a string may have replaced them between the two reads
        for number, type_tag in enumerate(("register", "counter", "hll", "register")):
            wanted = [key for key in (former_counters if number == 3 else dict.fromkeys(arguments)) if key not in found]
            for keys in chunks(wanted, MANY_IN_FLIGHT):
                entries = await asyncio.gather(*[keyspace.reading(type_tag, key) for key in keys])
                for key, encoded in zip(keys, entries, strict=True):
                    if (state := keyspace.shown(encoded)) is not None:
                        found[key] = _string_in({type_tag: state}) or b""
                    elif encoded is not None and type_tag == "counter":
                        former_counters.add(key)
        return [found.get(key) for key in arguments]

    async def _strlen(self, arguments: Arguments) -> Reply:
        return len(await self._get(arguments) or b"")

    async def _getrange(self, arguments: Arguments) -> Reply:
        first, last = integer(arguments[1]), integer(arguments[2])
        text = await self._get(arguments) or b""
        start, end = (max(0, index + len(text)) if index < 0 else index for index in (first, last))
        return b"" if last < first < 0 else text[start : end + 1]

    async def _set(self, arguments: Arguments) -> Reply:
        if len(arguments) == 2:
            await self._put(arguments[0], stored(arguments[1]), None)
            return OK
        key, value, *options = arguments
        flags, ttl_s = _options(options, (b"NX", b"XX", b"GET", b"KEEPTTL"))
        if not flags:
            await self._put(key, stored(value), _checked(ttl_s))
            return OK
        life = Lifetime(_checked(ttl_s), b"KEEPTTL" in flags)
        if b"NX" in flags:
            old = await self._create(key, value, life.ttl_s, b"GET" in flags)
            is_set = old is None
        else:
            must_exist = b"XX" in flags
            async with self._keyspace.turn(key):
                old = await self._swap(
                    key, lambda old: None if must_exist and old is None else value, life, b"GET" not in flags
                )
            is_set = old is not None or not must_exist
        if b"GET" in flags:
            return old
        return OK if is_set else None

    async def _setex(self, unit: bytes, arguments: Arguments) -> Reply:
        key, duration, value = arguments
        return await self._set([key, value, unit, duration])

    async def _setnx(self, arguments: Arguments) -> Reply:
        return int(await self._create(arguments[0], arguments[1], None, False) is None)

    async def _getset(self, arguments: Arguments) -> Reply:
        return await self._set([*arguments, b"GET"])

    async def _mset(self, arguments: Arguments) -> Reply:
        values = {key: stored(value) for key, value in pairs(arguments)}
        without_errors(await each_key(values, lambda key: self._put(key, values[key], None)))
        return OK

    async def _msetnx(self, arguments: Arguments) -> Reply:
        """Claim the keys in the order of their names, so that one of several overlapping commands gets all of its."""
        values, claimed = dict(pairs(arguments)), dict[bytes, ValueEntry[Any]]()
        for key, value in values.items():
            stored(value)
            if await self._keyspace.type_of(key) is not None:
                return 0
        for key in sorted(values):
            result = await self._kv.put_if_absent(key, value_of(values[key]))
            if result.applied:
                with contextlib.suppress(GuardFailed):
                    await self._absorb(key, result.entry)
                    claimed[key] = result.entry
            if key not in claimed:
                for mine, entry in claimed.items():
                    await self._kv.delete_if_unchanged(mine, entry)
                return 0
        return 1

    async def _getex(self, arguments: Arguments) -> Reply:
        key, (flags, duration) = arguments[0], _options(arguments[1:], (b"PERSIST",))
        if not flags and duration is None:
            return await self._get(arguments)
        found = await self._keyspace.values(key, [*TYPES])
        value = _string_in(found)
        if value is None:
            return None
        first, ttl_s = next(iter(found)), _checked(duration)
        # An increment of a counter has the same effect before and after a change of its expiry.
        commutes = first == "counter" and (ttl_s is None or ttl_s > 0)
        guard = IS_THERE if commutes else guard_of(STATE, None, found[first])
        if ttl_s is None:
            await persist(self._keyspace, key, [*found], guard)
        else:
            await expire(self._keyspace, key, [*found], ttl_s, guard)
        return value

    async def _getdel(self, arguments: Arguments) -> Reply:
        keyspace, key = self._keyspace, arguments[0]
        entry = await self._kv.entry(key)
        async for _ in attempts():
            if entry.state is None or not entry.exists:
                break
            await drop_hidden(keyspace, key)
            result = await self._kv.delete_if_unchanged(key, entry)
            if result.applied:
                await arrived(keyspace, key, result.entry)
                return shown_value(entry.state)
            entry = _newer(entry, result.entry)
        found = await keyspace.values(key, _NOT_REGISTERS)
        if "register" in found:
            raise GuardFailed("the key has become a string")
        if "counter" in found:
            await keyspace.write(keyspace.ref("counter", key), "delete", [], guard_of(STATE, None, found["counter"]))
        return _string_in(found)

    async def _append(self, arguments: Arguments) -> Reply:
        key, tail = arguments
        return len(await self.rewrite(key, lambda old: (old or b"") + tail) or b"") + len(tail)

    async def _setrange(self, arguments: Arguments) -> Reply:
        key, start, part = arguments[0], count_of(arguments[1]), arguments[2]
        if not part:
            return await self._strlen(arguments)
        end = start + len(part)
        if end > MAX_VALUE_BYTES:
            raise ValueTooLarge(end, MAX_VALUE_BYTES)
        old = await self.rewrite(key, lambda old: (old or b"")[:start].ljust(start, b"\0") + part + (old or b"")[end:])
        return max(end, len(old or b""))

    async def _put(self, key: bytes, encoded: bytes, ttl_s: float | None) -> None:
        """Write a string, and delete the values of other types.

        A key that was a string has none. One replica is asked about that beside the write, which is much cheaper than
        reading all other types. If it already shows this write, the other types are read.
        """
        keyspace = self._keyspace
        before = keyspace.reading("register", key, ONE)
        try:
            written = await keyspace.ref("register", key).change(
                "put", [encoded], None, None, ttl=_written_ttl_s(ttl_s)
            )
        except BaseException:
            before.cancel()
            raise
        with contextlib.suppress(Forbidden):  # a user who may only write cannot look
            state = keyspace.shown(await before)
            if state is None or state.newest() >= written.timestamp:
                await self._finish(key, _NOT_REGISTERS, ttl_s)
            elif ttl_s is not None:
                await self._finish(key, ["counter"], ttl_s)

    async def _create(self, key: bytes, value: bytes, ttl_s: float | None, gets: bool) -> bytes | None:
        """Write a string unless the key exists; return the old value, None if there was none."""
        found = await self._keyspace.states(key, _NOT_REGISTERS)
        if found:
            return await self._get([key]) or b"" if gets else b""
        async for _ in attempts():
            result = await self._kv.put_if_absent(key, value_of(value), ttl=_written_ttl_s(ttl_s))
            if result.applied:
                await self._absorb(key, result.entry)
                await self._finish(key, [], ttl_s)
                return None
            here = await self._kv.entry(key)
            if here.exists or not here.context.seen.descends(result.entry.context.seen):
                break  # otherwise the value was deleted here, which the deciding data center has yet to learn
        return _string_in({"register": result.entry.state})

    async def _finish(self, key: bytes, replaced: list[str], ttl_s: float | None) -> None:
        """Delete what a new string replaces, and the string itself if its expiry lies in the past."""
        await self._keyspace.clear(key, replaced)
        if ttl_s is not None and ttl_s <= 0:
            await self._keyspace.delete(key, ["register"])


def _newer(read: ValueEntry[Any], decided: ValueEntry[Any]) -> ValueEntry[Any]:
    """Return the entry for the next attempt: the deciding data center may not have received a local write yet."""
    return read if read.exists and not decided.context.seen.descends(read.context.seen) else decided


def _string_in(found: dict[str, Any]) -> bytes | None:
    """Return the string among the values of a key. Raises `WrongType`."""
    for type_tag in ("register", "counter"):
        if type_tag in found:
            return shown_value(found[type_tag])
    if found:
        raise WrongType(_NO_BYTES) if "hll" in found else WrongType()
    return None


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


def _checked(duration: tuple[bytes, bytes] | None) -> float | None:
    return None if duration is None else positive_ttl_s(*duration)


def _written_ttl_s(ttl_s: float | None) -> float | None:
    return None if ttl_s is None else max(0.001, ttl_s)
