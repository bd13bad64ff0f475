"""The layout of a node's store: one letter of prefix per kind of row.

cp <partition 4>         the ballot promised for conditional writes, and its owner; the last number stands for all
ca <identity>            an accepted proposal of a conditional write that the entry has not reached yet
d <token 8> <identity>   an entry, by storage key: partitions are contiguous ranges
e <length 2> <storage key> <number 4>   a patch of a large entry (`patching`)
k <identity>             the key index, for ranges; the value is empty, or the hybrid time from which nothing is left
j <partition 2> <identity>   the key index by partition, for scans; the value is empty
s <shard 8> [<page 2>]   a snapshot of a Merkle tree's leaves, or of a page of its segments (`StoredTrees`)
r <number 8>             the journal of Merkle trees: the differences of one commit
q <shard 8> <storage key>   the outdated digest that a tree contains for a large entry
o <outbox_seq 8>         an outbox row: the storage key whose entry other data centers have not confirmed
h <length 2> <storage key> <target>   a hint: the entry, or a reference to it, that a home replica has missed
t <storage key>          a tombstone note: when this node wrote it, the digest of the entry, when the entry expires;
                         from cluster version 5 also until when it showed an earlier version, and the era
g <bucket> 0 <partition 2> <time 8> <type and key>   the queue of tombstones; the value is empty
m <name>                 metadata of the node (identity, starts, those noted in the topology bucket, write actor,
                         a power loss, outbox numbering, fence, last topology, incarnations of other nodes, other data
                         centers, those to compare with, targets that need repair, the shards of which it may have
                         entries, commit positions, progress of the key index, basis of the trees, tombstone count,
                         open offers, fenced attempts, bytes dropped since the last full compaction, running time,
                         the wall time of the last run, eras, horizons and barriers of tombstone collection, progress
                         of its queue, the age of deleted values in the files, the progress of their erasure and of the
                         search for leftovers, the times up to which its shards were compared, the feed of archives)
p <minute 4> <number 8>  the operation records of one step, each its dot and timestamp, or the nodes it was forwarded
                         to; only minutes in which the node ran count (earlier versions: one row per operation id)
z <kind 1> <time 7> <storage key>   when upkeep looks at a key (`due_rows`): for `expiry_queue` and `expiry_windows`,
                         and from cluster version 5 for `traced_keys`, `expiring_members` and `leftovers`
u <bucket>               the drop or move up to which this disk was emptied of a bucket (`bucket_layout`)
w <storage key>          when this node coordinated a write of the key while its disk was suspect (`discarding`)
x <number 8>             a dead letter: a message that could not be decoded
"""

from typing import Final

from crdtkv.ring.token import TOKEN_BITS, TOKEN_BYTES, partition_start

_DATA: Final = b"d"
_PATCH: Final = b"e"
KEY_INDEX: Final = b"k"
_PARTITION_INDEX: Final = b"j"
_OUTBOX: Final = b"o"
_HINT: Final = b"h"
_TOMBSTONE: Final = b"t"
_META: Final = b"m"
_NAMES: Final = b"n"
_OPERATION: Final = b"p"
_DEAD_LETTER: Final = b"x"

