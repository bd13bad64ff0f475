"""The messages between the nodes of one data center."""

from typing import NamedTuple

#: How many items of `ApplyEntries.rows` one entry takes.
APPLY_WIDTH = 4


class ReadReplica(NamedTuple):
    """Request the receiver's entry of a key. Answered by `ReplicaEntry`.

    `seen` is the causal context of the requester's entry, if that is large, else None.
    """

    id: int
    identity: bytes
    seen: list[object] | None = None


class ReplicaEntry(NamedTuple):
    """The replica's entry, durable; None if it has none, or if the requester has seen all of it.

    In the latter case, the requester's entry `is_same`, or this one `is_older`. If it `is_part`, `entry` is only the
    part that the requester lacks, to be merged into its entry; it `is_older`, too, if the requester has seen operations
    that this replica has not.
    """

    id: int
    entry: bytes | None
    is_same: bool = False
    is_older: bool = False
    is_part: bool = False


class DigestRead(NamedTuple):
    """Compare the receiver's entries with those of the requester. Answered by `DigestReply`.

    `rows` is `[identity, digest, identity, …]`; a digest has 16 bytes, or none if the requester has no entry.
    """

    id: int
    rows: list[object]


class DigestReply(NamedTuple):
    """The positions (from 0) of the keys of which the replica may hold another entry; it holds the others durably."""

    id: int
    different: list[object]


class WriteReplica(NamedTuple):
    """Merge an entry into the receiver's. Answered by `ReplicaWritten` or `ReplicaSuperseded`.

    `supersede_before` comes with a blind write, directly from its coordinator: the replica drops versions with lower
    timestamps, which are surely older, although the coordinator did not hold them. It is 0 in all other cases.

    With `basis`, a causal context, the entry is a partial delta: a replica that has not seen all of the basis refuses
    with `behind`, and then gets the whole entry. `record` is the operation record of the write
    (`node.attempts.operations.Record`); the replica keeps it for a while. A write that combines several operations has
    the records of the others in `more_records`; the replica takes all or none.

    A read repair `is_needed` if the read has failed without it, because of full disks (`node.replica.reserve`).
    """

    id: int
    identity: bytes
    entry: bytes
    supersede_before: int
    basis: list[object] | None = None
    record: bytes = b""
    more_records: list[object] | None = None
    is_needed: bool | None = None


class WriteReplicas(NamedTuple):
    """The writes of one step; `flat_rows` builds and reads the rows.

    Each is answered as a `WriteReplica` is. `base_digest` (16 bytes) is the digest of the entry that the coordinator
    had before, zeros for none; `entry` is what it has now, and `newest` the highest timestamp in it. So a replica that
    has the same entry as the coordinator had may store this one unread.
    """

    rows: list[object]


class ApplyEntries(NamedTuple):
    """Merge entries of another data center: `rows` is `[identity, entry, base_digest, newest, identity, …]`.

    Answered by `ReplicaWritten` when all of them are durable, or by a `Refusal`. `base_digest` and `newest` are as in
    `WriteReplicas`; `base_digest` is b"" if the entry must be merged.
    """

    id: int
    rows: list[object]


class ReplicaWritten(NamedTuple):
    """The entries of these requests are merged and fsynced here."""

    ids: list[object]


class ReplicaSuperseded(NamedTuple):
    """As `ReplicaWritten`; and the replica dropped older versions on its own: `entry` is its stored entry now."""

    id: int
    entry: bytes


class KeepHint(NamedTuple):
    """Store this entry for the home replica `target`, which is down, and answer reads from it.

    Answered by `ReplicaWritten`. `is_unsent` says that no home replica took part in the write: the first home replica
    that gets the entry sends it to other data centers. `record` is as in `WriteReplica`.
    """

    id: int
    target: str
    identity: bytes
    entry: bytes
    is_unsent: bool
    record: bytes = b""


class FindOperation(NamedTuple):
    """Request the record of an operation on this key. Answered by `OperationFound`.

    An attempt id (`compat.attempts`) in the place of `operation_id` also fences all earlier attempts.
    """

    id: int
    identity: bytes
    operation_id: bytes


class OperationFound(NamedTuple):
    """The record of the operation, and this node's entry, durable; b"" and None if it does not know the operation."""

    id: int
    record: bytes
    entry: bytes | None


class SettleOffers(NamedTuple):
    """Fence these attempts, which the sender has offered for this key. Answered by `OffersSettled`."""

    id: int
    identity: bytes
    attempt_ids: list[object]


class OffersSettled(NamedTuple):
    """The records that this node has of the operations, and its entry; all durable, as are the fences.

    `is_complete` is false if the node may have passed on a write that a power loss then took from it.
    """

    id: int
    records: list[object]
    entry: bytes | None
    is_complete: bool


class HandOff(NamedTuple):
    """Merge this unsent entry, and send it to the other data centers. Answered by `ReplicaWritten`."""

    id: int
    identity: bytes
    entry: bytes


class ReadPartition(NamedTuple):
    """Request a page of the receiver's rows of this partition. Answered by `PartitionRows`."""

    id: int
    partition: int
    prefixes: list[object]
    after: bytes
    limit: int


class ReadRange(NamedTuple):
    """Request the first rows of a range (`key_range.KeyRange`) in all shards that the receiver serves.

    Answered by `PartitionRows`, whose `end` is empty if the receiver's index is incomplete. With `skips_at`, a hybrid
    time, it has no rows, and `end` is the first key that may show a value then.
    """

    id: int
    prefixes: list[object]
    start: bytes
    stop: bytes
    reverse: bool
    limit: int
    skips_at: int | None = None


