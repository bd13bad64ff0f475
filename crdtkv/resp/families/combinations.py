"""Unions, intersections and differences of sets and sorted sets. The gateway reads each operand whole, in turn."""

import math
from collections.abc import Awaitable, Callable
from functools import partial

from crdtkv.crdt.number import Number
from crdtkv.errors import InvalidRequest
from crdtkv.resp.families.copies import Value, replace
from crdtkv.resp.families.ranges import BYLEX, BYSCORE, REV, WITHSCORES, Rows, listed, range_options, select
from crdtkv.resp.families.sets import members_of
from crdtkv.resp.families.sorted_sets import score_steps
from crdtkv.resp.protocol.arguments import counted_keys, syntax_error
from crdtkv.resp.protocol.numbers import any_number, finite, integer
from crdtkv.resp.protocol.replies import Reply
from crdtkv.resp.protocol.table import ALL_KEYS, NO_KEYS, TWO_KEYS, Arguments, Table, reads, writes
from crdtkv.resp.stored.draft import Draft
from crdtkv.resp.stored.keyspace import Keyspace
from crdtkv.resp.stored.values import chunks, shown_member, stored

_Combine = Callable[..., set[bytes]]
#: Returns where a key is read.
_Reader = Callable[[bytes], Keyspace]
#: A value, and its number of members.
_Result = tuple[Value, int]
_COMBINATIONS: dict[str, _Combine] = {"union": set.union, "inter": set.intersection, "diff": set.difference}
_NO_WEIGHT = "weight value is not a float"
_AGGREGATES: dict[bytes, Callable[[list[float]], float]] = {b"SUM": sum, b"MIN": min, b"MAX": max}


class Combinations:
    """The commands that combine collections."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "sintercard": reads(-3, self._sintercard, NO_KEYS),
            "zrangestore": writes(-5, self._zrangestore, TWO_KEYS),
        }
        for name, combine in _COMBINATIONS.items():
            self.table |= {
                f"s{name}": reads(-2, partial(_sets, combine, self._reader), ALL_KEYS),
                f"s{name}store": writes(-3, partial(self._store_set, combine), ALL_KEYS),
                f"z{name}": reads(-3, partial(self._list_sorted, combine), NO_KEYS),
                f"z{name}store": writes(-4, partial(self._store_sorted, combine), NO_KEYS),
            }

    def _reader(self, _: bytes) -> Keyspace:
        return self._keyspace

    async def _store(self, key: bytes, sources: Arguments, compute: Callable[[_Reader], Awaitable[_Result]]) -> Reply:
        """Replace a key by what is computed from sources. If it is one of them, no write to it may come in between."""
        result = None if key in sources else await compute(self._reader)

        async def change(draft: Draft) -> Reply:
            value, count = result or await compute(lambda source: draft if source == key else self._keyspace)
            await replace(draft, value)
            return count

        return await self._keyspace.atomically(key, change, overwrites=result is not None)

    async def _store_set(self, combine: _Combine, arguments: Arguments) -> Reply:
        async def compute(reader: _Reader) -> _Result:
            members = [*map(stored, await _sets(combine, reader, arguments[1:]))]
            return Value("set", [["add", *some] for some in chunks(members)]), len(members)

        return await self._store(arguments[0], arguments[1:], compute)

    async def _sintercard(self, arguments: Arguments) -> Reply:
        count = integer(arguments[0], "numkeys should be greater than 0", 1)
        if count >= len(arguments):
            raise InvalidRequest("Number of keys can't be greater than number of args")
        keys, options = arguments[1 : 1 + count], arguments[1 + count :]
        if options and (len(options) != 2 or options[0].upper() != b"LIMIT"):
            raise syntax_error()
        limit = integer(options[1], "LIMIT can't be negative", 0) if options else 0
        count = len(await _sets(set.intersection, self._reader, keys))
        return min(count, limit or count)

    async def _list_sorted(self, combine: _Combine, arguments: Arguments) -> Reply:
        keys, options = counted_keys(arguments)
        others = [option for option in options if option.upper() != WITHSCORES]
        return listed(await _sorted(combine, self._reader, keys, others), others != options)

    async def _store_sorted(self, combine: _Combine, arguments: Arguments) -> Reply:
        keys, options = counted_keys(arguments[1:])

        async def compute(reader: _Reader) -> _Result:
            return self._board(await _sorted(combine, reader, keys, options))

        return await self._store(arguments[0], keys, compute)

    async def _zrangestore(self, arguments: Arguments) -> Reply:
        source, (selection, _) = arguments[1], range_options(arguments[2:], (), (REV, BYSCORE, BYLEX))

        async def compute(reader: _Reader) -> _Result:
            return self._board((await select(reader(source), source, selection))[0])

        return await self._store(arguments[0], [source], compute)

    def _board(self, rows: Rows) -> _Result:
        scores = {member: finite(number) for member, number in rows}
        return Value("board", score_steps(self._keyspace, scores)), len(rows)


async def _sets(combine: _Combine, reader: _Reader, keys: Arguments) -> set[bytes]:
    found = await members_of(reader(keys[0]), keys[0])
    for key in keys[1:]:
        found = combine(found, await members_of(reader(key), key))
    return found


async def _sorted(combine: _Combine, reader: _Reader, keys: Arguments, options: Arguments) -> Rows:
    operands = [await _scores(reader(key), key) for key in keys]
    if options and combine is set.difference:
        raise syntax_error()
    weights, aggregate = _weighing(options, len(keys))
    # Redis adds the scores of the smaller sets first, which decides the rounding.
    weighted = sorted(zip(operands, weights, strict=True), key=lambda pair: len(pair[0]))
    scores = {
        name: _or_zero(aggregate([_or_zero(one[name] * weight) for one, weight in weighted if name in one]))
        for name in combine(*map(set, operands))
    }
    return [(stored(name), scores[name]) for name in sorted(scores, key=lambda name: (scores[name], name))]


async def _scores(keyspace: Keyspace, key: bytes) -> dict[bytes, Number]:
    """Return the scores of a sorted set by name; the members of a set count 1."""
    found = await keyspace.states(key, ("board", "set"))
    if not found:
        await keyspace.check_absent(key, "board", "set")
        return {}
    rows = found["board"].ranking() if "board" in found else [(member, 1) for member in found["set"].members]
    return {shown_member(member): number for member, number in rows}


def _weighing(options: Arguments, count: int) -> tuple[list[float], Callable[[list[float]], float]]:
    """Parse `[WEIGHTS weight…] [AGGREGATE SUM|MIN|MAX]`."""
    weights, aggregate = [1.0] * count, _AGGREGATES[b"SUM"]
    while options:
        option, *options = options
        if option.upper() == b"WEIGHTS" and len(options) >= count:
            weights, options = [float(any_number(one, _NO_WEIGHT)) for one in options[:count]], options[count:]
        elif option.upper() == b"AGGREGATE" and options and options[0].upper() in _AGGREGATES:
            aggregate, options = _AGGREGATES[options[0].upper()], options[1:]
        else:
            raise syntax_error()
    return weights, aggregate


def _or_zero(number: float) -> float:
    return 0.0 if math.isnan(number) else number
