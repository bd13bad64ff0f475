"""Expiries: which dots of an entry's state expire, and when.

Encoded as `[actor, counter, timestamp, actor, …]`, sorted by dot, or null if nothing expires.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.dotted import Payload
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest

Expiries = Mapping[Dot, HybridTimestamp]
NEVER: Final[Expiries] = {}


def expiries_of(state: CausalState, expiries: Expiries) -> Expiries:
    """Return the expiries of the dots in the state."""
    if not expiries:
        return NEVER
    dots: Iterable[Dot] = state.dots()
    return {dot: expiries[dot] for dot in dots if dot in expiries}


def encoded_expiries(expiries: Expiries) -> bytes:
    """Return the CBOR bytes."""
    return cbor.encode(_EXPIRIES.group_to_wire(expiries)) if expiries else _NONE


def expiries_from_wire(wire: object) -> Expiries:
    """Parse the decoded form.

    Raises:
        InvalidRequest: it is malformed, or not canonical.
    """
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
