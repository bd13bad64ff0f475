"""The delta of an operation on an entry in which something expires, or is to expire.

The types know nothing of time. Here an operation is applied to the state without its expired values, and its delta gets
the expiries of what it writes (`expiries`) and its effect on the cutoff of the key (`cutoffs`):

- A write to a live key keeps the cutoff, and inherits it. A put replaces the value together with its cutoff.
- A put that *keeps* the expiry inherits it as a cutoff, so that a concurrent `set_expiry` applies to the new value.
- A write that finds the key empty, or leaves it empty, removes the cutoff.
- The first write after the cutoff also removes all that has expired, so the key starts empty.
- An operation that finds nothing to renew changes nothing, so it cannot undo a concurrent renewal.
"""

from collections.abc import Iterable
from typing import Any, Final

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.causal import CausalState, Event
from crdtkv.crdt.cutoffs import (
    COVER,
    FOREVER,
    LIFT,
    LIFTS,
    NO_CUTOFFS,
    SET_EXPIRY,
    Cutoff,
    Cutoffs,
    covered_by,
    covered_by_any,
    cutoff_of,
    inherited,
    is_outlived,
    is_overruled,
    joined_cutoffs,
    set_ones,
)
from crdtkv.crdt.expiries import NEVER, Expiries, end_of, expired_by, expiries_of, joined_expiries, with_cutoff
from crdtkv.crdt.map import Map
from crdtkv.crdt.parts import Parts
from crdtkv.errors import InvalidRequest

#: The types whose writes replace the whole value, and with it the cutoff.
REPLACED_WHOLE: Final = frozenset(("register", "lww"))
#: Removes the dots of its context, which are `traces`.
PRUNE: Final = "prune"
#: Removes the expired values of the dots of its context. Slots and `lww` fields leave traces.
VOID: Final = "void"
#: Removes the values of a key that has expired altogether. Unlike a delete, it wins against no concurrent write.
CLEAR: Final = "clear"
#: A put whose value expires when the one that it replaces would (`Features.kept_expiry`).
KEEP: Final = "keep"
#: Several operations of a collection or a counter in one write (`sequences`).
SEQUENCE: Final = "sequence"
#: The operations that only nodes make.
OF_NODES: Final = frozenset((COVER, PRUNE, VOID, CLEAR, KEEP))
#: The operations that no type knows.
OF_ENTRIES: Final = OF_NODES | {SET_EXPIRY, SEQUENCE}


class Timed:
    """The parts of an entry or a delta; `expiries` are those that its writes were given. Immutable."""

    __slots__ = ("context", "cutoffs", "expiries", "state")

    def __init__(self, state: CausalState, context: CausalContext, expiries: Expiries, cutoffs: Cutoffs) -> None:
        self.state = state
        self.context = context
        self.expiries = expiries
        self.cutoffs = cutoffs

    def merge(self, other: "Timed") -> "Timed":
        """Return the join."""
        state = self.state.merge(self.context, other.state, other.context)
        expiries = joined_expiries(
            state, self.state, self.expiries, other.state, other.expiries, self.context, other.context
        )
        cutoffs = joined_cutoffs(self.cutoffs, self.context, other.cutoffs, other.context)
        return Timed(state, self.context.merge(other.context), expiries, in_use(state, cutoffs))

    def visible(self, now: HybridTimestamp) -> CausalState:
        """Return the state without what has expired."""
        expiries = self.expiries
        if self.is_past(now):
            expiries = with_cutoff(self.state, expiries, self.cutoffs)
        expired = expired_by(expiries, now)
        return self.state.without(expired) if expired else self.state

    def is_past(self, now: HybridTimestamp) -> bool:
        """Return whether the key has a cutoff that has passed."""
        cutoff = cutoff_of(self.cutoffs)
        return cutoff is not None and cutoff <= now

    def unlifted(self, now: HybridTimestamp) -> set[Dot]:
        """Return the live dots that have their own expiry only because they were concurrent with a lift."""
        if not self.expiries or not any(LIFTS in one.covered for one in self.cutoffs.values()):
            return set()
        covered = covered_by_any(self.cutoffs.values())
        if covered.descends(self.context) or self.is_past(now):
            return set()
        return {dot for dot, at in self.expiries.items() if at > now and dot not in covered}

    def needs_cover(self, now: HybridTimestamp) -> bool:
        """Return whether a cutoff that has not passed must be inherited anew, or the key was emptied meanwhile."""
        if self.is_past(now):
            return False
        if self.state.is_empty and self.visible(now).is_empty:  # a removal that has expired hides nothing
            return True
        if self.state.type_tag in REPLACED_WHOLE:
            return is_overruled(self.cutoffs)
        if not set_ones(self.cutoffs) or is_outlived(self.cutoffs) or self.unlifted(now):
            return True
        if cutoff_of(self.cutoffs) is None:
            return False
        covered = covered_by(self.cutoffs)
        return not covered.descends(self.context) and not all(dot in covered for dot in self.state.dots())


