"""Cutoffs: the expiry of a whole key, as `set_expiry` sets it.

Cutoffs are values under dots, and merge like the siblings of a register: a later one replaces those that it has seen,
and the latest of the concurrent ones counts. They hold no data, so they cannot bring back a deleted value.

A cutoff ends only the writes that it *covers*: those that some node held together with it before it had passed.
Entries do not say when a write was made, so any other write may be one of a node that had missed the cutoff, made
after the key had expired. That write must survive.

A write to a live key *inherits* the cutoff: it stores a copy under its own dot, which covers it. The copy proves that
the write was made before that time, even if another node has concurrently replaced or removed the original. Inherited
cutoffs decide the time only if no other is left.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.dotted import Payload, survivors
from crdtkv.errors import InvalidRequest

#: Sets the cutoff of a key to the operation's time to live; without one, the key no longer expires.
SET_EXPIRY: Final = "set_expiry"
#: As its argument: members and fields also lose their own times to live.
LIFT: Final = "lift"
#: Such a cutoff covers this dot, which is no write, so that `cover` lifts the concurrent writes too.
LIFTS: Final = Dot("!lifts", 1)
#: A node's own operation after a merge: a cutoff that has not passed covers the concurrent writes that have arrived,
#: or is removed if a concurrent operation has emptied the key.
COVER: Final = "cover"
#: The cutoff of a key whose expiry was removed. It is kept, because it wins against concurrent ones.
FOREVER: Final = 2**63 - 1


class Cutoff(NamedTuple):
    """When a key expires, and the writes that end then."""

    at: HybridTimestamp
    covered: CausalContext
    is_inherited: bool = False


Cutoffs = Mapping[Dot, Cutoff]
NO_CUTOFFS: Final[Cutoffs] = {}


def set_ones(cutoffs: Cutoffs) -> dict[Dot, Cutoff]:
    """Return the cutoffs that are not inherited."""
    return {dot: one for dot, one in cutoffs.items() if not one.is_inherited}


def _latest(cutoffs: Cutoffs) -> HybridTimestamp:
    return max([one.at for one in (set_ones(cutoffs) or cutoffs).values()], default=FOREVER)


def cutoff_of(cutoffs: Cutoffs) -> HybridTimestamp | None:
    """Return the cutoff that counts, None if the key has none."""
    latest = _latest(cutoffs)
    return None if latest == FOREVER else latest


def is_outlived(cutoffs: Cutoffs) -> bool:
    """Return whether a write has inherited an earlier cutoff than the one that counts; it could count again."""
    latest = _latest(cutoffs)
    return any(one.is_inherited and one.at < latest for one in cutoffs.values())


def is_overruled(cutoffs: Cutoffs) -> bool:
    """Return whether a write has inherited another cutoff than one that was set and counts."""
    latest = _latest(cutoffs)
    return bool(set_ones(cutoffs)) and any(one.is_inherited and one.at != latest for one in cutoffs.values())


def covered_by(cutoffs: Cutoffs) -> CausalContext:
    """Return the writes that the cutoff covers. One that inherited a later cutoff may have been made after it."""
    latest = _latest(cutoffs)
    return covered_by_any([one for one in cutoffs.values() if one.at <= latest])


def covered_by_any(cutoffs: Iterable[Cutoff]) -> CausalContext:
    """Return the writes that any of these covers, whichever counts."""
    covered = EMPTY
    for one in cutoffs:
        covered = covered.merge(one.covered)
    return covered


def inherited(cutoffs: Cutoffs, dot: Dot, context: CausalContext) -> Cutoffs:
    """Return the cutoffs after the operation `dot` on a live key, which leaves it with this context."""
    kept = set_ones(cutoffs)
    kept[dot] = Cutoff(_latest(cutoffs), context, True)
    return kept


def joined_cutoffs(mine: Cutoffs, my_context: CausalContext, theirs: Cutoffs, their_context: CausalContext) -> Cutoffs:
    """Join the cutoffs of two entries.

    A delta cannot name an inherited cutoff that it replaces, because that would also remove the value under the same
    dot. It covers it instead.
    """
    kept = survivors(mine, my_context, theirs, their_context)
    return {
        dot: one
        for dot, one in kept.items()
        if not one.is_inherited or not any(later != dot and dot in other.covered for later, other in kept.items())
    }


def _cutoff_to_wire(cutoff: Cutoff) -> list[object]:
    return [-cutoff.at if cutoff.is_inherited else cutoff.at, *cutoff.covered.to_wire()]


def _cutoff_from_wire(parts: list[object]) -> Cutoff:
    at = parts[0]
    if type(at) is not int or not 0 < abs(at) <= FOREVER:
        raise InvalidRequest("a cutoff is a timestamp")
    return Cutoff(abs(at), CausalContext.from_wire(parts[1:]), at < 0)


#: `[actor, counter, timestamp, vector, cloud, actor, …]`; the timestamp of an inherited cutoff is negated.
CUTOFFS: Final = Payload[Cutoff](3, _cutoff_to_wire, _cutoff_from_wire)
