"""Sets, and counts of distinct elements."""

from collections.abc import Callable
from functools import partial
from typing import Any

from crdtkv.client.bucket import Bucket
from crdtkv.resp.arguments import scan_options
from crdtkv.resp.replies import Reply
from crdtkv.resp.table import ALL_KEYS, Arguments, Table, reads, writes
from crdtkv.resp.values import ask_about, bytes_of, spellings, value_of


class Sets:
    """The commands for sets."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self._kv = bucket
        self.table: Table = {
            "sadd": writes(-3, self._sadd),
            "srem": writes(-3, self._srem),
            "smembers": reads(2, self._smembers),
            "sismember": reads(3, self._sismember),
            "smismember": reads(-3, self._smismember),
            "scard": reads(2, self._scard),
            "sscan": reads(-3, self._sscan),
            "sunion": reads(-2, partial(self._combined, set.union), ALL_KEYS),
            "sinter": reads(-2, partial(self._combined, set.intersection), ALL_KEYS),
            "sdiff": reads(-2, partial(self._combined, set.difference), ALL_KEYS),
        }

    async def _sadd(self, arguments: Arguments) -> Reply:
        new = [*dict.fromkeys(arguments[1:])]
        held = await self._held(arguments[0], new)
        await self._kv.set(arguments[0]).add(*map(value_of, new))
        return sum(not members for members in held)

    async def _srem(self, arguments: Arguments) -> Reply:
        held = await self._held(arguments[0], [*dict.fromkeys(arguments[1:])])
        if gone := [member for members in held for member in members]:
            await self._kv.set(arguments[0])._ref.write("remove", [*gone], None, None)
        return sum(map(bool, held))

    async def _smembers(self, arguments: Arguments) -> set[bytes]:
        return set(map(bytes_of, await self._kv.set(arguments[0]).members()))

    async def _sismember(self, arguments: Arguments) -> Reply:
        return int(any(await self._held(arguments[0], arguments[1:])))

    async def _smismember(self, arguments: Arguments) -> Reply:
        return [int(bool(members)) for members in await self._held(arguments[0], arguments[1:])]

    async def _scard(self, arguments: Arguments) -> Reply:
        return await self._kv.set(arguments[0]).size()

    async def _sscan(self, arguments: Arguments) -> Reply:
        """Return all matching members as one page, as Redis does for a small set."""
        matches = scan_options(arguments[1:]).matches
        return [b"0", [*filter(matches, sorted(await self._smembers(arguments)))]]

    async def _combined(self, combine: Callable[..., set[bytes]], arguments: Arguments) -> Reply:
        found = await self._smembers(arguments)
        for key in arguments[1:]:
            found = combine(found, await self._smembers([key]))
        return found

    async def _held(self, key: bytes, names: Arguments) -> list[list[bytes]]:
        """Return for each name the encoded members of the set that Redis shows as that name."""
        spelled = [spellings(name) for name in names]
        has = iter(await ask_about(self._kv.set(key)._ref, "has", [one for members in spelled for one in members]))
        return [[member for member in members if next(has)] for members in spelled]


class DistinctCounts:
    """The commands for counts of distinct elements."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self._kv = bucket
        self.table: Table = {"pfadd": writes(-3, self._pfadd), "pfcount": reads(-2, self._pfcount, ALL_KEYS)}

    async def _pfadd(self, arguments: Arguments) -> Reply:
        sketch = self._kv.hll(arguments[0])
        before = await sketch.count()
        await sketch.add(*map(value_of, arguments[1:]))
        return int(await sketch.count() != before)

    async def _pfcount(self, arguments: Arguments) -> Reply:
        first, *others = arguments
        return await self._kv.hll(first).count_union(*others)
