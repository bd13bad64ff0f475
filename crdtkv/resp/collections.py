"""Sets, hashes (maps of registers and counters), sorted sets (boards), and counts of distinct elements."""

from functools import partial
from itertools import islice
from typing import Any

from crdtkv.client.board_queries import Section, read_section
from crdtkv.client.bucket import Bucket
from crdtkv.client.value_ref import ValueRef
from crdtkv.client.values import value_of as value_in
from crdtkv.crdt.map import ANY_TYPE
from crdtkv.crdt.number import checked_number
from crdtkv.crdt.queries import BY_TEXT, BY_TEXT_REVERSED
from crdtkv.errors import InvalidRequest
from crdtkv.resp.replies import OK, Reply
from crdtkv.resp.values import (
    Arguments,
    Table,
    bytes_of,
    number,
    pairs,
    shown_member,
    spellings,
    stored_member,
    value_of,
)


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
        new = [*dict.fromkeys(arguments[1:])]
        held = await self._held(arguments[0], new)
        await self._kv.set(arguments[0]).add(*map(value_of, new))
        return sum(not members for members in held)

    async def _srem(self, arguments: Arguments) -> Reply:
        held = await self._held(arguments[0], [*dict.fromkeys(arguments[1:])])
        if gone := [member for members in held for member in members]:
            await self._kv.set(arguments[0])._ref.write("remove", [*gone], None, None)
        return sum(map(bool, held))

    async def _smembers(self, arguments: Arguments) -> Reply:
        return [*{bytes_of(member) for member in await self._kv.set(arguments[0]).members()}]

    async def _sismember(self, arguments: Arguments) -> Reply:
        return int(any(await self._held(arguments[0], arguments[1:2])))

    async def _scard(self, arguments: Arguments) -> Reply:
        return await self._kv.set(arguments[0]).size()

    async def _held(self, key: bytes, names: Arguments) -> list[list[bytes]]:
        """Return for each name the encoded members of the set that Redis shows as that name."""
        spelled = [spellings(name) for name in names]
        has = iter(await _ask(self._kv.set(key)._ref, "has", [member for members in spelled for member in members]))
        return [[member for member in members if next(has)] for members in spelled]


async def _ask(ref: ValueRef, kind: str, names: list[bytes]) -> list[Any]:
    """Return the answers to a query about any number of members or fields."""
    found: list[Any] = []
    left = iter(names)
    while some := [*islice(left, 10_000)]:
        found += await ref.query(kind, some, None, None)
    return found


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
        types = dict(zip(new, await _ask(fields._ref, "types", [*new]), strict=True))
        counters = [name for name in new if "counter" in types[name]]  # HINCRBY has made them
        if fields._ref.changes_several:
            await fields.update(put=new, delete=counters)
        else:
            for name, value in new.items():
                if name in counters:
                    await fields.counter(name).delete()
                await fields.register(name).put(value)
        return sum(not held for held in types.values())

    async def _hmset(self, arguments: Arguments) -> Reply:
        await self._hset(arguments)
        return OK

    async def _hget(self, arguments: Arguments) -> Reply:
        [value] = await self._values(*arguments[:2])
        return value

    async def _hmget(self, arguments: Arguments) -> Reply:
        return [*await self._values(*arguments)]

    async def _values(self, key: bytes, *names: bytes) -> list[bytes | None]:
        _, fields = await self._kv.map(key)._ref.read_fields(ANY_TYPE, names, None, None)
        found = {field.name: value_in(state, None) for field, state in fields.shown()}
        return [bytes_of(value) if value is not None else None for value in map(found.get, names)]

    async def _hgetall(self, arguments: Arguments) -> Reply:
        fields = await self._kv.map(arguments[0]).value()
        return [part for pair in fields.items() for part in map(bytes_of, pair)]

    async def _hdel(self, arguments: Arguments) -> Reply:
        fields, names = self._kv.map(arguments[0]), [*dict.fromkeys(arguments[1:])]
        types = dict(zip(names, await _ask(fields._ref, "types", names), strict=True))
        held = [name for name in names if types[name]]
        if held and fields._ref.changes_several:
            await fields.update(delete=held)
        else:
            for name in held:
                for type_tag in types[name]:
                    await fields.of_type(type_tag, name).delete()
        return len(held)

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
        new = {member: checked_number(number(score)) for score, member in zip(*[iter(arguments[1:])] * 2, strict=True)}
        known = await _ask(board._ref, "scores", [*map(stored_member, new)])
        scores = {value_of(member): score for member, score in new.items()}
        for some in [scores] if board._ref.changes_several else [dict([one]) for one in scores.items()]:
            await board.set_many(some)
        return known.count(None)

    async def _zincrby(self, arguments: Arguments) -> Reply:
        return bytes_of(await self._kv.board(arguments[0]).increment(value_of(arguments[2]), number(arguments[1])))

    async def _zrem(self, arguments: Arguments) -> Reply:
        board = self._kv.board(arguments[0])
        names = [*dict.fromkeys(arguments[1:])]
        known = await _ask(board._ref, "scores", [*map(stored_member, names)])
        gone = [value_of(name) for name, score in zip(names, known, strict=True) if score is not None]
        for some in [gone] if gone and board._ref.changes_several else [[member] for member in gone]:
            await board.remove(*some)
        return len(gone)

    async def _zcard(self, arguments: Arguments) -> Reply:
        return await self._kv.board(arguments[0]).size()

    async def _zscore(self, arguments: Arguments) -> Reply:
        score = await self._kv.board(arguments[0]).score(value_of(arguments[1]))
        return bytes_of(score) if score is not None else None

    async def _zrange(self, is_reversed: bool, arguments: Arguments) -> Reply:
        key, start, stop, *options = arguments
        options = [option.upper() for option in options]
        if unknown := [*{*options} - {b"WITHSCORES", b"REV"}]:
            raise InvalidRequest(f"a range option must be REV or WITHSCORES, not {unknown[0].decode()}")
        order = BY_TEXT_REVERSED if is_reversed or b"REV" in options else BY_TEXT
        section = Section(start=int(start), stop=int(stop) + 1 or None, order=order)
        reply: list[Reply] = []
        for _, member, score in await read_section(self._kv.board(key)._ref, section):
            reply += [shown_member(member), bytes_of(score)] if b"WITHSCORES" in options else [shown_member(member)]
        return reply

    async def _zrevrank(self, arguments: Arguments) -> Reply:
        board = self._kv.board(arguments[0])._ref
        for member in spellings(arguments[1]):
            rank: int | None = await board.query("rank", (BY_TEXT_REVERSED, member), None, None)
            if rank is not None:
                return rank
        return None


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