IDENTITY: Final = _META + b"identity"
STARTS: Final = _META + b"starts"
STARTS_NOTED: Final = _META + b"starts-noted"
ACTOR: Final = _META + b"actor"
ALIVE_AT: Final = _META + b"alive-at"
POWER_LOSS: Final = _META + b"power-loss"
POSITION: Final = _META + b"position"
REBOOT: Final = _META + b"reboot"
WHOLE_COPIES: Final = _META + b"whole-copies"
COLLECTED_UNTIL: Final = _META + b"collected-until"
TOPOLOGY: Final = _META + b"topology"
OPERATIONS_MINUTE: Final = _META + b"operations-minute"
OPERATIONS_LOST: Final = _META + b"operations-lost"
OUTBOX_NUMBERS: Final = _META + b"outbox-numbers"
ARCHIVE_FEED: Final = _META + b"archive-feed"
UNARCHIVED_FROM: Final = _META + b"unarchived-from"
FENCE: Final = _META + b"fence"
GEO_PEERS: Final = _META + b"geo-peers"
UNCHECKED_PEERS: Final = _META + b"unchecked-peers"
UNFILLED_BUCKETS: Final = _META + b"unfilled-buckets"
REMOVED_BY: Final = _META + b"removed-by"
PLACEMENTS: Final = _META + b"placements"
DECIDERS: Final = _META + b"deciders"
DECLARED_BUCKETS: Final = _META + b"declared-buckets"
INDEXED_UNTIL: Final = _META + b"indexed-until"
SUMMARY_BASIS: Final = _META + b"summary-basis"
TOMBSTONE_COUNT: Final = _META + b"tombstone-count"
SCRUBBED: Final = _META + b"scrubbed"
DROPPED_BYTES: Final = _META + b"dropped-bytes"
REMNANTS_SINCE: Final = _META + b"remnants-since"
ERASURE: Final = _META + b"erasure"
RUNNING_TIME: Final = _META + b"running-time"
RAN_UNTIL: Final = _META + b"ran-until"
SEARCHED_UNTIL: Final = _META + b"searched-until"
COMPARED_UNTIL: Final = _META + b"compared-until"
ERAS: Final = _META + b"eras"
HORIZONS: Final = _META + b"horizons"
REQUEUEING: Final = _META + b"requeueing"
HELD_SHARDS: Final = _META + b"held-shards"
COPIED_UNTIL: Final = _META + b"copied-until"
FILLED_UNTIL: Final = _META + b"filled-until"

#: The values of `POWER_LOSS`: until the node has taken another actor; for a minute from then on; until it has compared
#: its entries with all other nodes.
IS_NEW, IS_RECENT, IS_PAST = b"new", b"recent", b"past"

OUTBOX_RANGE: Final = (_OUTBOX, b"p")
DATA_RANGE: Final = (_DATA, b"e")
PATCH_RANGE: Final = (_PATCH, b"f")
DEAD_LETTER_RANGE: Final = (_DEAD_LETTER, b"y")
EXPIRY_RANGE: Final = (b"z", b"{")
#: The kinds of `due_row`. Each of the last three also takes the next number (`KeyedRows`).
REMINDERS: Final = 0x00
WINDOWS: Final = 0x80
CHANGED: Final = 0x90
WAITS: Final = 0xA0
MEMBERS: Final = 0xB0
LEFTOVERS: Final = 0xC0
EMPTIED_RANGE: Final = (b"u", b"v")
WRITTEN_RANGE: Final = (b"w", b"x")
HINT_RANGE: Final = (_HINT, b"i")
NAMES_RANGE: Final = (_NAMES, b"o")
PENDING_RANGE: Final = (b"q", b"r")
JOURNAL_RANGE: Final = (b"r", b"s")
TREE_RANGE: Final = (b"s", b"t")
TOMBSTONE_RANGE: Final = (_TOMBSTONE, b"u")
QUEUE_RANGE: Final = (b"g", b"h")
BARRIERS_RANGE: Final = (_META + b"barriers ", _META + b"barriers!")

_NEEDS_REPAIR: Final = _META + b"needs-repair "
NEEDS_REPAIR_RANGE: Final = (_NEEDS_REPAIR, _META + b"needs-repair!")

_COMPARE: Final = _META + b"compare "
COMPARE_RANGE: Final = (_COMPARE, _META + b"compare!")

_OFFERS: Final = _META + b"offers "
OFFERS_RANGE: Final = (_OFFERS, _META + b"offers!")

_ATTEMPT_FENCE: Final = _META + b"attempt-fence "
ATTEMPT_FENCE_RANGE: Final = (_ATTEMPT_FENCE, _META + b"attempt-fence!")

PROMISE_RANGE: Final = (b"cp", b"cq")
PROPOSAL_RANGE: Final = (b"ca", b"cb")
_WITH_VALUES: Final = (_DATA, _HINT, PROPOSAL_RANGE[0])


def promise_row(partition: int) -> bytes:
    """Return the row of the promise for a partition."""
    return PROMISE_RANGE[0] + partition.to_bytes(4, "big")


