"""Sequences: several operations on one key in one write, each on the result of the one before.

The arguments of `sequence` are its steps, each `[operation, argument…]`. The last step may be `set_expiry`; the time to
live of the write is then that of the key, and otherwise that of everything that the steps write. The delta is the join
of theirs, so no replica ever shows a part of it.

What the step `[keep, name, operation, argument…]` writes to a map expires when the fields of that name would have.
"""

from typing import Any, Final

from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import KEEP, SEQUENCE, Operation, Timed, delta_of
from crdtkv.crdt.expiries import end_of, expiries_of
from crdtkv.crdt.map import ANY_TYPE, Map
from crdtkv.errors import InvalidRequest

STEPS_MAX: Final = 256
_TYPES: Final = ("counter", "set", "board", "map", "hll")


def delta_of_sequence(stored: Timed, operation: Operation) -> Timed:
    """Return the delta of a sequence. Raises the errors of `Entry.delta`, if any step does."""
    steps = _checked(stored, operation)
    event, sets_expiry = operation.event, steps[-1][0] == SET_EXPIRY
    joined: Timed | None = None
    for step in steps:
        expires_at = operation.expires_at if step[0] == SET_EXPIRY or not sets_expiry else None
        name, *arguments = step
        if name == KEEP:
            field, name, *arguments = arguments
            expires_at = _end_of_field(stored, field)
        delta = delta_of(stored, Operation(name, arguments, event, None, expires_at, operation.now))
        stored, joined = stored.merge(delta), delta if joined is None else joined.merge(delta)
        event = event.under(stored.context.highest(event.dot.actor) + 1)
    assert joined is not None
    return joined if stored.state.has_partial_deltas else stored


def _end_of_field(stored: Timed, name: bytes) -> int | None:
    state = stored.state
    assert isinstance(state, Map)
    fields = state.only(state.named(ANY_TYPE, name))
    return end_of(fields, expiries_of(fields, stored.expiries)) or None


def _checked(stored: Timed, operation: Operation) -> list[Any]:
    steps: list[Any] = operation.arguments
    if stored.state.type_tag not in _TYPES or operation.seen is not None:
        raise InvalidRequest(f"a {SEQUENCE} applies to a {', '.join(_TYPES)}, and takes no context")
    if not 1 <= len(steps) <= STEPS_MAX:
        raise InvalidRequest(f"a {SEQUENCE} must have 1 to {STEPS_MAX} steps, not {len(steps)}")
    for number, step in enumerate(steps, 1):
        name = step[0] if type(step) is list and step else None
        if name == KEEP and step[2:3] == ["update"] and type(step[1]) is bytes:
            name = "update"
        if type(name) is not str or not (name in stored.state.operations or (name, number) == (SET_EXPIRY, len(steps))):
            raise InvalidRequest(f"a step must be an operation of the type, or a final {SET_EXPIRY}")
    return steps
