"""What a renewal that has not arrived yet may still save.

`set_expiry` prolongs values under their old dots, so it loses against any removal of them. A node must therefore not
remove such a value as expired on the evidence of its own entry alone.
"""

from typing import Any

from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.parts import Parts


def write_drops_renewable(entry: Entry, now: HybridTimestamp, lifts: bool) -> bool:
    """Return whether any write would remove expired contents that it would keep if it knew of a renewal.

    Members and fields are renewed only in a bucket that `lifts` their times to live (`cutoffs.LIFT`).
    """
    if entry.type_tag in REPLACED_WHOLE:
        return False
    if entry.is_past_cutoff(now):
        return True
    if not entry.own_expiries or (isinstance(entry.state, Parts) and not lifts):
        return False
    expired = entry.expired(now)
    if not expired:
        return False
    state: Any = entry.state
    if isinstance(state, Parts):
        state = state.only(state.containing(expired))
    # The slot of a counter keeps its dot and its expiry after it is reset.
    return bool(state.without(expired).to_wire() != state.to_wire())
