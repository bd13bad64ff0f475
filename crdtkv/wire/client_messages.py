"""The messages between clients and nodes.

A client sends them to any node; a node that is no replica forwards the same messages.

From cluster version 4, a request may name the `generation` of its bucket (`ring.catalog`). A node that has another one
refuses it, however long it has been queued or forwarded. None names none, and is left out on the wire.
"""

from typing import NamedTuple

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.queries import Query, answer
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError


class GetRequest(NamedTuple):
    """Read keys at a level: many in one message, because reads are the most frequent requests.

    The n-th of `identities` (from 0) has the id `id + n`. Answered by `EntriesReply`s and `ErrorReply`s that together
    cover all ids.
    """

    id: int
    identities: list[object]
    level: str
    timeout_ms: int
    generation: int | None = None


class QueryRequest(NamedTuple):
    """Read one key as `GetRequest` does, and evaluate a query (`crdt.queries`) on it. Answered by `QueryReply`."""

    id: int
    identity: bytes
    query: list[object]
    level: str
    timeout_ms: int
    generation: int | None = None


class MutateRequest(NamedTuple):
    """Apply one operation of the key's type. Answered by `MutateReply`.

    `context` is the causal context the client had read (`CausalContext.to_wire`), None for a blind operation.
    `observed` is the highest timestamp the client has seen, 0 if none. The written value expires `ttl_ms` after the
    write: never if that is 0, by the default of the bucket if it is None.

    All tries of one operation have the same random `operation_id` (b"": it is never retried). `tried` are the nodes
    that earlier tries were sent to, if any may have been carried out. The receiver must not begin after `begin_by_ms`
    of its own monotonic clock (0: no limit), because the client then tries another node.

    An attempt id (`compat.attempts`) in the place of `operation_id` asks for a tentative write.
    """

    id: int
    identity: bytes
    operation: str
    arguments: list[object]
    context: list[object] | None
    observed: int
    level: str
    timeout_ms: int
    ttl_ms: int | None = None
    operation_id: bytes = b""
    tried: list[object] | None = None
    begin_by_ms: int = 0
    generation: int | None = None


class ScanRequest(NamedTuple):
    """Read the next page of one partition: keys whose identities begin with one of `prefixes`, behind `after`.

    `after` is a storage key. All prefixes are of one bucket. Answered by `ScanReply`.
    """

    id: int
    partition: int
    prefixes: list[object]
    after: bytes
    limit: int
    level: str
    timeout_ms: int
    generation: int | None = None


class RangeRequest(NamedTuple):
    """Read the first `limit` keys of a range (`key_range.KeyRange`) of one bucket.

    Answered by `ScanReply`, with rows in the order of the range. Its `next_after` is the storage key at which the page
    ends, or empty if too few replicas have a complete index. With `keys_only`, entries are empty and tombstones are
    omitted.

    With `skips`, the reply has no rows, and `next_after` is the first key that may show a value on some replica: None
    if there is none, and empty if not every replica has answered in time.

    With `expired`, the rows name only the keys that show nothing, but whose expired values still take space.
    """

    id: int
    prefixes: list[object]
    start: bytes
    stop: bytes
    reverse: bool
    limit: int
    keys_only: bool
    level: str
    timeout_ms: int
    generation: int | None = None
    skips: bool | None = None
    expired: bool | None = None


class TopologyRequest(NamedTuple):
    """Request the ring and the buckets. Answered by `TopologyReply`."""

    id: int


class StatusRequest(NamedTuple):
    """Request the status of the node; nodes ask each other, too. Answered by `StatusReply`."""

    id: int


class SurveyRequest(NamedTuple):
    """Request the status of all nodes of all data centers, or each node's entry for one key (`node.admin.requests`).

    Answered by `StatusReply`.
    """

    id: int
    identity: bytes = b""


class RepairRequest(NamedTuple):
    """Compare a partition with all its replicas now, all partitions if it is None. Answered by `StatusReply`.

    With a `datacenter`, compare all partitions with those of that data center, and with no replicas here.
    """

    id: int
    partition: int | None
    datacenter: str | None = None


class DatacenterRequest(NamedTuple):
    """Change which data centers the cluster has. Answered by `StatusReply`; the change is made soon after.

    `change` is `add` or `remove` for another data center of this `name`; an added one is described by `nats_url`, its
    NATS server as the receiver reaches it, and `nodes`, `[[name, host, port]…]`. Of the receiver's own data center:
    `leave` ends its writes, `stay` allows them again, and `fill` makes the receiver fetch what all others hold.
    """

    id: int
    change: str
    name: str
    nats_url: str = ""
    nodes: list[object] | None = None


class RingRequest(NamedTuple):
    """Change the ring of the receiver's data center. Answered by `StatusReply`; the change begins soon after.

    `change` is one of: `join`, for a new node of this name, zone and address; `leave`; `weight`; `lost`, for nodes that
    do not come back; `replace`, for such a node whose place the node `by` takes; `abort`, which takes back the change
    that is under way; `factors`, which begins that of replication factors although it does not fit, and is sent only to
    nodes that report so. `weights` is `[[name, thousandths]…]`; several nodes that leave or are lost are named there.
    """

    id: int
    change: str
    name: str = ""
    weights: list[object] | None = None
    by: str = ""
    host: str = ""
    port: int = 1
    zone: str = ""


