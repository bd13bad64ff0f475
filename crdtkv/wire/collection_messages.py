"""The messages of tombstone collection (`node.tombstone_gc`), from cluster version 5.

*Horizons* are flat rows of a bucket name and a time in milliseconds (`node.replica.horizons`).
"""

from typing import Final, NamedTuple

#: The votes on a tombstone. Any higher one is the time from which the voter counts a grace period that has not passed.
CONSENT: Final = 0
REFUSAL: Final = 1


class RollCall(NamedTuple):
    """Asks each of the `nodes` that may hold keys of the placement with the `first` shard to close its era.

    The receiver adopts the `fence` and the `horizons`. `era` is its own in the collector's oldest barrier.
    """

    id: int
    first: int
    nodes: list[object]
    fence: int
    horizons: list[object]
    era: int


class RollCallReply(NamedTuple):
    """The `era` that has ended at `wall_ms`, and the `partitions` (as bits) on whose tombstones this node must vote.

    An era counts only while its node has the same `basis`, which is empty if the node cannot take part now.
    """

    id: int
    basis: bytes
    era: int = 0
    fence: int = 0
    wall_ms: int = 0
    partitions: bytes = b""


class TombstoneBatch(NamedTuple):
    """Asks for votes on tombstones of one bucket and `shard`; if it `drops`, also to drop those that have consent.

    `rows` are flat: identity and digest. `basis` and `era` are the receiver's in a barrier that has passed, and
    `horizon_ms` is that barrier's. `newest` is the highest timestamp in the tombstones.
    """

    id: int
    shard: int
    basis: bytes
    era: int
    horizon_ms: int
    newest: int
    rows: list[object]
    drops: bool


class TombstoneVotes(NamedTuple):
    """One vote for each tombstone of a batch, in order."""

    id: int
    votes: list[object]


class HorizonsRequest(NamedTuple):
    """Asks what may have been collected of the buckets that the sender's data center stores."""

    id: int


class HorizonsReply(NamedTuple):
    """The `horizons` and the `fence` of a node; unless it `is_informed`, others may know of later ones.

    From cluster version 6, `buckets` has flat rows: a name, whether the node is informed of that bucket, and the
    partitions (as bits) of which it has a whole copy. If it `is_suspect`, its own disk may be an old copy.
    """

    id: int
    horizons: list[object]
    fence: int
    is_informed: bool
    buckets: list[object] | None = None
    is_suspect: bool | None = None


class ForgottenRequest(NamedTuple):
    """Ask which of these `actors` of a key were forgotten with a tombstone (`node.read.forgotten`).

    A client asks about the cluster. A node asks another about its own disk, and lists all `nodes` that it asks.
    """

    id: int
    identity: bytes
    actors: list[object]
    nodes: list[object]


class ForgottenReply(NamedTuple):
    """The `actors` of a request of which the key certainly has no write left."""

    id: int
    actors: list[object]
