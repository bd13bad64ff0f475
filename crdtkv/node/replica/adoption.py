"""Adoption: whether another replica may store the result of a write or a merge unread.

It may if it holds the entry that the result was made on (`Replica.receive`), and a merge there would do nothing else.
The entries are small, because larger ones are sent in parts.
"""

from crdtkv.causality.context import CausalContext
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.registry import TYPES
from crdtkv.ids import node_of
from crdtkv.node.replica.entry_cache import Held
from crdtkv.ring.topology import Topology


def may_adopt_write(
    before: Held, after: Entry, whole_bytes: int, seen: CausalContext | None, timestamp: HybridTimestamp
) -> bool:
    """Return whether a replica that holds `before` may store the entry after a write of this node.

    A merge would find nothing that is not known here: the entry has no new dots but the write's own, and a blind write
    supersedes nothing in it.
    """
    if not _is_adoptable(before, after, whole_bytes):
        return False
    if seen is not None:
        return before.context.descends(seen)
    return after.state.without_older(timestamp) is None


def may_adopt_merge(before: Held, after: Entry, whole_bytes: int, incoming: Entry, topology: Topology) -> bool:
    """Return whether a replica that holds `before` may store `after` in the place of merging `incoming`.

    No new dot in `incoming` may be of a node of this data center: that would be evidence that the node has lost data.
    """
    if not _is_adoptable(before, after, whole_bytes) or after.type_tag not in TYPES:
        return False
    known = before.context
    return not any(
        topology.node(node_of(actor)) is not None and incoming.context.highest(actor) > known.highest(actor)
        for actor in incoming.context.actors()
    )


def _is_adoptable(before: Held, after: Entry, whole_bytes: int) -> bool:
    """Return whether two entries are small, and the one after is no tombstone and has nothing that expires."""
    if after.expires_at is not None or after.expiries or after.size > whole_bytes:
        return False
    return before.size <= whole_bytes
