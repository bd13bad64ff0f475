"""All messages: those of any link, and the union of all. `table` has a row for each.

Requests carry an `id` chosen by the requester; the answer has the same. `timeout_ms` is the remaining time of the
caller's deadline. `identity` is a key's `bucket NUL type NUL key`. `level` is the text of a consistency level. Entries
travel as their stored bytes.
"""

from typing import NamedTuple

from crdtkv.wire.bucket_messages import BucketRequest, CatalogNews, Generations
from crdtkv.wire.bulk_messages import CheckHeld, EntriesRestored, FillPage, ReadShard, RestoreEntries
from crdtkv.wire.client_messages import (
    BackupRequest,
    DatacenterRequest,
    EntriesReply,
    ErrorReply,
    GetRequest,
    InspectRequest,
    MutateReply,
    MutateRequest,
    QueryReply,
    QueryRequest,
    RangeRequest,
    RepairRequest,
    RingRequest,
    ScanReply,
    ScanRequest,
    StatusReply,
    StatusRequest,
    SurveyRequest,
    TopologyReply,
    TopologyRequest,
    UpgradeRequest,
    WaitRequest,
    WatchReply,
    WatchRequest,
)
from crdtkv.wire.collection_messages import (
    ForgottenReply,
    ForgottenRequest,
    HorizonsReply,
    HorizonsRequest,
    RollCall,
    RollCallReply,
    TombstoneBatch,
    TombstoneVotes,
)
from crdtkv.wire.conditional_messages import (
    Accept,
    Acknowledged,
    Commit,
    ConditionalReply,
    ConditionalRequest,
    Inherit,
    Preempted,
    Prepare,
    Promise,
)
from crdtkv.wire.datacenter_messages import (
    BusSender,
    Confirm,
    GeoBatch,
    GeoEntry,
    GeoRead,
    GeoWrite,
    GeoWritten,
    Probe,
    Probed,
    RightsWanted,
)
from crdtkv.wire.node_messages import (
    ApplyEntries,
    ClockReply,
    ClockRequest,
    DigestRead,
    DigestReply,
    DropTombstones,
    EntriesTaken,
    FindOperation,
    GiveEntries,
    HandOff,
    KeepHint,
    LeafReply,
    LeafRequest,
    LightClients,
    LightClientsWanted,
    MembersPush,
    MembersReply,
    OffersSettled,
    OperationFound,
    PartitionRows,
    PositionNotice,
    PositionRemembered,
    ReadPartition,
    ReadRange,
    ReadReplica,
    Refusal,
    ReplicaEntry,
    ReplicaSuperseded,
    ReplicaWritten,
    RightsRequest,
    RootsReply,
    RootsRequest,
    SegmentsRequest,
    SettleOffers,
    TombstonesDropped,
    TombstonesReply,
    TombstonesRequest,
    TopologyNews,
    WriteReplica,
    WriteReplicas,
)
from crdtkv.wire.staleness import Staleness

#: The version that this release reads. One that reads version 3 ignores unknown fields at the end of a message.
WIRE_VERSION = 3
#: The version of the frames on links whose other side reads it.
LINK_VERSION = 2
#: The version that every node and client reads: on the bus, and in the first frame of each side of a link.
BUS_VERSION = 1


#: How the `Hello.name` of an operator's command begins.
TOOL_PREFIX = "tool-"


class Hello(NamedTuple):
    """First message on a link: the identity of the sender. `role` is `node` or `client`.

    `clock_ms` is the sender's monotonic clock, so that the other side can name a time by which a request must begin.
    """

    cluster: str
    datacenter: str
    role: str
    name: str
    clock_ms: int = 0


class ReadsVersion(NamedTuple):
    """Follows `Hello`: the highest wire version that the sender reads. A peer that does not say it reads version 1."""

    version: int


class Beat(NamedTuple):
    """Heartbeat of a link, with the sender's monotonic clock, as in `Hello`.

    To a client that reads wire version 3, a node adds its agreed Unix time. It `is_sure` unless it awaits a witness.
    """

    clock_ms: int
    time_ms: int | None = None
    is_sure: bool | None = None


class GoAway(NamedTuple):
    """A node is about to stop, and waits up to `within_ms` for its clients to leave.

    They should send no new requests, and close the link when they have all answers.
    """

    within_ms: int


class SpreadReads(NamedTuple):
    """Many read this key: for `for_ms` the client should send its reads of it to all home replicas in turn."""

    identity: bytes
    for_ms: int


class Traced(NamedTuple):
    """The request `id` of this client belongs to a trace; `parent` is the `traceparent` of W3C Trace Context."""

    id: int
    parent: str


class Withdraw(NamedTuple):
    """Nobody waits for the request `id` of this client any more: if it is still queued, it is refused."""

    id: int


class Ping(NamedTuple):
    """Ask a node for a `Pong`, which it sends when its writes so far are durable (`client.core.slow_nodes`)."""

    id: int


class Pong(NamedTuple):
    """The answer to `Ping`."""

    id: int


Message = (
    Hello | ReadsVersion | Beat | GoAway | SpreadReads | Traced | Withdraw | GetRequest | MutateRequest | ScanRequest
    | TopologyRequest | StatusRequest | SurveyRequest | QueryRequest | QueryReply
    | RepairRequest | DatacenterRequest | RingRequest | UpgradeRequest | InspectRequest | WaitRequest | BackupRequest
    | EntriesReply | MutateReply | ScanReply | TopologyReply | StatusReply | ErrorReply | WatchRequest | WatchReply
    | BucketRequest | CatalogNews | Generations | Ping | Pong | LightClientsWanted | LightClients | Staleness
    | ReadReplica | ReplicaEntry | DigestRead | DigestReply
    | WriteReplica | WriteReplicas | ApplyEntries | ReplicaWritten | ReplicaSuperseded
    | FindOperation | OperationFound | SettleOffers | OffersSettled
    | ConditionalRequest | ConditionalReply | Prepare | Promise | Accept | Commit | Inherit | Acknowledged | Preempted
    | KeepHint | HandOff | ReadPartition | PartitionRows | RootsRequest | RootsReply | LeafRequest | LeafReply
    | RollCall | RollCallReply | TombstoneBatch | TombstoneVotes | HorizonsRequest | HorizonsReply
    | TombstonesRequest | TombstonesReply | DropTombstones | TombstonesDropped | ForgottenRequest | ForgottenReply
    | RightsRequest | MembersPush | MembersReply | TopologyNews | Refusal | GeoBatch | Confirm | RightsWanted
    | ReadShard | FillPage | CheckHeld | RestoreEntries | EntriesRestored
    | SegmentsRequest | GiveEntries | EntriesTaken | BusSender | GeoWrite | GeoWritten | GeoRead | GeoEntry
    | Probe | Probed | PositionNotice | PositionRemembered | RangeRequest | ReadRange | ClockRequest | ClockReply
)  # fmt: skip