def in_use(state: CausalState, cutoffs: Cutoffs) -> Cutoffs:
    """Return the cutoffs without those that replaced values have inherited; they must not decide for another one."""
    if not cutoffs or state.type_tag not in REPLACED_WHOLE:
        return cutoffs
    return {
        dot: one
        for dot, one in cutoffs.items()
        if not one.is_inherited or any(held in one.covered for held in state.dots())
    }


class Operation:
    """One operation, with the arguments of `Entry.delta`."""

    __slots__ = ("arguments", "event", "expires_at", "name", "now", "seen")

    def __init__(
        self,
        name: str,
        arguments: list[object],
        event: Event,
        seen: CausalContext | None,
        expires_at: HybridTimestamp | None,
        now: HybridTimestamp,
    ) -> None:
        self.name = name
        self.arguments = arguments
        self.event = event
        self.seen = seen
        self.expires_at = expires_at
        self.now = now


def delta_of(stored: Timed, operation: Operation) -> Timed:
    """Return the delta of an operation. Raises the errors of `Entry.delta`."""
    if operation.name == SET_EXPIRY and operation.arguments == [LIFT] and stored.state.type_tag not in REPLACED_WHOLE:
        return _lifting(stored, operation)
    if operation.name in (SET_EXPIRY, COVER):
        renewal = _renewal(stored, operation)
        return _lifted(stored, stored.unlifted(operation.now), renewal) if operation.name == COVER else renewal
    if operation.name in (PRUNE, VOID):
        return _pruned(stored, operation)
    if operation.name == CLEAR:
        return _cleared(stored, operation)
    if operation.name == KEEP:
        return _keeping(stored, operation)
    return _write_under_cutoff(stored, operation) if stored.cutoffs else _write(stored, operation)


def _write_under_cutoff(stored: Timed, operation: Operation) -> Timed:
    if operation.name == "touch" and stored.visible(operation.now).is_empty:
        _write(stored, operation)  # checks the arguments
        return _nothing(stored, operation.event.dot)
    if stored.is_past(operation.now):
        restarted = _restarted(stored, operation.now)
        return restarted.merge(_write(restarted, operation))
    delta = _write(stored, operation)
    if stored.state.type_tag in REPLACED_WHOLE:
        return delta
    before = stored.visible(operation.now)
    if before.is_empty:
        return _without_cutoffs(stored, delta)
    if operation.expires_at is not None and operation.expires_at <= operation.now:  # it may replace the last value
        after = stored.merge(delta).visible(operation.now)
    else:
        after = before.merge(stored.context, delta.state, delta.context)
    return _without_cutoffs(stored, delta) if after.is_empty else _inheriting(stored, delta, operation.event.dot)


def _keeping(stored: Timed, operation: Operation) -> Timed:
    """Carry out `keep value` on a key that has a value."""
    event, visible = operation.event, stored.visible(operation.now)
    delta = _write(stored, Operation("put", operation.arguments, event, None, None, operation.now))
    # A cutoff also counts if an earlier such put still waits for its `cover`.
    covered = covered_by_any(stored.cutoffs.values())
    if not stored.is_past(operation.now) and all(dot in covered for dot in visible.dots()):
        cutoffs = inherited(stored.cutoffs, event.dot, delta.context)
    else:
        end = end_of(visible, expiries_of(visible, with_cutoff(visible, stored.expiries, stored.cutoffs)))
        cutoffs = {event.dot: Cutoff(end or FOREVER, delta.context, True)}
    return Timed(delta.state, delta.context, NEVER, cutoffs)


