"""The value of a backed-up `bcounter`, as an entry that merges with newer increments any number of times.

The rights in a backup may belong to nodes that no longer exist. So its value becomes the share of a made-up node, which
has given all its rights to one that does. An entry has one such share at most, so no restore adds the value twice.
"""

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt.bounded_counter import BoundedCounter, Share
from crdtkv.crdt.entry import Entry
from crdtkv.hashing import token_hash
from crdtkv.ids import Actor, actor_name

_NODE = "restored"
_OWNER = actor_name(_NODE, 0)


def granting(value: int, heir: Actor) -> Entry:
    """Return the entry that gives the rights to a value to an incarnation. Different ones have different dots."""
    dot = Dot(actor_name(_NODE, 0, 1 + token_hash(f"{value} {heir}".encode()) % 2**48), 1)
    return Entry(BoundedCounter({_OWNER: Share(dot, value, 0, {heir: value})}), CausalContext(cloud=[dot]))


def granted_in(state: object) -> tuple[int, Actor] | None:
    """Return the value and the heir of the restore that a counter has had, if any."""
    share = state.shares.get(_OWNER) if isinstance(state, BoundedCounter) else None
    return None if share is None else (share.incremented, next(iter(share.given)))
