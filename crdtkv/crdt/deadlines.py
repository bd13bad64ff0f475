"""Deadlines: the expiry of a whole key, as `set_expiry` sets it.

Deadlines are values under dots, and merge like the siblings of a register: a later one replaces those that it has seen,
and the latest of the concurrent ones counts. They hold no data, so they cannot bring back a deleted value.

A deadline ends only the writes that it *covers*: those that some node held together with it before it had passed.
Entries do not say when a write was made, so any other write may be one of a node that had missed the deadline, made
after the key had expired. That write must survive.

A write to a live key *inherits* the deadline: it stores a copy under its own dot, which covers it. The copy proves that
the write was made before that time, even if another node has concurrently replaced or removed the original. Inherited
deadlines decide the time only if no other is left.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.dotted import Payload, survivors
from crdtkv.errors import InvalidRequest

#: Sets the deadline of a key to the operation's time to live; without one, the key no longer expires.
SET_EXPIRY: Final = "set_expiry"
#: A node's own operation after a merge: a deadline that has not passed covers the concurrent writes that have arrived,
#: or is removed if a concurrent operation has emptied the key.
COVER: Final = "cover"
#: The deadline of a key whose expiry was removed. It is kept, because it wins against concurrent ones.
FOREVER: Final = 2**63 - 1


class Deadline(NamedTuple):
    """When a key expires, and the writes that end then."""

    at: HybridTimestamp
    covered: CausalContext
    is_inherited: bool = False


Deadlines = Mapping[Dot, Deadline]
NO_DEADLINES: Final[Deadlines] = {}


def set_ones(deadlines: Deadlines) -> dict[Dot, Deadline]:
    """Return the deadlines that are not inherited."""
    return {dot: one for dot, one in deadlines.items() if not one.is_inherited}


def _latest(deadlines: Deadlines) -> HybridTimestamp:
    return max([one.at for one in (set_ones(deadlines) or deadlines).values()], default=FOREVER)


def deadline_of(deadlines: Deadlines) -> HybridTimestamp | None:
    """Return the deadline that counts, None if the key has none."""
    latest = _latest(deadlines)
    return None if latest == FOREVER else latest


def is_outlived(deadlines: Deadlines) -> bool:
    """Return whether a write has inherited an earlier deadline than the one that counts; it could count again."""
    latest = _latest(deadlines)
    return any(one.is_inherited and one.at < latest for one in deadlines.values())


def is_overruled(deadlines: Deadlines) -> bool:
    """Return whether a write has inherited another deadline than one that was set and counts."""
    latest = _latest(deadlines)
    return bool(set_ones(deadlines)) and any(one.is_inherited and one.at != latest for one in deadlines.values())


def covered_by(deadlines: Deadlines) -> CausalContext:
    """Return the writes that the deadline covers. One that inherited a later deadline may have been made after it."""
    latest = _latest(deadlines)
    return covered_by_any([one for one in deadlines.values() if one.at <= latest])


def covered_by_any(deadlines: Iterable[Deadline]) -> CausalContext:
    """Return the writes that any of these covers, whichever counts."""
    covered = EMPTY
    for one in deadlines:
        covered = covered.merge(one.covered)
    return covered


def inherited(deadlines: Deadlines, dot: Dot, context: CausalContext) -> Deadlines:
    """Return the deadlines after the operation `dot` on a live key, which leaves it with this context."""
    kept = set_ones(deadlines)
    kept[dot] = Deadline(_latest(deadlines), context, True)
    return kept


def joined_deadlines(
    mine: Deadlines, my_context: CausalContext, theirs: Deadlines, their_context: CausalContext
) -> Deadlines:
    """Join the deadlines of two entries.

    A delta cannot name an inherited deadline that it replaces, because that would also remove the value under the same
    dot. It covers it instead.
    """
    kept = survivors(mine, my_context, theirs, their_context)
    return {
        dot: one
        for dot, one in kept.items()
        if not one.is_inherited or not any(later != dot and dot in other.covered for later, other in kept.items())
    }


def _deadline_to_wire(deadline: Deadline) -> list[object]:
    return [-deadline.at if deadline.is_inherited else deadline.at, *deadline.covered.to_wire()]


def _deadline_from_wire(parts: list[object]) -> Deadline:
    at = parts[0]
    if type(at) is not int or not 0 < abs(at) <= FOREVER:
        raise InvalidRequest("a deadline is a timestamp")
    return Deadline(abs(at), CausalContext.from_wire(parts[1:]), at < 0)


#: `[actor, counter, timestamp, vector, cloud, actor, …]`; the timestamp of an inherited deadline is negated.
DEADLINES: Final = Payload[Deadline](3, _deadline_to_wire, _deadline_from_wire)
