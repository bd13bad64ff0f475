"""What a write or a merge at one replica gives the others: `Write`, `Part` and `Merged`."""

from typing import NamedTuple

from crdtkv.causality.context import WireContext
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry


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
