"""What a write or a merge at one replica gives the others: `Write`, `Part` and `Merged`."""

from typing import NamedTuple, Protocol

from crdtkv.causality.context import CausalContext, WireContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.registry import TYPES
from crdtkv.ids import node_of
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.entry_cache import Held
from crdtkv.ring.topology import Topology


class Part(NamedTuple):
    """The delta of an operation, to be merged by a replica that has seen all of the context `basis`."""

    entry: bytes
    basis: WireContext


class Write:
    """A write that this node coordinated: the entry for the other replicas, and its dot and timestamp.

    Any replica may merge `entry`; if that is large, `part` is sent first. `delta` is what the operation changed. If
    `base_digest` is not empty, it is the digest of the entry before the write (zeros: none), and `entry` is the stored
    entry after it.
    """

    __slots__ = ("base_digest", "delta", "entry", "event", "part")

    def __init__(self, entry: Entry, event: Event, delta: Entry, part: Part | None, base_digest: bytes) -> None:
        self.entry = entry
        self.event = event
        self.delta = delta
        self.part = part
        self.base_digest = base_digest


class Merged(NamedTuple):
    """The result of a merge: the entry for the other replicas, and what lets them adopt it (`Write.base_digest`)."""

    entry: Entry
    base_digest: bytes


# Adoption: whether another replica may store the result of a write or a merge unread.
#
# It may if it holds the entry that the result was made on (`Replica.receive`), and a merge there would do nothing else.
# The entries are small, because larger ones are sent in parts.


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


def is_successor(before: Held, incoming: Entry, whole_bytes: int, topology: Topology) -> bool:
    """Return whether an entry of another data center has seen more than `before`, and may be stored in its place."""
    if not before.size or incoming.context == before.context or not incoming.context.descends(before.context):
        return False
    return may_adopt_merge(before, incoming, whole_bytes, incoming, topology)


def _is_adoptable(before: Held, after: Entry, whole_bytes: int) -> bool:
    """Return whether two entries are small, and the one after is no tombstone and has nothing that expires."""
    if after.expires_at is not None or after.expiries or after.size > whole_bytes:
        return False
    return before.size <= whole_bytes


class MadeOperation(NamedTuple):
    """A client's operation under its dot; `stored` is the entry before it, `now` the time for its expiries."""

    event: Event
    now: HybridTimestamp
    stored: Entry
    operation: str
    arguments: list[object]
    seen: CausalContext | None
    ttl_ms: int


class WriteObserver(Protocol):
    """Reports every operation to the simulator when its dot is minted; a server has none."""

    def made(self, key: PlacedKey, operation: MadeOperation) -> None:
        """Handle a client's operation."""
        ...

    def dropping(self, storage_key: bytes) -> None:
        """Handle that a tombstone is about to be dropped, which all nodes have agreed to."""
        ...

    def cleaning(self, storage_key: bytes) -> None:
        """Handle that an entry is about to be dropped, because this node is no home replica of it any more."""
        ...

    def superseding(self, key: PlacedKey, before: HybridTimestamp) -> None:
        """Handle that a merge is about to drop versions older than a timestamp."""
        ...

    def superseded(self, key: PlacedKey, before: HybridTimestamp, dot: Dot, context: CausalContext) -> None:
        """Handle that it has dropped some, in the operation `dot`; `context` is the new context of the entry."""
        ...
