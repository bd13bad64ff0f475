"""Hashes: maps with a register for each field, or a counter for one that `HINCRBY` has made."""

from typing import Any

from crdtkv.client.bucket import Bucket
from crdtkv.client.values import value_of as value_in
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.map import ANY_TYPE
from crdtkv.errors import InvalidRequest
from crdtkv.resp.arguments import integer, pairs, scan_options
from crdtkv.resp.replies import OK, Reply
from crdtkv.resp.table import Arguments, Table, reads, writes
from crdtkv.resp.values import ask_about, bytes_of, chunks, value_of


class Hashes:
    """The commands for hashes."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self._kv = bucket
        self.table: Table = {
            "hset": writes(-4, self._hset),
            "hmset": writes(-4, self._hmset),
            "hdel": writes(-3, self._hdel),
            "hincrby": writes(4, self._hincrby),
            "hget": reads(3, self._hget),
            "hmget": reads(-3, self._hmget),
            "hstrlen": reads(3, self._hstrlen),
            "hexists": reads(3, self._hexists),
            "hlen": reads(2, self._hlen),
            "hgetall": reads(2, self._hgetall),
            "hkeys": reads(2, self._hkeys),
            "hvals": reads(2, self._hvals),
            "hscan": reads(-3, self._hscan),
        }

    async def _hset(self, arguments: Arguments) -> Reply:
        fields, new = self._kv.map(arguments[0]), {name: value_of(value) for name, value in pairs(arguments[1:])}
        types = await self._types(arguments[0], [*new])
        counters = {name for name in new if "counter" in types[name]}
        if fields._ref.changes_several and (counters or len(new) > 1):
            # A field that replaces a counter takes two changes.
            size = MAX_ELEMENTS if len(new) + len(counters) <= MAX_ELEMENTS else MAX_ELEMENTS // 2
            for some in chunks([*new], size):
                replaced = [name for name in some if name in counters]
                await fields.update(put={name: new[name] for name in some}, delete=replaced)
        else:
            for name, value in new.items():
                if name in counters:
                    await fields.counter(name).delete()
                await fields.register(name).put(value)
        return sum(not held for held in types.values())

    async def _hmset(self, arguments: Arguments) -> Reply:
        await self._hset(arguments)
        return OK

    async def _hdel(self, arguments: Arguments) -> Reply:
        fields, types = self._kv.map(arguments[0]), await self._types(arguments[0], arguments[1:])
        held = [name for name in types if types[name]]
        if fields._ref.changes_several:
            for some in chunks(held):
                await fields.update(delete=some)
        else:
            for name in held:
                for type_tag in types[name]:
                    await fields.of_type(type_tag, name).delete()
        return len(held)

    async def _hincrby(self, arguments: Arguments) -> Reply:
        fields, amount = self._kv.map(arguments[0]), integer(arguments[2])
        if await fields.contains(arguments[1], of_type="register"):
            raise InvalidRequest("this field was written with HSET and cannot be incremented: HDEL it first")
        return await fields.counter(arguments[1]).increment(amount)

    async def _hget(self, arguments: Arguments) -> bytes | None:
        [value] = await self._values(*arguments)
        return value

    async def _hmget(self, arguments: Arguments) -> Reply:
        return [*await self._values(*arguments)]

    async def _hstrlen(self, arguments: Arguments) -> Reply:
        return len(await self._hget(arguments) or b"")

    async def _hexists(self, arguments: Arguments) -> Reply:
        return int(any((await self._types(arguments[0], arguments[1:])).values()))

    async def _hlen(self, arguments: Arguments) -> Reply:
        return await self._kv.map(arguments[0]).size()

    async def _hgetall(self, arguments: Arguments) -> dict[bytes, Reply]:
        return {bytes_of(name): bytes_of(value) for name, value in await self._kv.map(arguments[0]).items()}

    async def _hkeys(self, arguments: Arguments) -> Reply:
        return [*await self._hgetall(arguments)]

    async def _hvals(self, arguments: Arguments) -> Reply:
        return [*(await self._hgetall(arguments)).values()]

    async def _hscan(self, arguments: Arguments) -> Reply:
        """Return all matching fields as one page, as Redis does for a small hash."""
        matches = scan_options(arguments[1:]).matches
        return [b"0", [part for pair in (await self._hgetall(arguments)).items() if matches(pair[0]) for part in pair]]

    async def _types(self, key: bytes, names: Arguments) -> dict[bytes, list[str]]:
        return dict(zip(names, await ask_about(self._kv.map(key)._ref, "types", names), strict=True))

    async def _values(self, key: bytes, *names: bytes) -> list[bytes | None]:
        found: dict[bytes, Any] = {}
        for some in chunks([*names]):
            _, fields = await self._kv.map(key)._ref.read_fields(ANY_TYPE, some, None, None)
            # Fields are sorted by type, so a register hides a counter that another data center made at the same time.
            found |= {field.name: value_in(state, None) for field, state in fields.shown()}
        return [bytes_of(value) if value is not None else None for value in map(found.get, names)]
