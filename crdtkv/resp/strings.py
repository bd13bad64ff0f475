"""Strings: registers, and counters for `INCR` and its kin."""

import asyncio
import contextlib
import time
from functools import partial
from typing import Any

from crdtkv.client.bucket import Bucket
from crdtkv.errors import Forbidden, InvalidRequest, without_errors
from crdtkv.resp.arguments import integer, pairs, syntax_error
from crdtkv.resp.replies import OK, Reply
from crdtkv.resp.table import ALL_KEYS, Arguments, Table, reads, writes
from crdtkv.resp.values import bytes_of, level_for, value_of

#: The options of `SET` that give an expiry: the units in a second, and whether it is a Unix time.
_EXPIRIES = {b"EX": (1, False), b"PX": (1000, False), b"EXAT": (1, True), b"PXAT": (1000, True)}
#: The most keys that one `MGET` reads at a time.
_READS_MAX = 256


class Strings:
    """The commands for strings."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self._kv = bucket
        self.table: Table = {
            "get": reads(2, self._get),
            "mget": reads(-2, self._mget, ALL_KEYS),
            "strlen": reads(2, self._strlen),
            "set": writes(-3, self._set),
            "setex": writes(4, partial(self._setex, b"EX")),
            "psetex": writes(4, partial(self._setex, b"PX")),
            "mset": writes(-3, self._mset, (1, -1, 2)),
            "incr": writes(2, partial(self._incr, 1)),
            "decr": writes(2, partial(self._incr, -1)),
            "incrby": writes(3, partial(self._incr, 1)),
            "decrby": writes(3, partial(self._incr, -1)),
        }

    async def _get(self, arguments: Arguments) -> bytes | None:
        entry = await self._kv.entry(arguments[0])
        if entry.exists:
            return bytes_of(entry.value)
        counter = self._kv.counter(arguments[0])
        count = await counter.entry(consistency=level_for(counter._ref))
        return bytes_of(count.value) if count.exists else None

    async def _mget(self, arguments: Arguments) -> Reply:
        values: list[Reply] = []
        for start in range(0, len(arguments), _READS_MAX):
            values += await asyncio.gather(*(self._get([key]) for key in arguments[start : start + _READS_MAX]))
        return values

    async def _strlen(self, arguments: Arguments) -> Reply:
        return len(await self._get(arguments) or b"")

    async def _set(self, arguments: Arguments) -> Reply:
        key, value, *options = arguments
        ttl = _ttl(options) if options else None
        await self._kv.put(key, value_of(value), ttl=ttl)
        if ttl is not None:
            # The string hides a counter of the same name only until it expires.
            counter = self._kv.counter(key)
            level = level_for(counter._ref)
            with contextlib.suppress(Forbidden):  # a gateway that may only write cannot look
                if (await counter.entry(consistency=level)).exists:
                    await counter.delete(consistency=level)
        return OK

    async def _setex(self, unit: bytes, arguments: Arguments) -> Reply:
        key, duration, value = arguments
        return await self._set([key, value, unit, duration])

    async def _mset(self, arguments: Arguments) -> Reply:
        without_errors(await self._kv.put_many({key: value_of(value) for key, value in pairs(arguments)}))
        return OK

    async def _incr(self, sign: int, arguments: Arguments) -> Reply:
        key, amount = arguments[0], integer(arguments[1]) if len(arguments) > 1 else 1
        if await self._kv.exists(key):
            raise InvalidRequest("this key was written with SET and cannot be incremented: DEL it first")
        return await self._kv.counter(key).increment(sign * amount)


def _ttl(options: Arguments) -> float:
    """Return the seconds to live that the options of `SET` give; a time in the past gives the shortest."""
    if len(options) != 2 or options[0].upper() not in _EXPIRIES:
        raise syntax_error()
    (units, is_absolute), number = _EXPIRIES[options[0].upper()], integer(options[1])
    if number <= 0:
        raise InvalidRequest("invalid expire time in 'set' command")
    return max(0.001, number / units - (time.time() if is_absolute else 0))
