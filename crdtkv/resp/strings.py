"""Strings: registers, and counters for `INCR` and its kin."""

from functools import partial
from typing import Any

from crdtkv.client.bucket import Bucket
from crdtkv.errors import InvalidRequest, without_errors
from crdtkv.resp.replies import OK, Reply
from crdtkv.resp.values import Arguments, Table, bytes_of, pairs, value_of


class Strings:
    """The commands for strings."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self._kv = bucket
        self.table: Table = {
            "get": (1, self._get),
            "set": (2, self._set),
            "setex": (3, self._setex),
            "mget": (1, self._mget),
            "mset": (2, self._mset),
            "incr": (1, partial(self._incr, 1)),
            "decr": (1, partial(self._incr, -1)),
            "incrby": (2, partial(self._incr, 1)),
            "decrby": (2, partial(self._incr, -1)),
        }

    async def _get(self, arguments: Arguments) -> Reply:
        entry = await self._kv.entry(arguments[0])
        if entry.exists:
            return bytes_of(entry.value)
        counter = await self._kv.counter(arguments[0]).entry()
        return bytes_of(counter.value) if counter.exists else None

    async def _set(self, arguments: Arguments) -> Reply:
        key, value, *options = arguments
        ttl = None
        while options:
            name = options.pop(0).upper()
            if name in (b"NX", b"XX", b"GET"):
                raise InvalidRequest(
                    f"{name.decode()} is not supported: it needs a global write order; see docs/recipes.md"
                )
            if name not in (b"EX", b"PX") or not options:
                raise InvalidRequest(f"SET takes EX seconds and PX milliseconds, not {name.decode(errors='replace')}")
            ttl = int(options.pop(0)) / (1000 if name == b"PX" else 1)
            if ttl <= 0:
                raise InvalidRequest("invalid expire time in 'set' command")
        await self._kv.put(key, value_of(value), ttl=ttl)
        return OK

    async def _setex(self, arguments: Arguments) -> Reply:
        key, seconds, value = arguments[:3]
        return await self._set([key, value, b"EX", seconds])

    async def _mget(self, arguments: Arguments) -> Reply:
        return [await self._get([key]) for key in arguments]

    async def _mset(self, arguments: Arguments) -> Reply:
        without_errors(await self._kv.put_many(dict(pairs(arguments))))
        return OK

    async def _incr(self, sign: int, arguments: Arguments) -> Reply:
        key, amount = arguments[0], int(arguments[1]) if len(arguments) > 1 else 1
        if await self._kv.exists(key):
            raise InvalidRequest("this key was written with SET and cannot be incremented: DEL it first")
        return await self._kv.counter(key).increment(sign * amount)
