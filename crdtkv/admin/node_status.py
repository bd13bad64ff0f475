"""`NodeStatus`: what the page and its findings read of a node's status, checked.

A status may come from a node of another version, or of another data center, which may send anything. Fields that a node
does not know have the values of a node that is well.
"""

from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from crdtkv.ring.token import MAX_PARTITIONS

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
    age_s: Number = 0.0


class Tombstones(_Checked):
    """The tombstones of a node, and for whom they wait."""

    rows: Whole = 0
    waiting_for: dict[Text, Whole] = {}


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


class Bucket(_Checked):
    """A bucket, and what its last change waits for. One without `options` is being dropped."""

    generation: Whole = 0
    version: Whole = 0
    is_managed: bool = False
    options: BucketOptions | None = None
    pending: Texts = []
    refused_drops: Texts = []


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
    storage_sst_bytes: Number = 0.0
    storage_blob_bytes: Number = 0.0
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
    buckets: dict[Text, Bucket] | None = None
    bucket_figures: dict[Text, BucketFigures] = {}
    backup: Backup = Backup()
    figures: Figures = Figures()
    conflicts: Conflicts = Conflicts()
    events: Annotated[list[Event], Field(max_length=200)] = []


def status_in(document: str | None) -> dict[str, Any] | None:
    """Return the status in a JSON document; None if there is none, or it is none."""
    if document is None:
        return None
    try:
        status = NodeStatus.model_validate_json(document).model_dump(mode="json")
    except ValidationError:
        return None
    # These stay absent: an older node does not lack all buckets, and a dropped bucket has no default options.
    if status["buckets"] is None:
        del status["buckets"]
    for bucket in status.get("buckets", {}).values():
        if bucket["options"] is None:
            del bucket["options"]
    return status
