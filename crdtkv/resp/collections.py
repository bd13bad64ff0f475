"""Sets, hashes (maps of registers and counters), sorted sets (boards), and counts of distinct elements."""

from functools import partial
from typing import Any

from crdtkv.client.bucket import Bucket
from crdtkv.errors import InvalidRequest
from crdtkv.resp.replies import OK, Reply
from crdtkv.resp.values import Arguments, Table, bytes_of, number, pairs, value_of


class Sets:
    """The commands for sets."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self._kv = bucket
        self.table: Table = {
            "sadd": (2, self._sadd),
            "srem": (2, self._srem),
            "smembers": (1, self._smembers),
            "sismember": (2, self._sismember),
            "scard": (1, self._scard),
        }

    async def _sadd(self, arguments: Arguments) -> Reply:
        new = dict.fromkeys(arguments[1:])
        known = await self._members(arguments[0])
        await self._kv.set(arguments[0]).add(*map(value_of, new))
        return len(new.keys() - known.keys())

    async def _srem(self, arguments: Arguments) -> Reply:
        known = await self._members(arguments[0])
        gone = [known[name] for name in dict.fromkeys(arguments[1:]) if name in known]
        if gone:
            await self._kv.set(arguments[0]).remove(*gone)
        return len(gone)

    async def _smembers(self, arguments: Arguments) -> Reply:
        return [*await self._members(arguments[0])]

    async def _sismember(self, arguments: Arguments) -> Reply:
        return int(arguments[1] in await self._members(arguments[0]))

    async def _scard(self, arguments: Arguments) -> Reply:
        return len(await self._members(arguments[0]))

    async def _members(self, key: bytes) -> dict[bytes, Any]:
        """Return the members as Redis names them; programs in Python may have added others than text."""
        return {bytes_of(member): member for member in await self._kv.set(key).members()}


class Hashes:
    """The commands for hashes."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self._kv = bucket
        self.table: Table = {
            "hset": (3, self._hset),
            "hmset": (3, self._hmset),
            "hget": (2, self._hget),
            "hmget": (2, self._hmget),
            "hgetall": (1, self._hgetall),
            "hdel": (2, self._hdel),
            "hlen": (1, self._hlen),
            "hincrby": (3, self._hincrby),
        }

    async def _hset(self, arguments: Arguments) -> Reply:
        fields, new = self._kv.map(arguments[0]), dict(pairs(arguments[1:]))
        known = await fields.value()
        for name, value in new.items():
            if value_of(name) in known and await fields.contains(name, of_type="counter"):
                await fields.counter(name).delete()  # HINCRBY has made it
            await fields.register(name).put(value)
        return len({value_of(name) for name in new} - known.keys())

    async def _hmset(self, arguments: Arguments) -> Reply:
        await self._hset(arguments)
        return OK

    async def _hget(self, arguments: Arguments) -> Reply:
        [value] = await self._values(*arguments[:2])
        return value

    async def _hmget(self, arguments: Arguments) -> Reply:
        return [*await self._values(*arguments)]

    async def _values(self, key: bytes, *names: bytes) -> list[bytes | None]:
        fields = await self._kv.map(key).value()
        found = (fields.get(value_of(name)) for name in names)
        return [bytes_of(value) if value is not None else None for value in found]

    async def _hgetall(self, arguments: Arguments) -> Reply:
        fields = await self._kv.map(arguments[0]).value()
        return [part for pair in fields.items() for part in map(bytes_of, pair)]

    async def _hdel(self, arguments: Arguments) -> Reply:
        fields, deleted = self._kv.map(arguments[0]), 0
        for name in arguments[1:]:
            types = [type_tag for type_tag in ("register", "counter") if await fields.contains(name, of_type=type_tag)]
            for type_tag in types:
                await fields.of_type(type_tag, name).delete()
            deleted += bool(types)
        return deleted

    async def _hlen(self, arguments: Arguments) -> Reply:
        return await self._kv.map(arguments[0]).size()

    async def _hincrby(self, arguments: Arguments) -> Reply:
        fields = self._kv.map(arguments[0])
        if await fields.contains(arguments[1], of_type="register"):
            raise InvalidRequest("this field was written with HSET and cannot be incremented: HDEL it first")
        return await fields.counter(arguments[1]).increment(int(arguments[2]))


class SortedSets:
    """The commands for sorted sets."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self._kv = bucket
        self.table: Table = {
            "zadd": (3, self._zadd),
            "zincrby": (3, self._zincrby),
            "zrem": (2, self._zrem),
            "zcard": (1, self._zcard),
            "zscore": (2, self._zscore),
            "zrange": (3, partial(self._zrange, False)),
            "zrevrange": (3, partial(self._zrange, True)),
            "zrevrank": (2, self._zrevrank),
        }

    async def _zadd(self, arguments: Arguments) -> Reply:
        board = self._kv.board(arguments[0])
        known = await board.value()
        new = {value_of(member): number(score) for score, member in zip(*[iter(arguments[1:])] * 2, strict=True)}
        for member, score in new.items():
            await board.set(member, score)
        return len(new.keys() - known.keys())

    async def _zincrby(self, arguments: Arguments) -> Reply:
        return bytes_of(await self._kv.board(arguments[0]).increment(value_of(arguments[2]), number(arguments[1])))

    async def _zrem(self, arguments: Arguments) -> Reply:
        board = self._kv.board(arguments[0])
        gone = set(map(value_of, arguments[1:])) & (await board.value()).keys()
        for member in gone:
            await board.remove(member)
        return len(gone)

    async def _zcard(self, arguments: Arguments) -> Reply:
        return len(await self._kv.board(arguments[0]).value())

    async def _zscore(self, arguments: Arguments) -> Reply:
        score = await self._kv.board(arguments[0]).score(value_of(arguments[1]))
        return bytes_of(score) if score is not None else None

    async def _zrange(self, is_reversed: bool, arguments: Arguments) -> Reply:
        key, start, stop, *options = arguments
        options = [option.upper() for option in options]
        if unknown := [*{*options} - {b"WITHSCORES", b"REV"}]:
            raise InvalidRequest(f"a range option must be REV or WITHSCORES, not {unknown[0].decode()}")
        ranking = [(score, bytes_of(member)) for member, score in await self._kv.board(key).ranking()]
        ranking.sort(reverse=is_reversed or b"REV" in options)
        last = int(stop)
        chosen = ranking[int(start) : last + 1 if last != -1 else None]
        return [
            part
            for score, member in chosen
            for part in ([member, bytes_of(score)] if b"WITHSCORES" in options else [member])
        ]

    async def _zrevrank(self, arguments: Arguments) -> Reply:
        names = await self._zrange(True, [arguments[0], b"0", b"-1"])
        assert isinstance(names, list)
        return names.index(arguments[1]) if arguments[1] in names else None


class DistinctCounts:
    """The commands for counts of distinct elements."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self._kv = bucket
        self.table: Table = {"pfadd": (2, self._pfadd), "pfcount": (1, self._pfcount)}

    async def _pfadd(self, arguments: Arguments) -> Reply:
        sketch = self._kv.hll(arguments[0])
        before = await sketch.count()
        await sketch.add(*map(value_of, arguments[1:]))
        return int(await sketch.count() != before)

    async def _pfcount(self, arguments: Arguments) -> Reply:
        first, *others = arguments
        return await self._kv.hll(first).count_union(*others)
