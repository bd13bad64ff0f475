"""Reads of a part of a board, for its handle, the command line and the Redis gateway."""

import math
from typing import NamedTuple

from crdtkv.client.arguments import checked_bound, checked_rank
from crdtkv.client.value_ref import Level, ValueRef
from crdtkv.crdt.number import MAX_WHOLE, Number
from crdtkv.crdt.queries import HIGHEST_FIRST


class Section(NamedTuple):
    """The members with scores from `low` to `high`, and of those the slice from `start` to `stop`, in an order."""

    low: Number = -math.inf
    high: Number = math.inf
    start: int | None = None
    stop: int | None = None
    order: int = HIGHEST_FIRST


async def read_section(
    board: ValueRef, section: Section, consistency: Level = None, timeout: float | None = None
) -> list[tuple[int, bytes, Number]]:
    """Return the rank, the encoding and the score of each member of a section.

    Raises:
        InvalidRequest: a bound is not a number, or a rank is not an int.
    """
    low, high = checked_bound(section.low), checked_bound(section.high)
    arguments = section.order, _bound(low), _bound(high), _index(section.start), _index(section.stop)
    first, *flat = await board.query("range", arguments, consistency, timeout)
    rows = enumerate(zip(flat[::2], flat[1::2], strict=True), first)
    return [(rank, member, score) for rank, (member, score) in rows if low <= score <= high]


async def count_above(
    board: ValueRef, score: Number, consistency: Level, timeout: float | None, *, or_equal: bool
) -> int:
    """Return the number of members with a higher score, or with at least this one."""
    if or_equal:
        return int(await board.query("count", (HIGHEST_FIRST, _bound(score), math.inf), consistency, timeout))
    [first] = await board.query("range", (HIGHEST_FIRST, -math.inf, _bound(score), 0, 0), consistency, timeout)
    return int(first)


def _bound(number: Number) -> Number:
    """Return a bound as messages can carry it: an integer beyond 64 bits is rounded."""
    return int(number) if isinstance(number, int) and abs(number) <= MAX_WHOLE else float(number)


def _index(position: int | None) -> int | None:
    checked = checked_rank(position)
    return None if checked is None else max(-MAX_WHOLE, min(checked, MAX_WHOLE))
