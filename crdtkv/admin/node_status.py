"""`NodeStatus`: a node's status, parsed once for findings, operations, commands and the page.

A status may come from a node of another version, or of another data center, which may send anything. Fields that a node
does not know have the values of a node that is well; `NodeStatus.reports` tells the two apart.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated, Any, TypeVar

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from crdtkv.config.buckets import values_of
from crdtkv.config.model import BucketConfig
from crdtkv.errors import ProtocolError
from crdtkv.ring.lives import ORIGINAL
from crdtkv.ring.restores import Restores
from crdtkv.ring.token import MAX_PARTITIONS

T = TypeVar("T")
#: A field that the page does not get (`NodeStatus.for_page`).
OffPage = Annotated[T, Field(exclude=True)]
Text = Annotated[str, Field(max_length=10_000)]
#: Bounded, so that no sum or rate of them overflows.
Number = Annotated[float, Field(ge=-(2**63), le=2**63)]
Whole = Annotated[int, Field(ge=-(2**63), le=2**63)]
Texts = Annotated[list[Text], Field(max_length=10_000)]


class _Checked(BaseModel):
    model_config = ConfigDict(extra="ignore")


class Lag(_Checked):
    """What another data center has not confirmed."""

    rows: Whole = 0
    age_s: Number = 0.0
    is_complete: bool = True


class HintsKept(_Checked):
    """The hints for one node, and the age of the oldest."""

    rows: Whole = 0
    bytes: OffPage[Whole] = 0
    age_s: Number = 0.0


class Tombstones(_Checked):
    """The tombstones of a node, and for whom they wait."""

    rows: Whole = 0
    waiting_for: dict[Text, Whole] = {}
    horizons_ms: OffPage[dict[Text, Whole]] = {}


class Backlog(_Checked):
    """What a background process has still to do, and the age of its oldest item."""

    items: Whole = 0
    unit: Text = ""
    age_s: Number = 0.0
    is_behind: bool = False


class Comparison(_Checked):
    """Anti-entropy with another data center: the shards `left` by node, and the age of the oldest comparison."""

    left: dict[Text, Whole] = {}
    compared_s: Number | None = None


class Backup(_Checked):
    """When the last backup succeeded, in Unix time."""

    last_success_s: Number | None = None


class BucketOptions(_Checked):
    """The options of a bucket, named as in the configuration."""

    consistency: Text = ""
    ttl_s: Number = 0.0
    datacenters: Texts | None = None
    replication_factor: Whole | None = None
    elsewhere: Text = ""
    conditional_datacenter: Text | None = None
    gc_grace_s: OffPage[Number | None] = None

    @classmethod
    def of(cls, bucket: BucketConfig) -> "BucketOptions":
        """Return the options of a configured bucket."""
        return cls.model_validate(values_of(bucket))


class Bucket(_Checked):
    """A bucket, and what its last change waits for. One without `options` is being dropped."""

    generation: Whole = 0
    version: Whole = 0
    is_managed: bool = False
    options: BucketOptions | None = None
    pending: Texts = []
    refused_drops: Texts = []
    unaware: OffPage[Texts] = []
    served_by: OffPage[Texts] = []


class BucketFigures(_Checked):
    """The requests for a bucket, and what a node stores of it in a `share` of the ring; None without an estimate."""

    generation: Whole = 0
    reads: Whole = 0
    writes: Whole = 0
    keys: Whole = 0
    bytes: Whole = 0
    share: Annotated[float, Field(ge=1 / MAX_PARTITIONS, le=1)] | None = None


class Member(_Checked):
    """What a node believes of another one."""

    state: Text = ""


class Latency(_Checked):
    """How long another node takes to answer a read."""

    usual_ms: Number | None = None
    p99_ms: Number | None = None


class Figures(_Checked):
    """What the process of a node uses."""

    cpu_seconds: Number = 0.0
    client_links: Number = 0.0
    client_links_used_ratio: Number = 0.0
    storage_sst_bytes: Number = 0.0
    storage_blob_bytes: Number = 0.0
    storage_blob_garbage_bytes: OffPage[Number] = 0.0
    disk_headroom_bytes: OffPage[Number] = 0.0
    storage_memtable_bytes: Number = 0.0
    storage_block_cache_bytes: Number = 0.0
    storage_pending_compaction_bytes: Number = 0.0


class Event(_Checked):
    """An event that a node has reported."""

    at_ms: Whole
    kind: Annotated[str, Field(max_length=100)]
    fields: dict[Text, Text] = {}


class Conflict(_Checked):
    """Concurrent writes of a key that met on a node."""

    bucket: Text = ""
    type: Text = ""
    key: Text = ""
    outcome: Text = ""
    writes: OffPage[list[dict[str, Any]]] = []
    found_ms: Whole = 0


class Conflicts(_Checked):
    """The number of conflicts by bucket, type and outcome, and the latest ones, the last one first."""

    counts: list[tuple[Text, Text, Text, Whole]] = []
    latest: Annotated[list[Conflict], Field(max_length=200)] = []


class RingChange(_Checked):
    """A change of the ring that is under way."""

    phase: Text = ""
    change: Text = ""
    waits_for: Texts = []


class HotKey(_Checked):
    """A key that takes more than its share of the requests."""

    bucket: Text
    type: Text
    key: Text
    reads_per_s: Number
    writes_per_s: Number


class HotKeys(_Checked):
    """The hot keys of a node."""

    keys: list[HotKey] = []
    requests_per_s: OffPage[Number] = 0.0


class FullCollection(_Checked):
    """A collection that has reached `percent` of the size limit of an entry."""

    bucket: Text
    type: Text
    key: Text
    percent: Whole


class FullCollections(_Checked):
    """The collections of a node that are nearly full."""

    keys: list[FullCollection] = []


class ErasureResult(_Checked):
    """What a node has done about a request to erase; `copies` are the paths of other copies of its store."""

    problem: str
    copies: list[str] = []
    is_removing: bool = False


class Erasure(_Checked):
    """The requests to erase, by name; None for one that waits."""

    requests: dict[Text, ErasureResult | None] = {}


class KeyIndex(_Checked):
    """The state of a node's key index."""

    state: Text = "off"
    percent: Whole = 0


