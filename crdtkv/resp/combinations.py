"""Unions, intersections and differences of sets and sorted sets. The gateway reads each operand whole, in turn."""

import math
from collections.abc import Callable
from functools import partial

from crdtkv.crdt.board import Board
from crdtkv.crdt.number import Number
from crdtkv.crdt.sets import AddWinsSet
from crdtkv.resp.arguments import count_of, counted_keys, syntax_error
from crdtkv.resp.copies import replace
from crdtkv.resp.keyspace import Keyspace
from crdtkv.resp.numbers import any_number, finite
from crdtkv.resp.ranges import BYLEX, BYSCORE, REV, WITHSCORES, Rows, listed, range_options, select
from crdtkv.resp.replies import Reply
from crdtkv.resp.sets import members_of
from crdtkv.resp.table import ALL_KEYS, NO_KEYS, TWO_KEYS, Arguments, Table, reads, writes
from crdtkv.resp.values import shown_member, stored

_Combine = Callable[..., set[bytes]]
_COMBINATIONS: dict[str, _Combine] = {"union": set.union, "inter": set.intersection, "diff": set.difference}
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
                f"s{name}": reads(-2, partial(self._sets, combine), ALL_KEYS),
                f"s{name}store": writes(-3, partial(self._store_set, combine), ALL_KEYS),
                f"z{name}": reads(-3, partial(self._list_sorted, combine), NO_KEYS),
                f"z{name}store": writes(-4, partial(self._store_sorted, combine), NO_KEYS),
            }

    async def _sets(self, combine: _Combine, keys: Arguments) -> set[bytes]:
        found = await members_of(self._keyspace, keys[0])
        for key in keys[1:]:
            found = combine(found, await members_of(self._keyspace, key))
        return found

    async def _store_set(self, combine: _Combine, arguments: Arguments) -> Reply:
        members = await self._sets(combine, arguments[1:])
        await replace(self._keyspace, arguments[0], "set", [*map(stored, members)])
        return len(members)

    async def _sintercard(self, arguments: Arguments) -> Reply:
        keys, options = counted_keys(arguments)
        if options and (len(options) != 2 or options[0].upper() != b"LIMIT"):
            raise syntax_error()
        limit = count_of(options[1]) if options else 0
        count = len(await self._sets(set.intersection, keys))
        return min(count, limit or count)

    async def _list_sorted(self, combine: _Combine, arguments: Arguments) -> Reply:
        keys, options = counted_keys(arguments)
        others = [option for option in options if option.upper() != WITHSCORES]
        return listed(await self._sorted(combine, keys, others), others != options)

    async def _store_sorted(self, combine: _Combine, arguments: Arguments) -> Reply:
        return await self._store(arguments[0], await self._sorted(combine, *counted_keys(arguments[1:])))

    async def _zrangestore(self, arguments: Arguments) -> Reply:
        selection, _ = range_options(arguments[2:], (), (REV, BYSCORE, BYLEX))
        return await self._store(arguments[0], (await select(self._keyspace, arguments[1], selection))[0])

    async def _store(self, key: bytes, rows: Rows) -> Reply:
        await replace(self._keyspace, key, "board", {member: finite(number) for member, number in rows})
        return len(rows)

    async def _sorted(self, combine: _Combine, keys: Arguments, options: Arguments) -> Rows:
        operands = [await self._scores(key) for key in keys]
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

    async def _scores(self, key: bytes) -> dict[bytes, Number]:
        """Return the scores of a sorted set by name; the members of a set count 1."""
        for state in (await self._keyspace.states(key, ("board", "set"))).values():
            assert isinstance(state, Board | AddWinsSet)
            rows = state.ranking() if isinstance(state, Board) else [(member, 1) for member in state.members]
            return {shown_member(member): number for member, number in rows}
        await self._keyspace.check_absent(key, "board", "set")
        return {}


def _weighing(options: Arguments, count: int) -> tuple[list[float], Callable[[list[float]], float]]:
    """Parse `[WEIGHTS weight…] [AGGREGATE SUM|MIN|MAX]`."""
    weights, aggregate = [1.0] * count, _AGGREGATES[b"SUM"]
    while options:
        option, *options = options
        if option.upper() == b"WEIGHTS" and len(options) >= count:
            weights, options = [float(any_number(one)) for one in options[:count]], options[count:]
        elif option.upper() == b"AGGREGATE" and options and options[0].upper() in _AGGREGATES:
            aggregate, options = _AGGREGATES[options[0].upper()], options[1:]
        else:
            raise syntax_error()
    return weights, aggregate


def _or_zero(number: float) -> float:
    return 0.0 if math.isnan(number) else number