def _renewal(stored: Timed, operation: Operation) -> Timed:
    """Carry out `set_expiry` or `cover`."""
    if isinstance(stored.state, BoundedCounter):
        raise InvalidRequest("a bcounter does not expire: other nodes may still hold rights to decrement it")
    if operation.arguments or operation.seen is not None:
        raise InvalidRequest(f"{operation.name} takes no arguments and no context")
    dot, now = operation.event.dot, operation.now
    nothing, context = _nothing(stored, dot), stored.context.with_dot(dot)
    is_empty = stored.visible(now).is_empty
    if operation.name == COVER and not stored.is_past(now):
        if is_empty:
            return _without_cutoffs(stored, nothing)
        if stored.state.type_tag not in REPLACED_WHOLE:
            return _inheriting(stored, nothing, dot)
        if is_overruled(stored.cutoffs):  # only for the values that were kept: any other put replaces the cutoff
            kept_ones = covered_by_any([one for one in stored.cutoffs.values() if one.is_inherited])
            return _replacing(stored, nothing, inherited(stored.cutoffs, dot, kept_ones.with_dot(dot)))
    if is_empty or operation.name == COVER:
        return nothing
    cutoffs = {dot: Cutoff(operation.expires_at or FOREVER, context)}
    is_collection = isinstance(stored.state, Parts)
    if stored.is_past(now):
        stored = _restarted(stored, now)  # a write that the cutoff did not cover has survived it
    elif is_collection:
        return _replacing(stored, nothing, cutoffs)
    # Members and fields keep their own times to live. That of a single value is the expiry of its key, and is replaced.
    kept = {held: at for held, at in stored.expiries.items() if is_collection or at <= now}
    return Timed(stored.state, context, kept, cutoffs)


def _lifting(stored: Timed, operation: Operation) -> Timed:
    """Carry out `set_expiry lift`. A value without parts loses its own expiry by any `set_expiry`."""
    now = operation.now
    plain = _renewal(stored, Operation(SET_EXPIRY, [], operation.event, operation.seen, operation.expires_at, now))
    cutoff = plain.cutoffs.get(operation.event.dot)
    if cutoff is None:
        return plain
    marked = {operation.event.dot: Cutoff(cutoff.at, cutoff.covered.with_dot(LIFTS))}
    renewal = Timed(plain.state, plain.context, plain.expiries, marked)
    if not isinstance(stored.state, Parts):
        return renewal
    whole = plain if stored.is_past(now) else stored
    return _lifted(whole, {dot for dot, at in whole.expiries.items() if at > now}, renewal)


def _lifted(stored: Timed, dots: set[Dot], renewal: Timed) -> Timed:
    """Return a renewal that also repeats the values of some dots, without their expiries.

    They keep their dots, so no increment counts twice, and a concurrent removal wins.
    """
    if not dots or not renewal.cutoffs:
        return renewal
    state: Any = stored.state
    context, cutoffs = stored.context, stored.cutoffs
    if isinstance(stored.state, Parts):
        state = state.only(state.containing(dots))
        context, cutoffs = CausalContext(cloud=state.dots()), NO_CUTOFFS
    kept = {dot: at for dot, at in expiries_of(state, stored.expiries).items() if dot not in dots}
    return Timed(state, context, kept, cutoffs).merge(renewal)


def _pruned(stored: Timed, operation: Operation) -> Timed:
    """Return the whole entry without some dots. A part could remove an inherited cutoff that has one of them."""
    if operation.seen is None:
        raise InvalidRequest(f"{operation.name} takes a context")
    if operation.name == VOID:
        state = stored.state.without(frozenset(operation.seen.dots()))
    else:
        state = stored.state.merge(stored.context, type(stored.state)(), operation.seen)
    context = stored.context.with_dot(operation.event.dot)
    return Timed(state, context, expiries_of(state, stored.expiries), stored.cutoffs)


