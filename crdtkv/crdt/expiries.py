"""Expiries: which dots of an entry's state expire, and when.

Encoded as `[actor, counter, timestamp, actor, …]`, sorted by dot, or null if nothing expires. If the key has
`cutoffs`, the encoding is a pair of that and the cutoffs; such entries need cluster version 3.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.cutoffs import (
    CUTOFFS,
    NO_CUTOFFS,
    Cutoffs,
    covered_by,
    covered_by_any,
    cutoff_of,
    is_overruled,
)
from crdtkv.crdt.dotted import Payload
from crdtkv.crdt.parts import Parts
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest

Expiries = Mapping[Dot, HybridTimestamp]
NEVER: Final[Expiries] = {}
#: The most times that `end_of` tries.
_MAX_STEPS_BACK: Final = 32


def expiries_of(state: CausalState, expiries: Expiries) -> Expiries:
    """Return the expiries of the dots in the state."""
    if not expiries:
        return NEVER
    dots: Iterable[Dot] = state.dots()
    return {dot: expiries[dot] for dot in dots if dot in expiries}


def expired_by(expiries: Expiries, now: HybridTimestamp) -> frozenset[Dot]:
    """Return the dots that have expired at a hybrid time."""
    return frozenset([dot for dot, expires_at in expiries.items() if expires_at <= now])


def with_cutoff(state: CausalState, expiries: Expiries, cutoffs: Cutoffs) -> Expiries:
    """Return when the dots of a state expire: by their own expiries, or by the key's cutoff if that is sooner."""
    cutoff = cutoff_of(cutoffs)
    if cutoff is None:
        return expiries
    covered = covered_by(cutoffs)
    return {**expiries, **{dot: min(cutoff, expiries.get(dot, cutoff)) for dot in state.dots() if dot in covered}}


def once_covered(state: CausalState, expiries: Expiries, cutoffs: Cutoffs) -> Expiries:
    """Return when single values expire after the `cover` that is due: a kept one takes the cutoff that was set."""
    cutoff = cutoff_of(cutoffs)
    if cutoff is None or not is_overruled(cutoffs):
        return expiries
    kept = covered_by_any(cutoffs.values())
    return {**expiries, **{dot: min(cutoff, expiries.get(dot, cutoff)) for dot in state.dots() if dot in kept}}


def joined_expiries(
    joined: CausalState, one: CausalState, of_one: Expiries, other: CausalState, of_other: Expiries
) -> Expiries:
    """Return the expiries of the join of two states.

    A dot of a single value that one side holds without an expiry has none: `set_expiry` has removed it there.
    """
    if not of_one and not of_other:
        return NEVER
    expiries = {**of_one, **of_other}
    if not isinstance(joined, Parts):
        for state, known in ((one, of_one), (other, of_other)):
            for dot in state.dots():
                if dot not in known:
                    expiries.pop(dot, None)
    return expiries_of(joined, expiries)


def end_of(state: CausalState, expiries: Expiries) -> HybridTimestamp | None:
    """Return the time from which a reader sees nothing of a state: 0 if always, None if never.

    A value that expires may also hide others, such as a remove that wins. So this tries the expiries from the last one
    back, and stops after `_MAX_STEPS_BACK`; the result is then later than necessary.
    """
    if not state.without(frozenset(expiries)).is_empty:
        return None
    for steps, expires_at in enumerate(sorted(set(expiries.values()), reverse=True), 1):
        if steps > _MAX_STEPS_BACK or not state.without(expired_by(expiries, expires_at - 1)).is_empty:
            return expires_at
    return 0


def encoded_expiries(expiries: Expiries, cutoffs: Cutoffs = NO_CUTOFFS) -> bytes:
    """Return the CBOR bytes."""
    encoded = cbor.encode(_EXPIRIES.group_to_wire(expiries)) if expiries else _NONE
    return cbor.array_head(2) + encoded + cbor.encode(CUTOFFS.group_to_wire(cutoffs)) if cutoffs else encoded


def cutoffs_from_wire(wire: object) -> Cutoffs:
    """Parse the cutoffs in the decoded form.

    Raises:
        InvalidRequest: they are malformed, or not canonical.
    """
    if type(wire) is not list or len(wire) != 2:
        return NO_CUTOFFS
    cutoffs = CUTOFFS.group_from_wire(wire[1])
    if not cutoffs:
        raise InvalidRequest("no cutoffs are left out")
    return cutoffs


def expiries_from_wire(wire: object) -> Expiries:
    """Parse the expiries in the decoded form.

    Raises:
        InvalidRequest: it is malformed, or not canonical.
    """
    if type(wire) is list and len(wire) == 2:
        wire = wire[0]
    if wire is None:
        return NEVER
    expiries = _EXPIRIES.group_from_wire(wire)
    if not expiries:
        raise InvalidRequest("no expiries are null")
    return expiries


def _expiry_from_wire(parts: list[object]) -> HybridTimestamp:
    (expires_at,) = parts
    if type(expires_at) is not int or not 0 < expires_at < 2**63:  # nothing is added to it
        raise InvalidRequest("an expiry is a timestamp")
    return expires_at


_NONE: Final = cbor.encode(None)
_EXPIRIES: Final = Payload[HybridTimestamp](1, lambda expires_at: [expires_at], _expiry_from_wire)
