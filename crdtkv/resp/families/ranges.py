"""Ranges of sorted sets: by rank, by score and by name.

Nodes answer ranges of ranks and scores. For a range of names the gateway reads the whole set.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from crdtkv.client.board_queries import Section
from crdtkv.crdt.number import MAX_WHOLE, Number
from crdtkv.crdt.queries import BY_TEXT, BY_TEXT_REVERSED
from crdtkv.errors import InvalidRequest
from crdtkv.resp.families.sorted_sets import remove_members
from crdtkv.resp.protocol.arguments import count_of, drawn, random_options, scan_options, syntax_error
from crdtkv.resp.protocol.numbers import bound, integer
from crdtkv.resp.protocol.replies import Pairs, Reply, Score, digits
from crdtkv.resp.protocol.table import Arguments, Table, reads, rewrites, writes
from crdtkv.resp.stored.keyspace import IS_THERE, Guard, Keyspace
from crdtkv.resp.stored.values import shown_member

REV, BYSCORE, BYLEX, WITHSCORES = b"REV", b"BYSCORE", b"BYLEX", b"WITHSCORES"
_BYRANK = b""

#: Encoded members with their scores.
Rows = list[tuple[bytes, Number]]


class Selection(NamedTuple):
    """A section of a board. With `names`, its slice applies to the members for which that is true."""

    section: Section
    names: Callable[[bytes], bool] | None = None


ALL = Selection(Section(order=BY_TEXT))


class Ranges:
    """The commands for ranges of sorted sets."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "zrange": reads(-4, partial(self._zrange, (), (REV, BYSCORE, BYLEX))),
            "zrevrange": reads(-4, partial(self._zrange, (REV,), ())),
            "zrangebyscore": reads(-4, partial(self._zrange, (BYSCORE,), ())),
            "zrevrangebyscore": reads(-4, partial(self._zrange, (REV, BYSCORE), ())),
            "zrangebylex": reads(-4, partial(self._zrange, (BYLEX,), ())),
            "zrevrangebylex": reads(-4, partial(self._zrange, (REV, BYLEX), ())),
            "zcount": reads(4, self._zcount),
            "zlexcount": reads(4, self._zlexcount),
            "zremrangebyrank": writes(4, partial(self._zremrange, _BYRANK)),
            "zremrangebyscore": writes(4, partial(self._zremrange, BYSCORE)),
            "zremrangebylex": rewrites("board", 4, self._zremrangebylex),
            "zpopmin": rewrites("board", -2, partial(self._zpop, BY_TEXT)),
            "zpopmax": rewrites("board", -2, partial(self._zpop, BY_TEXT_REVERSED)),
            "zrandmember": reads(-2, self._zrandmember),
            "zscan": reads(-3, self._zscan),
        }

    async def _zrange(self, implied: tuple[bytes, ...], allowed: tuple[bytes, ...], arguments: Arguments) -> Reply:
        selection, flags = range_options(arguments[1:], implied, (WITHSCORES, *allowed))
        rows, _ = await select(self._keyspace, arguments[0], selection)
        return listed(rows, WITHSCORES in flags)

    async def _zcount(self, arguments: Arguments) -> Reply:
        return await self._count(arguments[0], _selection(BYSCORE, BY_TEXT, *arguments[1:]).section)

    async def _zlexcount(self, arguments: Arguments) -> Reply:
        return len((await select(self._keyspace, arguments[0], _selection(BYLEX, BY_TEXT, *arguments[1:])))[0])

    async def _zremrange(self, by: bytes, arguments: Arguments) -> Reply:
        """Let the coordinator choose and count the members. The guard sends all such writes to the same one."""
        keyspace, key, section = self._keyspace, arguments[0], _selection(by, BY_TEXT, *arguments[1:]).section
        if (flat := await keyspace.take(key, section.order, *section[:4])) is not None:
            return len(flat) // 2
        expected = len(range(await self._count(key, section))[section.start : section.stop])
        if not expected:
            return 0
        count: int | None = await keyspace.write("board", key, ["remove", [*section[:4]]], IS_THERE)
        return expected if count is None else count  # a retry that finds its first try does not know

    async def _zremrangebylex(self, arguments: Arguments) -> Reply:
        return len(await self._take(arguments[0], _selection(BYLEX, BY_TEXT, *arguments[1:])))

    async def _zpop(self, order: int, arguments: Arguments) -> Reply:
        key, *options = arguments
        if options[1:]:
            raise syntax_error()
        rows = await self._take(key, Selection(Section(stop=count_of(options[0]) if options else 1, order=order)))
        return listed(rows, True) if options or not rows else [shown_member(rows[0][0]), Score(rows[0][1])]

    async def _zrandmember(self, arguments: Arguments) -> Reply:
        count, with_scores = random_options(arguments[1:], WITHSCORES)
        rows = drawn((await select(self._keyspace, arguments[0], ALL))[0], count)
        if count is None:
            return shown_member(rows[0][0]) if rows else None
        return listed(rows, with_scores)

    async def _zscan(self, arguments: Arguments) -> Reply:
        """Return all matching members as one page, as Redis does for a small sorted set."""
        rows, _ = await select(self._keyspace, arguments[0], ALL)
        matches = scan_options(arguments[1 : None if rows else 2]).matches
        found = [(shown_member(member), digits(number)) for member, number in rows]
        return [b"0", [part for pair in found if matches(pair[0]) for part in pair]]

    async def _count(self, key: bytes, section: Section) -> int:
        count: int = (await self._keyspace.query("board", key, "count", BY_TEXT, section.low, section.high)).found
        if not count:
            await self._keyspace.check_type("board", key)
        return count

    async def _take(self, key: bytes, selection: Selection) -> Rows:
        section, names = selection
        if names is None and (flat := await self._keyspace.take(key, section.order, *section[:4])) is not None:
            return [*zip(flat[::2], flat[1::2], strict=True)]
        rows, guard = await select(self._keyspace, key, selection)
        await remove_members(self._keyspace, key, [member for member, _ in rows], guard)
        return rows


