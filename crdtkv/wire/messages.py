"""All messages: those of any link, the union of all, and their numbers on the wire.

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

#: The newest version of frames: on links whose other side reads it.
WIRE_VERSION = 2
#: The version that every node and client reads: on the bus, and in the first frame of each side of a link.
BUS_VERSION = 1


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
    """Heartbeat of a link, with the sender's monotonic clock, as in `Hello`."""

    clock_ms: int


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


Message = (
    Hello | ReadsVersion | Beat | GoAway | SpreadReads | Traced | Withdraw | GetRequest | MutateRequest | ScanRequest
    | TopologyRequest | StatusRequest | SurveyRequest | QueryRequest | QueryReply
    | RepairRequest | DatacenterRequest | RingRequest | UpgradeRequest | InspectRequest | WaitRequest | BackupRequest
    | EntriesReply | MutateReply | ScanReply | TopologyReply | StatusReply | ErrorReply | WatchRequest | WatchReply
    | BucketRequest | CatalogNews | Generations
    | ReadReplica | ReplicaEntry | DigestRead | DigestReply
    | WriteReplica | WriteReplicas | ApplyEntries | ReplicaWritten | ReplicaSuperseded
    | FindOperation | OperationFound | SettleOffers | OffersSettled
    | ConditionalRequest | ConditionalReply | Prepare | Promise | Accept | Commit | Inherit | Acknowledged | Preempted
    | KeepHint | HandOff | ReadPartition | PartitionRows | RootsRequest | RootsReply | LeafRequest | LeafReply
    | TombstonesRequest | TombstonesReply | DropTombstones | TombstonesDropped
    | RightsRequest | MembersPush | MembersReply | TopologyNews | Refusal | GeoBatch | Confirm | RightsWanted
    | ReadShard | FillPage | CheckHeld | RestoreEntries | EntriesRestored
    | SegmentsRequest | GiveEntries | EntriesTaken | BusSender | GeoWrite | GeoWritten | GeoRead | GeoEntry
    | Probe | Probed | PositionNotice | PositionRemembered | RangeRequest | ReadRange | ClockRequest | ClockReply
)  # fmt: skip

#: The number of each message on the wire. Numbers are never reused (earlier versions: 4, 24, 36, 37, 50, 51).
NUMBERS: dict[type, int] = {
    Hello: 1,
    ReadsVersion: 75,
    GetRequest: 2,
    QueryRequest: 90,
    QueryReply: 91,
    MutateRequest: 3,
    ScanRequest: 69,
    TopologyRequest: 5,
    StatusRequest: 6,
    SurveyRequest: 71,
    EntriesReply: 7,
    MutateReply: 8,
    ScanReply: 9,
    TopologyReply: 10,
    StatusReply: 11,
    ErrorReply: 12,
    RepairRequest: 13,
    InspectRequest: 14,
    WaitRequest: 61,
    BackupRequest: 72,
    DatacenterRequest: 64,
    RingRequest: 67,
    UpgradeRequest: 74,
    BucketRequest: 116,
    CatalogNews: 117,
    Generations: 118,
    WatchRequest: 15,
    WatchReply: 16,
    Beat: 17,
    GoAway: 18,
    SpreadReads: 68,
    Traced: 73,
    Withdraw: 147,
    ReadReplica: 20,
    ReplicaEntry: 21,
    WriteReplica: 22,
    ReplicaWritten: 23,
    ReplicaSuperseded: 27,
    KeepHint: 28,
    HandOff: 29,
    ReadPartition: 70,
    PartitionRows: 25,
    Refusal: 26,
    WriteReplicas: 38,
    ApplyEntries: 49,
    DigestRead: 47,
    DigestReply: 48,
    FindOperation: 34,
    OperationFound: 35,
    SettleOffers: 97,
    OffersSettled: 98,
    ConditionalRequest: 100,
    ConditionalReply: 101,
    Prepare: 102,
    Promise: 103,
    Accept: 104,
    Commit: 105,
    Inherit: 106,
    Acknowledged: 107,
    Preempted: 108,
    RootsRequest: 40,
    RootsReply: 41,
    LeafRequest: 42,
    LeafReply: 43,
    SegmentsRequest: 80,
    GiveEntries: 54,
    EntriesTaken: 55,
    ReadShard: 85,
    CheckHeld: 86,
    RestoreEntries: 87,
    EntriesRestored: 88,
    FillPage: 125,
    MembersPush: 44,
    MembersReply: 45,
    TopologyNews: 46,
    TombstonesRequest: 62,
    TombstonesReply: 63,
    DropTombstones: 52,
    TombstonesDropped: 53,
    GeoBatch: 30,
    Confirm: 31,
    RightsRequest: 32,
    RightsWanted: 33,
    BusSender: 56,
    GeoWrite: 57,
    GeoWritten: 58,
    GeoRead: 59,
    GeoEntry: 60,
    Probe: 65,
    Probed: 66,
    PositionNotice: 76,
    PositionRemembered: 77,
    ClockRequest: 145,
    ClockReply: 146,
    RangeRequest: 78,
    ReadRange: 79,
}
