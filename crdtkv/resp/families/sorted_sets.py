"""Sorted sets: boards, in the order of Redis (`crdt.ranking`). See also `ranges`."""

from functools import partial

from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.guards import ANSWER, PRESENCE
from crdtkv.crdt.number import Number
from crdtkv.crdt.queries import BY_TEXT, BY_TEXT_REVERSED
from crdtkv.errors import InvalidRequest
from crdtkv.resp.protocol.arguments import pairs, syntax_error
from crdtkv.resp.protocol.numbers import finite, score
from crdtkv.resp.protocol.replies import Reply, Score
from crdtkv.resp.protocol.table import Arguments, Table, reads, writes
from crdtkv.resp.stored.keyspace import Guard, Keyspace, Step
from crdtkv.resp.stored.values import chunks, spellings, stored

_CONDITIONS = {b"NX", b"XX", b"GT", b"LT"}


class SortedSets:
    """The commands for members of sorted sets."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "zadd": writes(-4, self._zadd),
            "zincrby": writes(4, self._zincrby),
            "zrem": writes(-3, self._zrem),
            "zcard": reads(2, self._zcard),
            "zscore": reads(3, self._zscore),
            "zmscore": reads(-3, self._zmscore),
            "zrank": reads(3, partial(self._zrank, BY_TEXT)),
            "zrevrank": reads(3, partial(self._zrank, BY_TEXT_REVERSED)),
        }

    async def _zadd(self, arguments: Arguments) -> Reply:
        key, (flags, rest) = arguments[0], _flags(arguments[1:])
        new = [(stored(member), score(number)) for number, member in pairs(rest)]
        members = [*dict(new)]
        probe = PRESENCE if flags <= {b"NX", b"XX", b"INCR"} else ANSWER
        known, guard = await self._keyspace.about("board", key, "scores", members, probe)
        if b"INCR" in flags:
            [(member, amount)] = new
            if not _allows(flags, known[0], finite((known[0] or 0) + amount)):
                return None
            return await self._increment(key, member, amount, guard)
        scores, written, count = dict(zip(members, known, strict=True)), {}, 0
        for member, number in new:
            if _allows(flags, scores[member], number):
                count += scores[member] != number if b"CH" in flags else scores[member] is None
                scores[member] = written[member] = number
        await self._keyspace.write_all("board", key, score_steps(self._keyspace, written), guard)
        return count

    async def _zincrby(self, arguments: Arguments) -> Reply:
        key, amount, member = arguments[0], score(arguments[1]), stored(arguments[2])
        [known] = (await self._keyspace.about("board", key, "scores", [member])).found
        finite((known or 0) + amount)
        return await self._increment(key, member, amount, None)

    async def _increment(self, key: bytes, member: bytes, amount: Number, guard: Guard) -> Reply:
        return Score(await self._keyspace.write("board", key, ["increment", member, amount], guard))

    async def _zrem(self, arguments: Arguments) -> Reply:
        members = [*dict.fromkeys(map(stored, arguments[1:]))]
        known, guard = await self._keyspace.about("board", arguments[0], "scores", members, PRESENCE)
        gone = [member for member, number in zip(members, known, strict=True) if number is not None]
        await remove_members(self._keyspace, arguments[0], gone, guard)
        return len(gone)

    async def _zcard(self, arguments: Arguments) -> Reply:
        return await self._keyspace.size("board", arguments[0])

    async def _zscore(self, arguments: Arguments) -> Reply:
        return (await self._zmscore(arguments))[0]

    async def _zmscore(self, arguments: Arguments) -> list[Reply]:
        known, _ = await self._keyspace.about("board", arguments[0], "scores", [*map(stored, arguments[1:])])
        return [None if number is None else Score(number) for number in known]

    async def _zrank(self, order: int, arguments: Arguments) -> Reply:
        for member in spellings(arguments[1]):
            rank: int | None = (await self._keyspace.query("board", arguments[0], "rank", order, member)).found
            if rank is not None:
                return rank
        await self._keyspace.check_type("board", arguments[0])
        return None


def score_steps(keyspace: Keyspace, scores: dict[bytes, Number]) -> list[Step]:
    """Return as few operations as the cluster allows that set the scores of encoded members."""
    flat = [part for pair in scores.items() for part in pair]
    return [["set", *some] for some in chunks(flat, 2 * MAX_ELEMENTS if keyspace.features.several_at_once else 2)]


async def remove_members(keyspace: Keyspace, key: bytes, members: list[bytes], guard: Guard) -> None:
    """Remove encoded members, in as few operations as the cluster allows."""
    parts = chunks(members, MAX_ELEMENTS if keyspace.features.several_at_once else 1)
    await keyspace.write_all("board", key, [["remove", *some] for some in parts], guard)


def _flags(arguments: Arguments) -> tuple[set[bytes], Arguments]:
    """Divide the arguments of `ZADD` into its options, and its scores and members."""
    count = 0
    while count < len(arguments) and arguments[count].upper() in (*_CONDITIONS, b"CH", b"INCR"):
        count += 1
    flags, rest = {flag.upper() for flag in arguments[:count]}, arguments[count:]
    if not rest or len(rest) % 2:
        raise syntax_error()
    if flags >= {b"NX", b"XX"}:
        raise InvalidRequest("XX and NX options at the same time are not compatible")
    if len(flags & {b"NX", b"GT", b"LT"}) > 1:
        raise InvalidRequest("GT, LT, and/or NX options at the same time are not compatible")
    if b"INCR" in flags and len(rest) > 2:
        raise InvalidRequest("INCR option supports a single increment-element pair")
    return flags, rest


def _allows(flags: set[bytes], before: Number | None, after: Number) -> bool:
    if before is None:
        return b"XX" not in flags
    return not (b"NX" in flags or (b"GT" in flags and after <= before) or (b"LT" in flags and after >= before))
