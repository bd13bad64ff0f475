"""Sorted sets: boards, in the order of Redis (`crdt.ranking`)."""

import math
from functools import partial
from typing import Any

from crdtkv.client.board_queries import Section, read_section
from crdtkv.client.bucket import Bucket
from crdtkv.client.value_ref import ValueRef
from crdtkv.crdt.number import MAX_WHOLE, Number
from crdtkv.crdt.queries import BY_TEXT, BY_TEXT_REVERSED
from crdtkv.errors import InvalidRequest
from crdtkv.resp.arguments import bound, integer, pairs, scan_options, score, syntax_error
from crdtkv.resp.replies import Reply, Score, Scored, digits
from crdtkv.resp.table import Arguments, Table, reads, writes
from crdtkv.resp.values import ask_about, chunks, shown_member, spellings, stored_member, value_of

_REV, _BYSCORE, _WITHSCORES, _LIMIT = b"REV", b"BYSCORE", b"WITHSCORES", b"LIMIT"


class SortedSets:
    """The commands for sorted sets."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self._kv = bucket
        self.table: Table = {
            "zadd": writes(-4, self._zadd),
            "zincrby": writes(4, self._zincrby),
            "zrem": writes(-3, self._zrem),
            "zremrangebyrank": writes(4, partial(self._zremrange, False)),
            "zremrangebyscore": writes(4, partial(self._zremrange, True)),
            "zcard": reads(2, self._zcard),
            "zcount": reads(4, self._zcount),
            "zscore": reads(3, self._zscore),
            "zmscore": reads(-3, self._zmscore),
            "zrank": reads(3, partial(self._zrank, BY_TEXT)),
            "zrevrank": reads(3, partial(self._zrank, BY_TEXT_REVERSED)),
            "zrange": reads(-4, partial(self._zrange, (), (_REV, _BYSCORE))),
            "zrevrange": reads(-4, partial(self._zrange, (_REV,), ())),
            "zrangebyscore": reads(-4, partial(self._zrange, (_BYSCORE,), ())),
            "zrevrangebyscore": reads(-4, partial(self._zrange, (_REV, _BYSCORE), ())),
            "zscan": reads(-3, self._zscan),
        }

    async def _zadd(self, arguments: Arguments) -> Reply:
        counts_changes = arguments[1].upper() == b"CH"
        board = self._kv.board(arguments[0])
        new = {member: score(number) for number, member in pairs(arguments[1 + counts_changes :])}
        known = await ask_about(board._ref, "scores", [*map(stored_member, new)])
        scores = [(value_of(member), number) for member, number in new.items()]
        for some in chunks(scores) if board._ref.changes_several else chunks(scores, 1):
            await board.set_many(dict(some))
        if counts_changes:
            return sum(before != after for before, after in zip(known, new.values(), strict=True))
        return known.count(None)

    async def _zincrby(self, arguments: Arguments) -> Reply:
        return Score(await self._kv.board(arguments[0]).increment(value_of(arguments[2]), score(arguments[1])))

    async def _zrem(self, arguments: Arguments) -> Reply:
        board, names = self._kv.board(arguments[0]), [*dict.fromkeys(arguments[1:])]
        known = await ask_about(board._ref, "scores", [*map(stored_member, names)])
        gone = [value_of(name) for name, number in zip(names, known, strict=True) if number is not None]
        for some in chunks(gone) if board._ref.changes_several else chunks(gone, 1):
            await board.remove(*some)
        return len(gone)

    async def _zremrange(self, is_by_score: bool, arguments: Arguments) -> Reply:
        """Let the coordinator choose the members, so that one whose score has just changed is judged by the new one."""
        board = self._board(arguments[0])
        low, high, start, stop, order = _section(is_by_score, BY_TEXT, *arguments[1:])
        count = len(range(await board.query("count", (order, low, high), None, None))[start:stop])
        if count:
            await board.write("remove", [[low, high, start, stop]], None, None)
        return count

    async def _zcard(self, arguments: Arguments) -> Reply:
        return await self._kv.board(arguments[0]).size()

    async def _zcount(self, arguments: Arguments) -> Reply:
        section = _section(True, BY_TEXT, *arguments[1:])
        return int(await self._board(arguments[0]).query("count", (BY_TEXT, section.low, section.high), None, None))

    async def _zscore(self, arguments: Arguments) -> Reply:
        return (await self._zmscore(arguments))[0]

    async def _zmscore(self, arguments: Arguments) -> list[Reply]:
        known = await ask_about(self._board(arguments[0]), "scores", [*map(stored_member, arguments[1:])])
        return [None if number is None else Score(number) for number in known]

    async def _zrank(self, order: int, arguments: Arguments) -> Reply:
        for member in spellings(arguments[1]):
            rank: int | None = await self._board(arguments[0]).query("rank", (order, member), None, None)
            if rank is not None:
                return rank
        return None

    async def _zrange(self, implied: tuple[bytes, ...], allowed: tuple[bytes, ...], arguments: Arguments) -> Reply:
        key, first, last, *options = arguments
        flags, limit = {*implied}, None
        while options:
            option, *options = options
            if option.upper() == _LIMIT and len(options) >= 2:
                limit, options = (integer(options[0]), integer(options[1])), options[2:]
            elif option.upper() in (_WITHSCORES, *allowed):
                flags.add(option.upper())
            else:
                raise syntax_error()
        section = _section(_BYSCORE in flags, BY_TEXT_REVERSED if _REV in flags else BY_TEXT, first, last)
        if limit is not None:
            if _BYSCORE not in flags:
                raise InvalidRequest("syntax error, LIMIT is only supported in combination with BYSCORE")
            offset, count = limit if limit[0] >= 0 else (0, 0)
            section = section._replace(start=offset, stop=offset + count if count >= 0 else None)
        found = await self._read(key, section)
        return Scored(found) if _WITHSCORES in flags else [member for member, _ in found]

    async def _zscan(self, arguments: Arguments) -> Reply:
        """Return all matching members as one page, as Redis does for a small sorted set."""
        matches = scan_options(arguments[1:]).matches
        found = await self._read(arguments[0], Section(order=BY_TEXT))
        return [b"0", [part for member, number in found if matches(member) for part in (member, digits(number))]]

    async def _read(self, key: bytes, section: Section) -> list[tuple[bytes, Number]]:
        rows = await read_section(self._board(key), section)
        return [(shown_member(member), number) for _, member, number in rows]

    def _board(self, key: bytes) -> ValueRef:
        return self._kv.board(key)._ref


def _section(is_by_score: bool, order: int, first: bytes, last: bytes) -> Section:
    """Return the members from one rank or score to another, both inclusive."""
    if not is_by_score:
        return Section(start=integer(first), stop=min(integer(last) + 1, MAX_WHOLE) or None, order=order)
    low, high = (last, first) if order == BY_TEXT_REVERSED else (first, last)
    return Section(bound(low, math.inf), bound(high, -math.inf), order=order)