async def select(keyspace: Keyspace, key: bytes, selection: Selection) -> tuple[Rows, Guard]:
    """Read a range. Raises `WrongType`."""
    (low, high, start, stop, order), names = selection
    part = (start, stop) if names is None else (None, None)
    (_, *flat), guard = await keyspace.query("board", key, "range", order, low, high, *part)
    if not flat:
        await keyspace.check_type("board", key)
    rows = [*zip(flat[::2], flat[1::2], strict=True)]
    return rows if names is None else [row for row in rows if names(shown_member(row[0]))][start:stop], guard


def listed(rows: Rows, with_scores: bool) -> Reply:
    """Return members as a reply."""
    if with_scores:
        return Pairs([(shown_member(member), Score(number)) for member, number in rows])
    return [shown_member(member) for member, _ in rows]


def range_options(
    arguments: Arguments, implied: tuple[bytes, ...], allowed: tuple[bytes, ...]
) -> tuple[Selection, set[bytes]]:
    """Parse `first last option…`; return the range and the options."""
    first, last, *options = arguments
    flags, offset, count = {*implied}, 0, -1
    while options:
        option, *options = options
        if option.upper() == b"LIMIT" and len(options) >= 2:
            offset, count, options = integer(options[0]), integer(options[1]), options[2:]
        elif option.upper() in allowed and option.upper() not in flags - {WITHSCORES}:
            flags.add(option.upper())
        else:
            raise syntax_error()
    by = BYLEX if BYLEX in flags else BYSCORE if BYSCORE in flags else _BYRANK
    if by == BYLEX and BYSCORE in flags:
        raise syntax_error()
    if by == _BYRANK and count != -1:
        raise InvalidRequest("syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
    if by == BYLEX and WITHSCORES in flags:
        raise InvalidRequest("syntax error, WITHSCORES not supported in combination with BYLEX")
    section, names = _selection(by, BY_TEXT_REVERSED if REV in flags else BY_TEXT, first, last)
    if by != _BYRANK:
        offset, count = (offset, count) if offset >= 0 else (0, 0)
        section = section._replace(start=offset, stop=min(offset + count, MAX_WHOLE) if count >= 0 else None)
    return Selection(section, names), flags


def _selection(by: bytes, order: int, first: bytes, last: bytes) -> Selection:
    """Return the members from one rank, score or name to another."""
    if by == _BYRANK:
        start, stop = max(integer(first), -MAX_WHOLE), min(integer(last) + 1, MAX_WHOLE) or None
        return Selection(Section(start=start, stop=stop, order=order))
    low, high = (last, first) if order == BY_TEXT_REVERSED else (first, last)
    if by == BYSCORE:
        return Selection(Section(bound(low, math.inf), bound(high, -math.inf), order=order))
    if not all(one in (b"-", b"+") or one.startswith((b"[", b"(")) for one in (low, high)):
        raise InvalidRequest("min or max not valid string range item")
    return Selection(Section(order=order), lambda name: _is_within(low, 1, name) and _is_within(high, -1, name))


def _is_within(limit: bytes, side: int, name: bytes) -> bool:
    """Return whether a name is above (`side` 1) or below (-1) a limit: `-`, `+`, `[inclusive` or `(exclusive`."""
    if limit in (b"-", b"+"):
        return (limit == b"-") == (side > 0)
    return limit.startswith(b"[") if name == limit[1:] else (name > limit[1:]) == (side > 0)
