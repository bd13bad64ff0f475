"""Deadlines: the expiry of a whole key, as `set_expiry` sets it.

Deadlines are values under dots, and merge like the siblings of a register: a later one replaces those that it has seen,
and the latest of the concurrent ones counts. They hold no data, so they cannot bring back a deleted value.

A deadline ends only the writes that it *covers*: those that some node held together with it before it had passed.
Entries do not say when a write was made, so any other write may be one of a node that had missed the deadline, made
after the key had expired. That write must survive.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.dotted import Payload, survivors
from crdtkv.errors import InvalidRequest

#: Sets the deadline of a key to the operation's time to live; without one, the key no longer expires.
SET_EXPIRY: Final = "set_expiry"
#: A node's own operation after a merge: a deadline that has not passed covers the concurrent writes that have arrived,
#: or is removed if a concurrent delete has left nothing.
COVER: Final = "cover"
#: The deadline of a key whose expiry was removed. It is kept, because it wins against concurrent ones.
FOREVER: Final = 2**63 - 1


class Deadline(NamedTuple):
    """When a key expires, and the writes that end then."""

    at: HybridTimestamp
    covered: CausalContext


Deadlines = Mapping[Dot, Deadline]
NO_DEADLINES: Final[Deadlines] = {}


def deadline_of(deadlines: Deadlines) -> HybridTimestamp | None:
    """Return the deadline that counts, None if the key has none."""
    latest = max([one.at for one in deadlines.values()], default=FOREVER)
    return None if latest == FOREVER else latest


def covered_by(deadlines: Deadlines) -> CausalContext:
    """Return the writes that any of the deadlines covers."""
    covered = EMPTY
    for one in deadlines.values():
        covered = covered.merge(one.covered)
    return covered


def covering(deadlines: Deadlines, context: CausalContext) -> Deadlines:
    """Return the deadlines, covering all of a context."""
    return {dot: Deadline(one.at, one.covered.merge(context)) for dot, one in deadlines.items()}


def joined_deadlines(
    mine: Deadlines, my_context: CausalContext, theirs: Deadlines, their_context: CausalContext
) -> Deadlines:
    """Join the deadlines of two entries; one that both hold covers what it covers in either."""
    kept = survivors(mine, my_context, theirs, their_context)
    for dot, one in mine.items():
        if dot in theirs:
            kept[dot] = Deadline(one.at, one.covered.merge(theirs[dot].covered))
    return kept


def _deadline_to_wire(deadline: Deadline) -> list[object]:
    return [deadline.at, *deadline.covered.to_wire()]


def _deadline_from_wire(parts: list[object]) -> Deadline:
    at = parts[0]
    if type(at) is not int or not 0 < at <= FOREVER:
        raise InvalidRequest("a deadline is a timestamp")
    return Deadline(at, CausalContext.from_wire(parts[1:]))


#: `[actor, counter, timestamp, vector, cloud, actor, …]`.
DEADLINES: Final = Payload[Deadline](3, _deadline_to_wire, _deadline_from_wire)