class NodeStatus(_Checked):
    """The status of one node; `requests` has rows of kind, level, outcome, and counts by latency."""

    version: Text = "?"
    build: Text = ""
    cluster_version: Whole = 1
    cluster_version_supported: Whole = 1
    actor: Text = ""
    standing: Text = "member"
    epoch: Whole = 0
    uptime_s: Number = 0.0
    wall_ms: Whole | None = None
    clock_correction_ms: Whole = 0
    ring: dict[Text, Number] = {}
    ring_change: RingChange | None = None
    taken_over: Texts = []
    config_differs: Texts = []
    datacenter_standing: Text = ""
    unfilled_buckets: Texts = []
    restoring_buckets: Texts = []
    is_being_filled: bool = False
    is_removed: bool = False
    peers_up: Texts = []
    bus_up: bool = True
    bus_problem: Text = ""
    bus_warnings: Texts = []
    remote_bus_problems: dict[Text, Text] = {}
    lost_shards: Whole = 0
    unconfirmed_by: Texts = []
    unreached_datacenters: Texts = []
    disk_space: bool = True
    disk_used_percent: Whole = 0
    disk_full_in_s: Number | None = None
    backlogs: dict[Text, Backlog] = {}
    commit_ms: Number = 0.0
    calls_in_flight: Whole = 0
    requests_waiting: Whole = 0
    hints: dict[Text, HintsKept] = {}
    archive_lag_s: dict[Text, Number] = {}
    outbox_rows: Whole = 0
    lag: dict[Text, Lag] = {}
    tombstones: Tombstones = Tombstones()
    key_index: KeyIndex = KeyIndex()
    merkle_built: bool = True
    hot_keys: HotKeys = HotKeys()
    requests: list[tuple[Text, Text, Text, list[Whole]]] = []
    counters: dict[Text, Whole] = {}
    members: dict[Text, Member] = {}
    latencies: dict[Text, Latency] = {}
    watches_waiting: Whole = 0
    comparing: dict[Text, Whole] = {}
    comparing_elsewhere: dict[Text, Comparison] = {}
    copying: Whole = 0
    needing_repair: Texts = []
    certificate_expires_s: Number | None = None
    buckets: dict[Text, Bucket] = {}
    bucket_figures: dict[Text, BucketFigures] = {}
    backup: Backup = Backup()
    figures: Figures = Figures()
    conflicts: Conflicts = Conflicts()
    events: Annotated[list[Event], Field(max_length=200)] = []
    node: OffPage[Text] = ""
    datacenter: OffPage[Text] = ""
    cluster_id: OffPage[Text] = ORIGINAL.id
    datacenter_id: OffPage[Text] = ORIGINAL.id
    datacenters: OffPage[Texts] = []
    removed_datacenters: OffPage[Texts] = []
    unfilled: OffPage[Texts] = []
    is_leaving: OffPage[bool] = False
    has_entries: OffPage[bool] = True
    #: Equal for nodes that share a file system.
    disk_volume: OffPage[Text] = ""
    leaving_nodes: OffPage[Texts] = []
    changes_without_room: OffPage[Texts] = []
    former_shards: OffPage[Whole] = 0
    bucket_generations: OffPage[dict[Text, Whole]] = {}
    #: For `ring.restores.restores_from`.
    restores: OffPage[dict[str, Any]] = Restores().fields
    erasure: OffPage[Erasure] = Erasure()
    outbox_too_large: OffPage[Texts] = []
    full_collections: OffPage[FullCollections] = FullCollections()
    expiring_users: OffPage[dict[Text, Number]] = {}
    revoked_certificates: OffPage[Whole] = 0
    #: The node that has fetched this status through NATS for a command (`operations.survey`). It then names no keys.
    relayed_by: OffPage[Text] = ""

    def reports(self, field: str) -> bool:
        """Return whether the node has sent a field, which one of an earlier release may lack."""
        assert field in NodeStatus.model_fields
        return field in self.model_fields_set

    def for_page(self) -> dict[str, Any]:
        """Return the status as `/cluster` serves it."""
        status = self.model_dump(mode="json")
        # These stay absent: an older node does not lack all buckets, and a dropped bucket has no default options.
        for bucket in status["buckets"].values():
            if bucket["options"] is None:
                del bucket["options"]
        if not self.reports("buckets"):
            del status["buckets"]
        return status


#: The status of each node of a data center, None for a node that does not answer.
Nodes = dict[str, NodeStatus | None]
#: The data center, name and status of each node that answers.
Answers = Iterable[tuple[str, str, NodeStatus]]


def parsed(documents: Mapping[str, dict[str, Any] | None]) -> Nodes:
    """Parse the result of `Client.status`.

    Raises:
        ProtocolError: a document is not a status.
    """
    nodes: Nodes = {}
    for name, document in documents.items():
        try:
            nodes[name] = None if document is None else NodeStatus.model_validate(document)
        except ValidationError as error:
            first = error.errors()[0]
            raise ProtocolError(
                f"cannot read the status of {name} ({'.'.join(map(str, first['loc']))}: {first['msg']}): use the "
                "release of crdtkv that this node runs"
            ) from None
    return nodes


def status_in(document: str | None) -> NodeStatus | None:
    """Return the status in a JSON document, for the page; None if there is none, or it is none."""
    if document is None:
        return None
    try:
        status = NodeStatus.model_validate_json(document)
    except ValidationError:
        return None
    # Their findings name keys, and the page shows findings to viewers who may see no key.
    status.full_collections = FullCollections()
    return status