class PartitionRows(NamedTuple):
    """One page as `[[storage key, entry]…]`; `end` is the storage key up to which it is complete, None: to the end."""

    id: int
    rows: list[object]
    end: bytes | None


class RootsRequest(NamedTuple):
    """Compare the Merkle roots of these shards with the receiver's; `roots` has 16 bytes for each.

    Answered by `RootsReply`.
    """

    id: int
    shards: list[object]
    roots: bytes


class RootsReply(NamedTuple):
    """Trees that differ, as many as fit, as `[[shard, leaves]…]`, 16 bytes a leaf.

    `left` are the shards that were not compared: they did not fit, or have no tree here yet. Of those in `unheld`
    this node is no replica. `is_being_filled` says that the sender's data center lacks entries, which others will give.
    A shard is in both lists if this node may still hold its keys: from an earlier ring, or under another number.
    `left` has other items, too (`compat.repair`).
    """

    id: int
    trees: list[object]
    left: list[object]
    unheld: list[object]
    is_being_filled: bool = False


class SegmentsRequest(NamedTuple):
    """Compare consecutive pieces of a leaf, each of `width` positions from `first` on; `digests` has 8 bytes for each.

    Answered by a `LeafReply` that wants the spans that differ.
    """

    id: int
    shard: int
    first: int
    width: int
    digests: bytes


class LeafRequest(NamedTuple):
    """Compare the entries of leaves `first` to `last` after the storage key `after`, up to `end` (None: all).

    `digests` are those of the sender, `[[storage key, 16 bytes]…]`; the digest of a large entry is followed by its
    context. A sender that only gives entries away wants none. Answered by `LeafReply`.
    """

    id: int
    shard: int
    first: int
    last: int
    after: bytes
    end: bytes | None
    digests: list[object]
    only_gives: bool = False


class LeafReply(NamedTuple):
    """Differences: `entries` that the requester lacks, and the `wanted` keys that it should send.

    `entries` are `[[storage key, entry]…]`; a partial delta has its basis as a third item. `is_whole` says that nothing
    was left out for lack of room. `wanted` may also have spans (`compat.repair`).
    """

    id: int
    shard: int
    entries: list[object]
    wanted: list[object]
    is_whole: bool


class GiveEntries(NamedTuple):
    """Store these entries of a shard, which the receiver wanted; they are as in `LeafReply`.

    Answered by `EntriesTaken`.
    """

    id: int
    shard: int
    entries: list[object]


class EntriesTaken(NamedTuple):
    """The entries are durable: on this replica, or in a data center at a majority of the home replicas.

    `is_whole` is False if one of them was not stored.
    """

    id: int
    shard: int
    is_whole: bool


class TombstonesRequest(NamedTuple):
    """Asks all `nodes` of the cluster about `[[storage key, digest, timestamp]…]`; answered by `TombstonesReply`.

    A digest of zeros asks whether the node is free of hints for the key. With any other, a release before cluster
    version 5 asks for consent to collect that tombstone. The receiver adopts the `fence`.
    """

    id: int
    fence: int
    nodes: list[object]
    tombstones: list[object]


class TombstonesReply(NamedTuple):
    """The storage keys to which this node agrees, for `settle_s` already or not yet. All others were refused.

    `fence` is that of the node, None if it has lost it.
    """

    id: int
    fence: int | None
    settled: list[object]
    agreed: list[object]


class DropTombstones(NamedTuple):
    """Of releases before cluster version 5: drop these tombstones. Answered by `TombstonesDropped`."""

    id: int
    tombstones: list[object]


class TombstonesDropped(NamedTuple):
    """The tombstones of these storage keys are not on this node's disk (any more)."""

    id: int
    dropped: list[object]


class RightsRequest(NamedTuple):
    """Give the incarnation `to` rights to decrement this `bcounter`: `amount`, if possible. Answered by `ReplicaEntry`.

    The answer contains the rights of all nodes, also if none were given.
    """

    id: int
    identity: bytes
    amount: int
    to: str


class MembersPush(NamedTuple):
    """Gossip: the rows that changed last at the sender, one per node. Answered by `MembersReply`."""

    rows: list[object]


class MembersReply(NamedTuple):
    """Gossip: the rows that the push lacked."""

    rows: list[object]


class LightClientsWanted(NamedTuple):
    """A client has a backlog at the sender, which asks for at most `limit` light ones (`requests.backlog_pace`)."""

    limit: int


class LightClients(NamedTuple):
    """The hashed names of some clients that use the sender, and have no backlog there."""

    names: list[object]


class ClockRequest(NamedTuple):
    """Ask a node of any data center for its clocks; `sent_ms` is the sender's monotonic clock."""

    sent_ms: int


class ClockReply(NamedTuple):
    """The request's `sent_ms`, and the wall clock and agreed time of a node (`node.kernel.agreed_time`), in Unix ms."""

    sent_ms: int
    wall_ms: int
    agreed_ms: int
    is_confirmed: bool


class PositionNotice(NamedTuple):
    """The sender's durable commit position, for the receiver to store. An empty one requests `PositionRemembered`."""

    position: bytes


class PositionRemembered(NamedTuple):
    """The last position that the receiver announced to the sender; empty if there is none.

    From cluster version 6, it `is_firsthand` if the sender's present process has received it. Another data center adds
    the last positions of `earlier` incarnations, joined.
    """

    position: bytes
    is_firsthand: bool | None = None
    earlier: bytes | None = None


class TopologyNews(NamedTuple):
    """The topology document (JSON) of the sender, to a node that used an older epoch. Not answered."""

    document: bytes


class Refusal(NamedTuple):
    """The replica did nothing; `code` and `fields` as in `ErrorReply`.

    The field of `wrong_epoch` is the replica's epoch.
    """

    id: int
    code: str
    fields: list[object]
