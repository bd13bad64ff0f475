"""The messages between data centers, over NATS."""

from typing import NamedTuple


class GeoBatch(NamedTuple):
    """Entries in the outbox of a node of another data center, as `[[outbox_seq, identity, entry]…]`.

    `actor` names the incarnation to which these outbox numbers belong. `fence` is that of the node when it sent them:
    after a collection of tombstones, receivers refuse batches from before it. A row with a fourth item, an encoded
    causal context, holds a delta with that basis.
    """

    node: str
    actor: str
    rows: list[object]
    fence: int = 0


class Confirm(NamedTuple):
    """A majority of the replicas in `datacenter` has made these outbox rows of `actor` durable.

    `fence` is that of the sender. It confirms no rows of a batch that it refused. In place of some deltas, the whole
    entries are `wanted`, as `[outbox_seq, storage key, …]`.
    """

    datacenter: str
    actor: str
    outbox_seqs: list[object]
    fence: int = 0
    wanted: list[object] | None = None


class RightsWanted(NamedTuple):
    """As `RightsRequest`, from another data center. Not answered: the rights arrive there by replication."""

    identity: bytes
    amount: int
    to: str


class BusSender(NamedTuple):
    """The node of another data center that sends the other messages of this frame, and its fence."""

    node: str
    fence: int = 0


class GeoWrite(NamedTuple):
    """Store an entry at a majority of the home replicas of the receiver's data center, or at all of them.

    It comes from a node of another data center, or from an operator who restores a backup. Answered by `GeoWritten`.
    """

    id: int
    identity: bytes
    entry: bytes
    is_for_all: bool
    timeout_ms: int


class GeoWritten(NamedTuple):
    """The entry is durable at as many replicas as were requested; if not `is_stored`, this node cannot say so."""

    id: int
    is_stored: bool


class GeoRead(NamedTuple):
    """Read a key from a majority of the home replicas of the receiver's data center, or from all of them.

    Answered by `GeoEntry`.
    """

    id: int
    identity: bytes
    is_for_all: bool
    timeout_ms: int


class GeoEntry(NamedTuple):
    """The merged entry, None if the key was never written there; if not `is_read`, this node could not read it."""

    id: int
    entry: bytes | None
    is_read: bool


class Probe(NamedTuple):
    """Ask a node of another data center whether it takes requests of clients. Answered by `Probed`, or not at all."""

    id: int


class Probed(NamedTuple):
    """The node takes requests; `clock_ms` is its monotonic clock, as in `Hello`."""

    id: int
    clock_ms: int