def promised_in(row: bytes) -> int:
    """Return the partition of a `promise_row`."""
    return int.from_bytes(row[2:], "big")


def proposal_row(identity: bytes) -> bytes:
    """Return the row of a key's open proposal."""
    return PROPOSAL_RANGE[0] + identity


def proposed_in(row: bytes) -> bytes:
    """Return the identity of a `proposal_row`."""
    return row[2:]


def offers_row(number: int) -> bytes:
    """Return the note of the tentative writes of one step."""
    return _OFFERS + number.to_bytes(8, "big")


def offers_in(row: bytes) -> int:
    """Return the number of an `offers_row`."""
    return int.from_bytes(row[len(_OFFERS) :], "big")


def attempt_fence_row(operation_id: bytes) -> bytes:
    """Return the row of the first attempt at an operation that is still allowed."""
    return _ATTEMPT_FENCE + operation_id


def fenced_in(row: bytes) -> bytes:
    """Return the operation id of an `attempt_fence_row`."""
    return row[len(_ATTEMPT_FENCE) :]


def compare_row(datacenter: str) -> bytes:
    """Return the mark that this node must compare what it stores with another data center."""
    return _COMPARE + datacenter.encode()


def compared_in(row: bytes) -> str:
    """Return the data center of a `compare_row`."""
    return row[len(_COMPARE) :].decode()


def incarnation_row(node: str) -> bytes:
    """Return the row of the last incarnation of another node that this node has seen."""
    return _META + b"incarnation-of " + node.encode()


def run_row(run: bytes) -> bytes:
    """Return the row of the last commit position of an earlier run of this node."""
    return _META + b"run " + run


def position_row(node: str) -> bytes:
    """Return the row of the last commit position that another node announced."""
    return _META + b"position-of " + node.encode()


def data_row(storage_key: bytes) -> bytes:
    """Return the row of a storage key's entry."""
    return _DATA + storage_key


def partition_index(partition: int) -> bytes:
    """Return what precedes the identity in the index rows of a partition."""
    return _PARTITION_INDEX + partition.to_bytes(2, "big")


def tree_row(shard: int) -> bytes:
    """Return the row of the snapshot of a shard's Merkle tree."""
    return TREE_RANGE[0] + shard.to_bytes(8, "big")


def journal_row(number: int) -> bytes:
    """Return a row of the journal of Merkle trees."""
    return JOURNAL_RANGE[0] + number.to_bytes(8, "big")


def pending_row(shard: int, storage_key: bytes) -> bytes:
    """Return the row of a large entry whose digest in its tree is outdated."""
    return PENDING_RANGE[0] + shard.to_bytes(8, "big") + storage_key


def is_data(row: bytes) -> bool:
    """Return whether a row is that of an entry."""
    return row[:1] == _DATA


def may_hold_values(row: bytes) -> bool:
    """Return whether a row is an entry, a hint or a proposal."""
    return row.startswith(_WITH_VALUES)


def patches_of(storage_key: bytes) -> tuple[bytes, bytes]:
    """Return the first row of a storage key's patches and the first row after them."""
    start = _PATCH + len(storage_key).to_bytes(2, "big") + storage_key
    return start, start + b"\xff\xff\xff\xff"


def patch_row(storage_key: bytes, number: int) -> bytes:
    """Return the row of a storage key's patch with this number, from 1."""
    return patches_of(storage_key)[0] + number.to_bytes(4, "big")


def patched_in(row: bytes) -> bytes:
    """Return the storage key in the row of a patch."""
    return row[3 : 3 + int.from_bytes(row[1:3], "big")]


def tombstone_row(storage_key: bytes) -> bytes:
    """Return the row that notes a storage key's tombstone."""
    return _TOMBSTONE + storage_key


def lanes_of(bucket: bytes) -> tuple[bytes, bytes]:
    """Return the first row of a bucket in the queue of tombstones, and the first row after its last."""
    return QUEUE_RANGE[0] + bucket + b"\0", QUEUE_RANGE[0] + bucket + b"\1"


def lane_prefix(bucket: bytes, partition: int) -> bytes:
    """Return what precedes the time in the queue rows of a bucket and partition."""
    return QUEUE_RANGE[0] + bucket + b"\0" + partition.to_bytes(2, "big")


