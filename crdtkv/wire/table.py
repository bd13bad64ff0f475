"""The table of all messages: number, sender and receiver, role, size and keys. A new message needs one row here.

The codec, the packing of frames, the dispatch and the disk gate of a node, and `docs/wire.md` all derive from it.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from crdtkv.wire import message_keys as keys
from crdtkv.wire import sizes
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
from crdtkv.wire.flat_rows import write_identities
from crdtkv.wire.messages import Beat, GoAway, Hello, Message, Ping, Pong, ReadsVersion, SpreadReads, Traced, Withdraw
from crdtkv.wire.node_messages import (
    APPLY_WIDTH,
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

# Routes: from a client to a node, and back; between nodes of one data center, and of different ones.
FROM_CLIENT: Final = 1 << 0
TO_CLIENT: Final = 1 << 1
LOCAL: Final = 1 << 2
REMOTE: Final = 1 << 3
NODES: Final = LOCAL | REMOTE
FORWARDED: Final = FROM_CLIENT | NODES
RETURNED: Final = TO_CLIENT | NODES

# Roles. An answer has the id of its request; a notice has no place in a call.
REQUEST: Final = 1 << 4
ANSWER: Final = 1 << 5
NOTICE: Final = 1 << 6
#: It waits in the admission queue, whoever sends it.
QUEUED: Final = 1 << 7
#: The sender counts the answer in a quorum, or relies on it. A quarantined node refuses it.
RELIED_ON: Final = 1 << 8
#: A learner refuses it, too. Only a node without the document that made it a learner sends it.
READS_RECORDS: Final = 1 << 9 | RELIED_ON
#: So does a node that other data centers still fill: it would report keys as absent.
READS_ENTRIES: Final = 1 << 10 | READS_RECORDS
#: It is handled whatever ring the two nodes use.
ANY_EPOCH: Final = 1 << 11
#: It may change the entries of its keys.
WRITES: Final = 1 << 12
#: A full link may refuse it: a request that was not begun, or the answer to a read.
CAN_WAIT: Final = 1 << 13


class Row(NamedTuple):
    """One message. Without `size` it is small; `keys` lists the identities of the stored entries that it uses.

    The last `newer` fields came after release 0.3.0, which rejects them, so they are left out when unused.
    """

    number: int
    kind: type
    route: int
    traits: int
    size: Callable[[Any], int] | None = None
    keys: Callable[[Any], Iterable[object]] | None = None
    newer: int = 0


#: By protocol. Numbers are never reused; earlier releases had 4, 24, 36, 37, 50 and 51.
TABLE: Final[dict[str, list[Row]]] = {
    "Links": [
        Row(1, Hello, FROM_CLIENT | TO_CLIENT | LOCAL, NOTICE),
        Row(75, ReadsVersion, FROM_CLIENT | TO_CLIENT | LOCAL, NOTICE),
        Row(17, Beat, FROM_CLIENT | TO_CLIENT | LOCAL, NOTICE, newer=2),
        Row(18, GoAway, TO_CLIENT, NOTICE),
        Row(68, SpreadReads, TO_CLIENT, NOTICE),
        Row(73, Traced, FROM_CLIENT, NOTICE),
        Row(147, Withdraw, FROM_CLIENT, NOTICE),
        Row(170, Ping, FROM_CLIENT, REQUEST),
        Row(171, Pong, TO_CLIENT, ANSWER),
        Row(56, BusSender, REMOTE, NOTICE),
        Row(118, Generations, REMOTE, NOTICE),
    ],
    "Client requests": [
        Row(2, GetRequest, FORWARDED, REQUEST | QUEUED | CAN_WAIT, sizes.of_get, keys.of_get, newer=1),
        Row(90, QueryRequest, FORWARDED, REQUEST | QUEUED | CAN_WAIT, sizes.of_fields, keys.of_one, newer=1),
        Row(
            3, MutateRequest, FORWARDED, REQUEST | QUEUED | WRITES | CAN_WAIT, sizes.of_operation, keys.of_one, newer=1
        ),
        Row(69, ScanRequest, FORWARDED, REQUEST | QUEUED, newer=1),
        Row(78, RangeRequest, FORWARDED, REQUEST | QUEUED, newer=3),
        Row(61, WaitRequest, FROM_CLIENT | REMOTE, REQUEST | QUEUED, keys=keys.of_one),
        Row(15, WatchRequest, FROM_CLIENT, REQUEST, newer=2),
        Row(5, TopologyRequest, FROM_CLIENT, REQUEST),
        Row(7, EntriesReply, RETURNED, ANSWER | CAN_WAIT, sizes.of_entries),
        Row(91, QueryReply, RETURNED, ANSWER | CAN_WAIT, sizes.of_fields),
        Row(8, MutateReply, RETURNED, ANSWER),
        Row(9, ScanReply, RETURNED, ANSWER | CAN_WAIT, sizes.of_rows),
        Row(12, ErrorReply, RETURNED, ANSWER),
        Row(16, WatchReply, TO_CLIENT, ANSWER | CAN_WAIT, sizes.of_rows),
        Row(10, TopologyReply, TO_CLIENT, ANSWER | CAN_WAIT, sizes.of_fields),
    ],
    "Administration": [
        Row(6, StatusRequest, FORWARDED, REQUEST | ANY_EPOCH),
        Row(14, InspectRequest, FORWARDED, REQUEST | ANY_EPOCH, keys=keys.of_one),
        Row(71, SurveyRequest, FROM_CLIENT, REQUEST),
        Row(13, RepairRequest, FROM_CLIENT, REQUEST),
        Row(67, RingRequest, FROM_CLIENT, REQUEST),
        Row(64, DatacenterRequest, FROM_CLIENT, REQUEST),
        Row(74, UpgradeRequest, FROM_CLIENT, REQUEST),
        Row(116, BucketRequest, FROM_CLIENT, REQUEST),
        Row(72, BackupRequest, FROM_CLIENT, REQUEST),
        Row(11, StatusReply, RETURNED, ANSWER | CAN_WAIT, sizes.of_document),
    ],
    "Replica reads": [
        Row(47, DigestRead, LOCAL, REQUEST | READS_ENTRIES | CAN_WAIT, sizes.of_flat_rows, keys.in_rows(2)),
        Row(20, ReadReplica, LOCAL, REQUEST | READS_ENTRIES, keys=keys.of_one),
        Row(70, ReadPartition, LOCAL, REQUEST | READS_ENTRIES),
        Row(79, ReadRange, LOCAL, REQUEST | READS_ENTRIES, newer=1),
        Row(48, DigestReply, LOCAL, ANSWER, sizes.of_fields),
        Row(21, ReplicaEntry, LOCAL, ANSWER | CAN_WAIT, sizes.of_entry),
        Row(25, PartitionRows, LOCAL, ANSWER | CAN_WAIT, sizes.of_rows),
    ],
    "Replica writes": [
        Row(22, WriteReplica, LOCAL, REQUEST | RELIED_ON | WRITES | CAN_WAIT, sizes.of_write, keys.of_one, newer=2),
        Row(38, WriteReplicas, LOCAL, REQUEST | RELIED_ON | WRITES | CAN_WAIT, sizes.of_writes, write_identities),
        Row(
            49,
            ApplyEntries,
            LOCAL,
            REQUEST | RELIED_ON | WRITES | CAN_WAIT,
            sizes.of_flat_rows,
            keys.in_rows(APPLY_WIDTH),
        ),
        Row(28, KeepHint, LOCAL, REQUEST | RELIED_ON | WRITES | CAN_WAIT, sizes.of_hint, keys.of_one),
        Row(29, HandOff, LOCAL, REQUEST | RELIED_ON | WRITES | CAN_WAIT, sizes.of_handoff, keys.of_one),
        Row(23, ReplicaWritten, LOCAL, ANSWER, sizes.of_ids),
        Row(27, ReplicaSuperseded, LOCAL, ANSWER, sizes.of_entry),
        Row(26, Refusal, LOCAL, ANSWER),
    ],
    "Retries": [
        Row(34, FindOperation, LOCAL, REQUEST | READS_RECORDS, keys=keys.of_one),
        Row(97, SettleOffers, LOCAL, REQUEST | READS_RECORDS, sizes.of_fields, keys.of_one),
        Row(35, OperationFound, LOCAL, ANSWER | CAN_WAIT, sizes.of_found),
        Row(98, OffersSettled, LOCAL, ANSWER | CAN_WAIT, sizes.of_fields),
    ],
    "Conditional writes": [
        Row(
            100,
            ConditionalRequest,
            FORWARDED,
            REQUEST | QUEUED | WRITES | CAN_WAIT,
            sizes.of_condition,
            keys.of_one,
            newer=1,
        ),
        Row(101, ConditionalReply, RETURNED, ANSWER, sizes.of_entry),
        Row(102, Prepare, LOCAL, REQUEST | READS_ENTRIES, sizes.of_fields, keys.in_rows(3)),
        Row(104, Accept, LOCAL, REQUEST | RELIED_ON | WRITES, sizes.of_fields, keys.of_proposals),
        Row(105, Commit, LOCAL, REQUEST | RELIED_ON | WRITES, sizes.of_fields, keys.in_rows(4)),
        Row(106, Inherit, LOCAL, REQUEST | RELIED_ON | WRITES, sizes.of_fields, keys.of_proposals),
        Row(103, Promise, LOCAL, ANSWER | CAN_WAIT, sizes.of_fields),
        Row(107, Acknowledged, LOCAL, ANSWER),
        Row(108, Preempted, LOCAL, ANSWER),
    ],
    "Anti-entropy": [
        Row(40, RootsRequest, NODES, REQUEST | RELIED_ON, sizes.of_fields),
        Row(80, SegmentsRequest, NODES, REQUEST | RELIED_ON, sizes.of_fields),
        Row(42, LeafRequest, NODES, REQUEST | RELIED_ON, sizes.of_digests, keys.of_digests),
        Row(54, GiveEntries, NODES, REQUEST | RELIED_ON | WRITES | CAN_WAIT, sizes.of_given, keys.of_entries),
        Row(41, RootsReply, NODES, ANSWER, sizes.of_fields),
        Row(43, LeafReply, NODES, ANSWER | WRITES | CAN_WAIT, sizes.of_leaf, keys.of_entries),
        Row(55, EntriesTaken, NODES, ANSWER),
    ],
    "Bulk movement": [
        Row(85, ReadShard, NODES, REQUEST | RELIED_ON),
        Row(125, FillPage, LOCAL, REQUEST | RELIED_ON | WRITES | CAN_WAIT, sizes.of_given, keys.of_entries),
        Row(86, CheckHeld, LOCAL, REQUEST | RELIED_ON, sizes.of_fields),
        Row(87, RestoreEntries, FROM_CLIENT, REQUEST | WRITES, sizes.of_fields, keys.in_rows(2)),
        Row(88, EntriesRestored, TO_CLIENT, ANSWER, sizes.of_fields),
    ],
    "Tombstone collection": [
        Row(150, RollCall, NODES, REQUEST | RELIED_ON, sizes.of_fields),
        Row(151, RollCallReply, NODES, ANSWER, sizes.of_fields),
        Row(152, TombstoneBatch, NODES, REQUEST | RELIED_ON | WRITES, sizes.of_fields, keys.in_rows(2)),
        Row(153, TombstoneVotes, NODES, ANSWER, sizes.of_fields),
        Row(154, HorizonsRequest, NODES, NOTICE | ANY_EPOCH),
        Row(155, HorizonsReply, NODES, NOTICE | ANY_EPOCH, sizes.of_fields, newer=2),
        Row(165, ForgottenRequest, FORWARDED, REQUEST, sizes.of_fields, keys.of_one),
        Row(166, ForgottenReply, RETURNED, ANSWER, sizes.of_fields),
        Row(62, TombstonesRequest, NODES, REQUEST | RELIED_ON, sizes.of_fields, keys.of_tombstones),
        Row(52, DropTombstones, NODES, REQUEST | RELIED_ON | WRITES, keys=keys.of_tombstones),
        Row(63, TombstonesReply, NODES, ANSWER, sizes.of_fields),
        Row(53, TombstonesDropped, NODES, ANSWER, sizes.of_fields),
    ],
    "Membership and time": [
        Row(44, MembersPush, LOCAL, NOTICE, sizes.of_fields),
        Row(45, MembersReply, LOCAL, NOTICE, sizes.of_fields),
        Row(46, TopologyNews, LOCAL, NOTICE),
        Row(76, PositionNotice, NODES, NOTICE | ANY_EPOCH),
        Row(77, PositionRemembered, NODES, NOTICE | ANY_EPOCH, newer=2),
        Row(172, LightClientsWanted, LOCAL, NOTICE | ANY_EPOCH),
        Row(173, LightClients, LOCAL, NOTICE | ANY_EPOCH, sizes.of_fields),
        Row(145, ClockRequest, NODES, NOTICE | ANY_EPOCH),
        Row(146, ClockReply, NODES, NOTICE | ANY_EPOCH),
        Row(180, Staleness, TO_CLIENT | NODES, NOTICE | ANY_EPOCH, sizes.of_fields),
        Row(117, CatalogNews, REMOTE, NOTICE),
    ],
    "Bounded counters": [
        Row(32, RightsRequest, LOCAL, REQUEST | RELIED_ON | WRITES, keys=keys.of_one),
        Row(33, RightsWanted, REMOTE, NOTICE | WRITES, keys=keys.of_one),
    ],
    "Between data centers": [
        Row(30, GeoBatch, REMOTE, NOTICE | WRITES, keys=keys.of_batch),
        Row(31, Confirm, REMOTE, NOTICE, newer=1),
        Row(57, GeoWrite, FROM_CLIENT | REMOTE, REQUEST | WRITES, keys=keys.of_one),
        Row(59, GeoRead, REMOTE, REQUEST, keys=keys.of_one),
        Row(65, Probe, REMOTE, REQUEST),
        Row(58, GeoWritten, REMOTE, ANSWER),
        Row(60, GeoEntry, REMOTE, ANSWER),
        Row(66, Probed, REMOTE, ANSWER),
    ],
}
ROWS: Final = {row.kind: row for rows in TABLE.values() for row in rows}
NUMBERS: Final = {kind: row.number for kind, row in ROWS.items()}
_SIZES: Final = {kind: row.size for kind, row in ROWS.items()}


def kinds_with(flags: int) -> frozenset[type]:
    """Return the messages that have all of these routes and traits."""
    return frozenset([kind for kind, row in ROWS.items() if (row.route | row.traits) & flags == flags])


def weight_of(message: Message) -> int:
    """Return the approximate size of a message in bytes."""
    size = _SIZES.get(type(message))
    if size is None:
        return sizes.SMALL
    try:
        return size(message)
    except (TypeError, ValueError):  # a malformed message that is forwarded without decoding
        return sizes.of_fields(message)