def _cleared(stored: Timed, operation: Operation) -> Timed:
    cleared = _restarted(stored, operation.now)
    if not cleared.state.is_empty:
        raise InvalidRequest(f"{CLEAR} applies to a key that has expired")
    return Timed(cleared.state, stored.context.with_dot(operation.event.dot), cleared.expiries, NO_CUTOFFS)


def _nothing(stored: Timed, dot: Dot) -> Timed:
    """Return a delta that only takes a dot."""
    if stored.state.has_partial_deltas:
        return Timed(type(stored.state)(), CausalContext(cloud=[dot]), NEVER, NO_CUTOFFS)
    return Timed(stored.state, stored.context.with_dot(dot), stored.expiries, stored.cutoffs)


def _replacing(stored: Timed, delta: Timed, cutoffs: Cutoffs) -> Timed:
    """Return a delta that also replaces the stored cutoffs, by some that cover the inherited ones."""
    replaced = CausalContext(cloud=set_ones(stored.cutoffs))
    return Timed(delta.state, delta.context.merge(replaced), delta.expiries, cutoffs)


def _inheriting(stored: Timed, delta: Timed, dot: Dot) -> Timed:
    """Return the delta of the operation `dot` on a live key, with the key's cutoff."""
    if not set_ones(stored.cutoffs):  # a concurrent operation has emptied the key, which then starts without one
        return _without_cutoffs(stored, delta)
    return _replacing(stored, delta, inherited(stored.cutoffs, dot, stored.context.merge(delta.context)))


def _without_cutoffs(stored: Timed, delta: Timed) -> Timed:
    """Return the whole entry after a delta, without cutoffs; a part could not remove the inherited ones."""
    whole = stored.merge(delta)
    return Timed(whole.state, whole.context, whole.expiries, NO_CUTOFFS)


def _restarted(stored: Timed, now: HybridTimestamp) -> Timed:
    """Return the whole entry without what has expired, and without its cutoff."""
    state = stored.visible(now)
    return Timed(state, stored.context, expiries_of(state, stored.expiries), NO_CUTOFFS)


def _write(stored: Timed, operation: Operation) -> Timed:
    """Return the delta of an operation of the type, without regard to the cutoff."""
    name, arguments, event = operation.name, operation.arguments, operation.event
    expired = expired_by(stored.expiries, operation.now)
    before = stored.state.without(expired) if expired else stored.state
    delta = before.apply(stored.context, name, arguments, event, operation.seen)
    # An operation without effect must not publish the expired form of a dot that other replicas hold whole.
    state, context = stored.state if delta.state is before else delta.state, delta.context
    known = {**expiries_of(state, stored.expiries)}
    # Expired counter slots travel with their reset. Other expired dots travel only as context. That omits the dots
    # they had superseded, so only types whose deltas require a basis may do that (`Delta`).
    if expired and before.has_partial_deltas:
        held = before.held_of(expired) if isinstance(before, Parts) else before.dots()
        context = context.merge(CausalContext(cloud=expired.difference(held)))
    if operation.expires_at is not None:
        for part, carried in _carried(before, state, operation):
            latest = _latest(stored.expiries, operation.expires_at, carried)
            if latest is not None:
                known.update({dot: latest for dot in part.dots() if dot not in stored.context})
    return Timed(state, context, known, NO_CUTOFFS)


def _carried(
    before: CausalState, written: CausalState, operation: Operation
) -> list[tuple[CausalState, Iterable[Dot]]]:
    """Divide the state of a delta into parts, each with the dots that it carries on."""
    name, arguments, actor = operation.name, operation.arguments, operation.event.dot.actor
    if isinstance(before, Map) and isinstance(written, Map):
        return before.carried_by_field(written, name, arguments, actor)
    return [(written, before.carried_dots(name, arguments, actor))]


def _latest(expiries: Expiries, expires_at: HybridTimestamp, carried_dots: Iterable[Dot]) -> HybridTimestamp | None:
    """Return when a write that carries on these dots expires: not before they do; None if one never does."""
    for dot in carried_dots:
        if dot not in expiries:
            return None
        expires_at = max(expires_at, expiries[dot])
    return expires_at
