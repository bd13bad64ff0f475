"""What a renewal that has not arrived yet may still save.

`set_expiry` prolongs values under their old dots, so it loses against any removal of them. A node must therefore not
remove such a value as expired on the evidence of its own entry alone.
"""

from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.parts import Parts


def write_drops_renewable(entry: Entry, now: HybridTimestamp) -> bool:
    """Return whether any write would remove expired contents that it would keep if it knew of a renewal."""
    if entry.type_tag in REPLACED_WHOLE:
        return False
    if entry.is_past_cutoff(now):
        return True
    if not entry.own_expiries or isinstance(entry.state, Parts):
        return False  # no renewal prolongs the time to live of a member or a field
    visible = entry.state_at(now)
    # The slot of a counter keeps its dot and its expiry after it is reset.
    return visible is not entry.state and visible.to_wire() != entry.state.to_wire()
