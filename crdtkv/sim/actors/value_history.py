"""The checks of a register or lww that takes conditional and plain writes.

- `linearizable`: conditional writes, `LINEARIZABLE` writes and reads have one order, and revisions rise.
- `visibility`: a conditional write sees what a quorum of its data center had before.
- `no-resurrection`: a value stays deleted if the client that had written it conditionally has deleted it.

A plain write merges with a concurrent write, and so do writes of two data centers. So the order is checked in each
generation of the bucket up to the first write that may do so.
"""

import math
from collections.abc import Hashable, Iterator, Sequence
from itertools import permutations
from typing import NamedTuple

from crdtkv.causality.dot import Dot
from crdtkv.checking.linearizable_swaps import Swap, why_swaps_not_linearizable
from crdtkv.checking.violation import Violation
from crdtkv.crdt.entry import Entry
from crdtkv.sim.actors.user_calls import Outcome
from crdtkv.sim.world.shown import plain, values_of

#: The kinds of uses that are no conditional writes.
PLAIN = frozenset(("put", "delete", "set_expiry"))


class Access(NamedTuple):
    """One call that was answered, or may have been applied.

    `order` names the sequence that it is part of, "" if there is none. A call that has only read has the `entry`
    of its answer, and a conditional write has its `revision`.
    """

    swap: Swap
    outcome: Outcome
    order: str
    entry: Entry | None = None
    revision: int = 0

    @property
    def is_write(self) -> bool:
        """Whether it may have written; a delete of an absent key does, although its swap changes nothing."""
        return not self.swap.is_read or bool(self.revision) or self.swap.ended == math.inf


def may_overlap(kind: str, other: str) -> bool:
    """Return whether two kinds of writes have an order even if they are concurrent."""
    return PLAIN.isdisjoint((kind, other)) or {kind, other} == {"set_expiry", "keep"}


def value_of(entry: Entry | None) -> Hashable:
    """Return the value that a reader sees, None if there is none; siblings are a value that nobody wrote."""
    values = _values_of(entry)
    return tuple(values) if len(values) > 1 else next(iter(values), None)


def violations_in(accesses: Sequence[Access], clock_error_s: float, collects: bool) -> Iterator[Violation]:
    """Check the history of one key, in a run whose clocks were off by at most so much."""
    for generation in sorted({one for access in accesses for one in access.outcome.generations}):
        swaps = [
            swap._replace(expires_at=None if swap.expires_at is None else swap.expires_at - 2 * clock_error_s)
            for swap in _ordered(accesses, generation)
        ]
        if (reason := why_swaps_not_linearizable(swaps)) is not None:
            yield Violation("linearizable", f"generation {generation}: {reason}")
    yield from (Violation("linearizable", story) for story in falling_revisions(accesses))
    yield from _returned_claims(accesses)
    for earlier, later in () if collects else _successive(accesses):
        write = earlier.outcome
        is_owed = (write.use.kind, write.use.level) == ("put", "LOCAL_QUORUM") and write.site == later.order != ""
        is_owed = is_owed and len(later.outcome.deciders) == 1
        if is_owed and later.entry is not None and not _has_seen(later.entry, write):
            yield Violation("visibility", f"{later.swap} misses {earlier.swap}")


def falling_revisions(accesses: Sequence[Access]) -> Iterator[str]:
    """Describe the conditional writes whose revision is not above that of one before them."""
    for earlier, later in _successive([access for access in accesses if access.revision]):
        is_ordered = later.outcome.has_one_decider or earlier.order == later.order != ""
        if is_ordered and earlier.revision >= later.revision:
            yield f"{later.swap} has revision {later.revision}, after {earlier.swap} had {earlier.revision}"


def _returned_claims(accesses: Sequence[Access]) -> Iterator[Violation]:
    """Yield the values that outlive a delete by the client that has written them conditionally."""
    for claim, later in _successive(accesses):
        delete, use = later.outcome, later.outcome.use
        is_own = claim.revision and claim.swap.after is not None and claim.outcome.use.client == use.client
        if is_own and (use.kind, use.level, use.datacenter) == ("delete", "LOCAL_QUORUM", delete.site):
            for _, read, _, entry, _ in accesses:
                has_seen = entry is not None and _has_seen(entry, delete) and read.generations == delete.generations
                if has_seen and claim.swap.after in _values_of(entry):
                    yield Violation("no-resurrection", f"its own client has deleted {claim.swap.after}: {read}")


def _has_seen(entry: Entry, write: Outcome) -> bool:
    return Dot(write.result.actor, write.result.counter) in entry.context


def _values_of(entry: Entry | None) -> list[Hashable]:
    return [] if entry is None else [*plain(values_of(entry.state))]


def _ordered(accesses: Sequence[Access], generation: int) -> Iterator[Swap]:
    """Yield the calls up to the first write that has no order with the others."""
    writes: list[Access] = []
    until = math.inf
    each_decides = any(one.outcome.generation == generation and None in one.outcome.deciders for one in accesses)
    for access in sorted(accesses, key=lambda one: one.swap.began):
        is_late = access.swap.ended == math.inf and access.outcome.generations.start <= generation
        if access.is_write and (is_late or generation in access.outcome.generations):
            is_known = access.outcome.generation == generation
            write = access if is_known else access._replace(swap=access.swap._replace(ended=math.inf), order="")
            # A conditional write of an uncertain generation is one of unknown outcome in each.
            is_uncertain = not is_known and write.outcome.use.kind not in PLAIN
            is_apart = each_decides and any(_may_be_apart(earlier, write) for earlier in writes)
            if is_apart or (not is_uncertain and (not write.order or any(_merges(one, write) for one in writes))):
                until = write.swap.began
                break
            writes.append(write)
    yield from (one.swap if one.swap.ended < until else one.swap._replace(ended=math.inf) for one in writes)
    order = next((one.order for one in writes if one.order), "")
    for access in accesses:
        is_placed = access.outcome.generation == generation and access.order == order != ""
        if not access.is_write and is_placed and access.swap.ended < until:
            yield access.swap


def _may_be_apart(one: Access, other: Access) -> bool:
    """Return whether two writes, not both of a known order, come from data centers that each decide for themselves."""
    return not (one.order and other.order) and one.outcome.use.datacenter != other.outcome.use.datacenter


def _merges(earlier: Access, later: Access) -> bool:
    overlaps = earlier.swap.ended > later.swap.began
    return earlier.order not in ("", later.order) or (
        overlaps and not may_overlap(earlier.outcome.use.kind, later.outcome.use.kind)
    )


def _successive(accesses: Sequence[Access]) -> Iterator[tuple[Access, Access]]:
    """Yield the pairs of answered calls of one generation of which the first had ended when the second began."""
    known = [one for one in accesses if one.outcome.generation is not None and one.outcome.error is None]
    for earlier, later in permutations(known, 2):
        if earlier.swap.ended <= later.swap.began and earlier.outcome.generations == later.outcome.generations:
            yield earlier, later