def barriers_row(first: int) -> bytes:
    """Return the row of the barriers for the placement with the `first` shard."""
    return BARRIERS_RANGE[0] + first.to_bytes(8, "big")


def due_row(kind: int, at_ms: int, storage_key: bytes) -> bytes:
    """Return a row of one of the queues of upkeep."""
    return EXPIRY_RANGE[0] + kind.to_bytes(1, "big") + at_ms.to_bytes(7, "big") + storage_key


def due_range(kind: int) -> tuple[bytes, bytes]:
    """Return the first row of such a queue, and the first row after it."""
    return due_row(kind, 0, b""), due_row(kind + 1, 0, b"")


def expiry_in(row: bytes) -> tuple[int, bytes]:
    """Return the time and the storage key of a `due_row`."""
    return int.from_bytes(row[2:9], "big"), row[9:]


def names_row(storage_key: bytes) -> bytes:
    """Return the row that notes which actors of this node are not continued for a storage key."""
    return _NAMES + storage_key


def written_row(storage_key: bytes) -> bytes:
    """Return the row that notes a write on a disk that may be an old copy."""
    return WRITTEN_RANGE[0] + storage_key


def storage_key_in(row: bytes) -> bytes:
    """Return the storage key in a data row, or in a row of `tombstone_row` or `names_row`."""
    return row[1:]


def partition_range(partition: int, partitions: int) -> tuple[bytes, bytes]:
    """Return the first row of a partition and the first row after it."""
    return token_range(partition_start(partition, partitions), partition_start(partition + 1, partitions))


def token_range(first: int, end: int) -> tuple[bytes, bytes]:
    """Return the first data row at or after a token, and the first row at or after another."""
    stop_row = DATA_RANGE[1] if end >> TOKEN_BITS else _DATA + end.to_bytes(TOKEN_BYTES, "big")
    return _DATA + first.to_bytes(TOKEN_BYTES, "big"), stop_row


def outbox_row(outbox_seq: int) -> bytes:
    """Return the row of an outbox number."""
    return _OUTBOX + outbox_seq.to_bytes(8, "big")


def outbox_seq_in(row: bytes) -> int:
    """Return the outbox number of a row."""
    return int.from_bytes(row[1:], "big")


def operations_row(minute: int, number: int) -> bytes:
    """Return the row of the operations that came in one step of a minute."""
    return operations_from(minute) + number.to_bytes(8, "big")


def operations_in(row: bytes) -> tuple[int, int]:
    """Return minute and number of such a row."""
    return int.from_bytes(row[1:5], "big"), int.from_bytes(row[5:], "big")


def is_single_operation(row: bytes) -> bool:
    """Tell whether a row holds one operation, as earlier versions stored them: its id is 16 bytes."""
    return len(row) == 1 + 4 + 16


def operations_from(minute: int) -> bytes:
    """Return the first row of the operations of a minute and later ones; of minute 0, of all."""
    return _OPERATION + minute.to_bytes(4, "big")


def dead_letter_row(number: int) -> bytes:
    """Return the row of a dead letter."""
    return _DEAD_LETTER + number.to_bytes(8, "big")


def hints_of(storage_key: bytes) -> tuple[bytes, bytes]:
    """Return the first hint row of a storage key and the first row after them."""
    start = _HINT + len(storage_key).to_bytes(2, "big") + storage_key
    return start, start + b"\xff"


def hint_row(storage_key: bytes, target: str) -> bytes:
    """Return the row of a hint."""
    return hints_of(storage_key)[0] + target.encode()


def hint_in(row: bytes) -> tuple[bytes, str]:
    """Return the storage key and the target of a hint row."""
    end = 3 + int.from_bytes(row[1:3], "big")
    return row[3:end], row[end:].decode()


def needs_repair_row(target: str) -> bytes:
    """Return the mark that hints for a node were dropped."""
    return _NEEDS_REPAIR + target.encode()


def marked_in(row: bytes) -> str:
    """Return the node of a `needs_repair_row`."""
    return row[len(_NEEDS_REPAIR) :].decode()