class UpgradeRequest(NamedTuple):
    """Raise the cluster version of the receiver's data center. Answered by `StatusReply`; it is raised soon after."""

    id: int
    version: int


class InspectRequest(NamedTuple):
    """Request the receiver's own entry of a key, as a home replica or from its hints. Answered by `EntriesReply`.

    The entry is as stored, expired or not, except that `lww` fields have the plain form. No other node is asked,
    and nothing is repaired.
    """

    id: int
    identity: bytes


class BackupRequest(NamedTuple):
    """Request the receiver to `create` or `delete` the backup `name` on its disk, or only to `list` its backups.

    Answered by `StatusReply` with the list of its backups. Further actions are in `server.backup_uploads`,
    `server.erasure` and `node.geo_replication.archive_feed`.
    """

    id: int
    action: str
    name: str = ""


class WaitRequest(NamedTuple):
    """Wait until an earlier write is durable at a majority of the home replicas in each of these data centers.

    `actor` and `counter` are the dot of the write. Answered by `MutateReply` with that dot.
    """

    id: int
    identity: bytes
    actor: str
    counter: int
    datacenters: list[object]
    timeout_ms: int


class WatchRequest(NamedTuple):
    """Request the changes after `cursor` of the keys whose identities begin with one of `prefixes`.

    `partitions` is the set of partitions (bits, `ring.partition_set`); the node must be a replica of each and count.
    `cursor` is that of the last answer, or begins a scan (`watch_cursor`). If there are no changes, the answer
    waits up to `wait_ms` for one. Answered by `WatchReply`.

    With `stays`, the client has read the node's `Staleness`, and decides by itself whether to leave.
    """

    id: int
    prefixes: list[object]
    partitions: bytes
    cursor: bytes
    limit: int
    wait_ms: int
    generation: int | None = None
    stays: bool | None = None


class EntriesReply(NamedTuple):
    """The merged entries of consecutive ids, from `id` on; None for a key that was never written.

    In answer to an `InspectRequest`: the node's own entry.
    """

    id: int
    entries: list[object]


class QueryReply(NamedTuple):
    """The result of a query as CBOR, with the causal context and the highest timestamp of the whole entry."""

    id: int
    result: bytes
    context: list[object]
    newest: int

    @classmethod
    def of(cls, number: int, entry: Entry, query: Query, now: int) -> "QueryReply":
        """Return the answer to request `number`, as a reader sees the entry at the hybrid time `now`."""
        return cls(number, cbor.encode(answer(entry, query, now)), [*entry.context.to_wire()], entry.state.newest())


class MutateReply(NamedTuple):
    """The write is durable on as many replicas as its level requires.

    `timestamp` is its hybrid timestamp; `actor` and `counter` are its dot. `value` is the number that an increment or
    decrement has produced, of a counter or of a member of a board, as the coordinator sees it, encoded as values are;
    for the removal of a section of a board, the number of its members, unless a retry has found an earlier try; None
    for all other operations. `datacenters` are those in which the write is durable, if the level waits for others.
    """

    id: int
    timestamp: int
    actor: str
    counter: int
    value: bytes | None = None
    datacenters: list[object] | None = None


class ScanReply(NamedTuple):
    """One page as `[[identity, entry]…]`; `next_after` continues the scan, None at the partition's end."""

    id: int
    rows: list[object]
    next_after: bytes | None


class WatchReply(NamedTuple):
    """Stored entries of this replica, durable, as `[[identity, entry]…]`, and the `cursor` to continue from.

    An entry that is None was a tombstone and is collected. `position` is the number of the last change that was sent,
    None until the initial state is complete; `head` is the number of the last change in the log. Both are the node's
    own.
    """

    id: int
    rows: list[object]
    cursor: bytes
    position: int | None
    head: int


class TopologyReply(NamedTuple):
    """The topology document (JSON) and the buckets as `[[name, default level, data centers, replicas]…]`.

    The last two are the placement of a bucket (`ring.shards`); an older node leaves them out.

    `datacenters` are the names of all data centers of the cluster, `entry_bytes` is the size limit of entries,
    `elsewhere` has addresses of nodes of the other data centers, and more (`compat.topology`); None and 0 from an older
    node.
    """

    id: int
    document: bytes
    buckets: list[object]
    datacenters: list[object] | None = None
    entry_bytes: int = 0
    elsewhere: list[object] | None = None


class StatusReply(NamedTuple):
    """The status of the node, or a survey (`node.admin.requests`), as JSON."""

    id: int
    document: bytes


class ErrorReply(NamedTuple):
    """The request failed; `crdtkv.errors` defines codes and fields."""

    id: int
    code: str
    fields: list[object]

    @classmethod
    def of(cls, number: int, error: CrdtkvError) -> "ErrorReply":
        """Return the answer to request `number`, which failed with this error."""
        return cls(number, error.code, list(error.fields))
