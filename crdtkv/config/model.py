"""The configuration of a cluster: one `datacenters.yaml` for all nodes, clients and tools.

The model defines the allowed values and is the reference for every default. It is pure; `loader` reads the file and
turns validation errors into `path must …` lines.
"""

from collections.abc import Collection, Iterator
from typing import Annotated, Literal

from pydantic import AfterValidator, BeforeValidator, Field, model_validator

from crdtkv.config.addresses import check_host, check_monitor_url, check_nats_url, comma_separated
from crdtkv.config.memory import MEMORY_MIB_MIN, SIZES, MemoryBudget, budget_of, sizes_in
from crdtkv.config.section import Section
from crdtkv.ids import DEFAULT_BUCKET
from crdtkv.ring.catalog import PAUSED
from crdtkv.ring.restores import Restores
from crdtkv.ring.shards import Placement
from crdtkv.ring.token import MAX_PARTITIONS
from crdtkv.ring.topology import PeerDatacenter, PeerNode, RingNode, Topology
from crdtkv.safety_windows import SETTLE_MAX_S
from crdtkv.version import CLUSTER_VERSION

Name = Annotated[str, Field(pattern=r"^[A-Za-z0-9_-]{1,64}$")]
# Cluster and data center names are parts of NATS stream names, where `_` separates them.
ShortName = Annotated[str, Field(pattern=r"^[A-Za-z0-9-]{1,32}$")]
Port = Annotated[int, Field(ge=1, le=65535)]
Host = Annotated[str, AfterValidator(check_host)]
NatsUrl = Annotated[str, BeforeValidator(comma_separated), AfterValidator(check_nats_url)]
MonitorUrl = Annotated[str, BeforeValidator(comma_separated), AfterValidator(check_monitor_url)]
LevelName = Literal[
    "ANY", "ONE", "SLOPPY_QUORUM", "LOCAL_QUORUM", "LOCAL_ALL", "LINEARIZABLE", "REMOTE_QUORUM", "EACH_QUORUM", "ALL"
]
_CENTURY_S = 100 * 365 * 86_400


class NodeConfig(Section):
    """One node of a data center."""

    name: Name
    """Node name, unique across all data centers."""
    host: Host = "127.0.0.1"
    """Host name or IP address at which clients and other nodes reach this node."""
    port: Port
    """Port for clients and other nodes."""
    http_port: Port
    """Port for health checks, metrics and the dashboard."""
    zone: Name = "default"
    """Failure domain, such as a rack. The replicas of a key are spread across zones."""
    weight: float = Field(default=1.0, gt=0, le=64)
    """Share of the data, relative to the other nodes. Change it with `crdtkv set-weight`."""
    spare: bool = False
    """Leave the node out of the first ring. The autoscaler or `crdtkv join` adds it when it is needed."""


class NatsConfig(Section):
    """The NATS server or NATS cluster of a data center. Required."""

    url: NatsUrl
    """`nats://HOST:PORT` or `tls://HOST:PORT`. For a NATS cluster, a list or comma-separated URLs."""
    url_from: dict[ShortName, NatsUrl] = Field(default_factory=dict)
    """URLs that nodes of other data centers use instead of `url`, by data center name."""
    monitor_url: MonitorUrl | None = None
    """HTTP monitoring URL, or a list of them. Nodes use it to verify `sync_interval: always`."""
    replicas: int | None = Field(default=None, ge=1, le=5)
    """Replicas of the stream and the topology bucket. If unset, 3 on a NATS cluster and 1 on a single server."""
    credentials: str | None = Field(default=None, min_length=1)
    """Path to a `.creds` file or NKey seed for this NATS. Nodes of every data center need a file at this path."""


class DatacenterConfig(Section):
    """One data center."""

    nats: NatsConfig
    replication_factor: int = Field(default=3, ge=1, le=9)
    """Replicas of each key. If there are fewer nodes than this, every node stores every key."""
    nodes: list[NodeConfig] = Field(min_length=1)
    """The nodes. After the first start, change the ring with `crdtkv join` and `crdtkv leave`."""


class BucketConfig(Section):
    """A namespace of keys with its own defaults and placement."""

    consistency: LevelName = "LOCAL_QUORUM"
    """Default consistency level of requests."""
    ttl_s: float = Field(default=0, ge=0, le=_CENTURY_S)
    """Default time to live of written values. 0 means no expiry."""
    datacenters: list[ShortName] | None = Field(default=None, min_length=1)
    """Data centers that store the bucket, in order of preference for forwarding; all if unset."""
    replication_factor: int | None = Field(default=None, ge=1, le=9)
    """Overrides the replication factor of each data center."""
    elsewhere: Literal["forward", "refuse"] = "forward"
    """What a data center that does not store the bucket does with requests for it."""
    conditional_datacenter: ShortName | None = None
    """The data center that decides conditional writes; the others forward them. If unset, each decides for itself.
    `paused` refuses them."""
    gc_grace_s: float | None = Field(default=None, ge=SETTLE_MAX_S, le=_CENTURY_S)
    """Overrides `collection.gc_grace_s`: the minimum time for which deleted and expired keys are remembered."""

    @property
    def placement(self) -> Placement:
        """Where the keys of the bucket are."""
        return Placement(tuple(self.datacenters or ()), self.replication_factor or 0)

    def mistakes(self, datacenters: Collection[str]) -> Iterator[str]:
        """Yield `option: must …` for each option that does not fit a cluster of these data centers."""
        holders = self.datacenters or []
        for index, holder in enumerate(holders):
            if holder not in datacenters:
                yield f"datacenters[{index}]: must be one of {', '.join(datacenters)}, got {holder!r}"
            elif holders.index(holder) != index:
                yield f"datacenters[{index}]: must be unique, got {holder!r}"
        if self.conditional_datacenter not in (None, PAUSED, *(holders or datacenters)):
            yield (
                f"conditional_datacenter: must be one that stores the bucket ({', '.join(holders or datacenters)}), "
                f"got {self.conditional_datacenter!r}"
            )


class StorageConfig(Section):
    """Memory and disk use of each node."""

    memory_mib: int | None = Field(default=None, ge=MEMORY_MIB_MIN)
    """Resident memory of a node, including the interpreter and RocksDB's indexes and filters. It sizes all caches,
    buffers and queues; any of the next three settings that you change takes its share first. If unset, a node takes
    half of its cgroup limit. Without a limit, it needs about 400, and more under overload."""
    entry_cache_mib: int = Field(default=32, ge=0)
    """Size of the cache of decoded entries."""
    block_cache_mib: int = Field(default=64, ge=1)
    """Size of the RocksDB block cache."""
    write_buffer_mib: int = Field(default=32, ge=1)
    """Size of a RocksDB memtable."""
    free_space_floor_mib: int = Field(default=256, ge=0)
    """A node with less free disk space than this, plus a reserve for compactions, refuses writes other than
    removals. 0 disables the check."""
    erase_within_s: float = Field(default=1_209_600.0, ge=0, le=_CENTURY_S)
    """Time within which deleted and overwritten values leave a node's files. The node rewrites its store when the
    oldest has waited for half of this. Expired values and removed members leave their entries within the same time.
    0 disables both deadlines."""
    set_aside_max_age_s: float = Field(default=1_209_600.0, ge=0, le=_CENTURY_S)
    """Time for which a damaged or outdated store is kept after other replicas have rebuilt the node. 0 means no
    limit."""
    backup_max_age_s: float = Field(default=0.0, ge=0, le=_CENTURY_S)
    """Age at which a node deletes a backup in its data directory. 0 means no limit."""

    @property
    def sized(self) -> "StorageConfig":
        """These settings with `memory_mib` divided among the caches and three memtables, less a reserve."""
        if self.memory_mib is None:
            return self
        return self.model_copy(update=sizes_in(self.memory_mib, self.changed_sizes))

    @property
    def changed_sizes(self) -> dict[str, int]:
        """The sizes of caches and memtables that differ from their defaults."""
        return self.model_dump(include={*SIZES}, exclude_defaults=True)

    @property
    def budget(self) -> MemoryBudget:
        """The limits of buffers and queues."""
        return budget_of(self.memory_mib)


class GeoConfig(Section):
    """Replication between data centers."""

    batch_max: int = Field(default=512, ge=1, le=4096)
    """Maximum number of entries in one stream message."""
    stream_max_mib: int = Field(default=1024, ge=1)
    """Maximum size of the JetStream stream. A node applies this value to the existing stream when it starts."""
    stream_max_age_s: int = Field(default=86_400, ge=0, le=_CENTURY_S)
    """Age at which a message leaves the stream; unconfirmed writes are then published again. 0 means no limit. A node
    applies this value to the existing stream when it starts."""
    outbox_max: int = Field(default=1_000_000, ge=100)
    """Maximum number of unconfirmed writes a node queues. Above it, the node drops the oldest rows for the data center
    that is furthest behind, and runs a full comparison with it later. `storage.memory_mib` may lower this limit."""
    republish_after_s: float = Field(default=5.0, gt=0)
    """Time after which a write that has left the stream without being confirmed is published again."""
    compare_interval_s: float = Field(default=10.0, gt=0)
    """Interval between Merkle tree comparisons with each other data center."""
    compare_max_mib_per_s: float = Field(default=8.0, gt=0)
    """Rate limit for the entries that a node exchanges with one data center in these comparisons."""


class GossipConfig(Section):
    """Failure detection within a data center."""

    interval_s: float = Field(default=0.5, gt=0)
    """Interval between gossip rounds."""
    fanout: int = Field(default=2, ge=1, le=16)
    """Number of nodes contacted in each round."""


class MembershipConfig(Section):
    """Handling of nodes that stay down."""

    remove_after_s: float | None = Field(default=None, gt=0)
    """Downtime after which other nodes take over a node's share until it returns. Disabled if unset."""


class HandoffConfig(Section):
    """Hints: writes held for nodes that are down. A ring change can multiply existing hints beyond these limits."""

    hints_max: int = Field(default=100_000, ge=1)
    """Maximum number of hints that a node accepts. `storage.memory_mib` may lower this limit."""
    hints_max_mib: int = Field(default=1024, ge=1)
    """Maximum total size of the hints that a node accepts."""
    max_mib_per_s: float = Field(default=8.0, gt=0)
    """Rate limit for delivering hints."""


class RepairConfig(Section):
    """Anti-entropy between the replicas of a data center."""

    interval_s: float = Field(default=1.0, gt=0)
    """Interval between Merkle tree comparisons, each with one other replica."""
    rebuild_s: float = Field(default=10.0, gt=0)
    """Pause between two partitions of the scrub, which verifies Merkle trees and the key index against the disk."""
    scrub_mib_per_s: float = Field(default=4.0, gt=0)
    """Rate limit for the data that the scrub reads. While it enlarges a Merkle tree, `max_mib_per_s` applies if that
    is higher."""
    max_mib_per_s: float = Field(default=64.0, gt=0)
    """Rate limit for the data that repair sends, that a new replica copies, and that a restore merges."""
    segment_entries: float = Field(default=16.0, gt=0)
    """Most entries that repair should read to find one difference. Lower values make Merkle trees larger."""
    read_share: float = Field(default=0.01, ge=0, le=1)
    """Fraction of single-replica reads that trigger a background read repair."""


class CollectionConfig(Section):
    """Garbage collection of tombstones."""

    gc_grace_s: float = Field(default=864_000.0, ge=SETTLE_MAX_S)
    """Minimum lifetime of a tombstone, unless its bucket sets another; a request and its messages can last 900 s.
    After that it is removed once every node of every data center confirms that no older version can return."""
    interval_s: float = Field(default=60.0, gt=0)
    """Interval between the roll calls of a node that has tombstones to collect. It does not limit their rate."""
    batch_max: int = Field(default=100, ge=1, le=4096)
    """Maximum number of keys in one request for consent. Several requests are in flight at once."""


class LimitsConfig(Section):
    """Limits of each node."""

    calls_in_flight_max: int = Field(default=20_000, ge=1)
    """Maximum number of requests that a node coordinates at a time."""
    connections_max: int = Field(default=1_000, ge=1)
    """Maximum number of client connections."""
    clock_drift_max_s: int = Field(default=60, ge=1)
    """Largest tolerated lead of another machine's timestamp over the node's clock."""
    entry_kib: int = Field(default=512, ge=1, le=8192)
    """Maximum size of an entry, such as a whole set or map. `max_payload` of NATS must be 96 KiB larger, and at
    least 4 MiB."""
    whole_entry_bytes: int = Field(default=1024, ge=0)
    """Entries up to this size (registers: 16 times it) are replicated whole. Of larger ones, only changes are sent."""
    pace_backlogs: bool = True
    """Slow down a client that sends many requests at once, while other clients send few. Turn it off if throughput
    matters more than the latency of those."""
    slow_request_ms: int = Field(default=500, ge=1)
    """Requests that take longer are logged."""
    watch_log_keys: int = Field(default=50_000, ge=1)
    """Number of changed keys that a node remembers for watches. A watch that falls further behind reads all its keys
    again."""

    @property
    def message_bytes(self) -> int:
        """The largest message to another data center, so that the largest entry fits: at least 4 MiB."""
        return max(4096, self.entry_kib + 96) * 1024


class SecurityConfig(Section):
    """TLS and access control."""

    certificates: str | None = Field(default=None, min_length=1)
    """Directory with this machine's certificates. Setting it enables TLS and access control."""
    https: bool = False
    """Serve `http_port` over HTTPS, with the node's certificate. `/healthz` and `/readyz` also answer plain HTTP.
    Requires `certificates`."""


class ClusterConfig(Section):
    """The whole file."""

    cluster: ShortName = "crdtkv"
    """Cluster name. It is part of NATS subjects and certificates, and cannot be changed later."""
    partitions: int = Field(default=256, ge=1, le=MAX_PARTITIONS)
    """Number of ring partitions, a power of two. Fixed at the first start."""
    await_restore: bool = False
    """Whether a cluster that starts on empty disks refuses applications until `crdtkv backup restore` has run. It has
    no effect on later starts."""
    datacenters: dict[ShortName, DatacenterConfig] = Field(min_length=1)
    """Data centers by name."""
    buckets: dict[Name, BucketConfig] = Field(default_factory=dict)
    """Buckets by name. The bucket `default` always exists. Once `crdtkv bucket` has changed a bucket, its entry here is
    ignored; use that command to change the placement of a bucket with data."""
    storage: StorageConfig = StorageConfig.model_construct()
    geo: GeoConfig = GeoConfig.model_construct()
    gossip: GossipConfig = GossipConfig.model_construct()
    membership: MembershipConfig = MembershipConfig.model_construct()
    handoff: HandoffConfig = HandoffConfig.model_construct()
    repair: RepairConfig = RepairConfig.model_construct()
    collection: CollectionConfig = CollectionConfig.model_construct()
    limits: LimitsConfig = LimitsConfig.model_construct()
    security: SecurityConfig = SecurityConfig.model_construct()

    @model_validator(mode="after")
    def _check_whole(self) -> "ClusterConfig":
        if self.partitions & (self.partitions - 1):
            raise ValueError(f"partitions: must be a power of two, got {self.partitions}")
        if self.security.https and self.security.certificates is None:
            raise ValueError("security.https: requires security.certificates")
        seen: set[str] = set()
        for dc_name, dc in self.datacenters.items():
            for index, node in enumerate(dc.nodes):
                if node.name in seen:
                    raise ValueError(f"datacenters.{dc_name}.nodes[{index}].name: must be unique, got {node.name!r}")
                seen.add(node.name)
            if all(node.spare for node in dc.nodes):
                raise ValueError(f"datacenters.{dc_name}.nodes: must have a node that is not a spare")
            for other in dc.nats.url_from:
                if other not in self.datacenters or other == dc_name:
                    raise ValueError(f"datacenters.{dc_name}.nats.url_from.{other}: must name another data center")
        for name, bucket in self.buckets.items():
            for mistake in bucket.mistakes(self.datacenters):
                raise ValueError(f"buckets.{name}.{mistake}")
        return self

    @property
    def placements(self) -> dict[str, Placement]:
        """The placement of every bucket."""
        return {name: bucket.placement for name, bucket in self.all_buckets.items()}

    @property
    def all_buckets(self) -> dict[str, BucketConfig]:
        """The declared buckets and the default one, which always exists."""
        return {DEFAULT_BUCKET: BucketConfig.model_construct(), **self.buckets}

    def peers_of(self, datacenter: str) -> list[str]:
        """Return the other data centers, sorted."""
        return sorted(name for name in self.datacenters if name != datacenter)

    def nats_url(self, datacenter: str, seen_from: str) -> str:
        """Return the address of the NATS server of `datacenter` for nodes of `seen_from`."""
        nats = self.datacenters[datacenter].nats
        return nats.url_from.get(seen_from, nats.url)

    def description_of(self, datacenter: str, seen_from: str) -> PeerDatacenter:
        """Return a data center as the nodes of another one need to know it."""
        listed = self.datacenters[datacenter].nodes
        nodes = tuple(PeerNode(node.name, node.host, node.port) for node in listed if not node.spare)
        return PeerDatacenter(datacenter, self.nats_url(datacenter, seen_from), nodes)

    def first_topology(self, datacenter: str, agreed: Topology | None = None) -> Topology:
        """Return the topology document of a first start, with epoch 1, and with the spares that an `agreed` one has."""
        dc = self.datacenters[datacenter]
        return Topology(
            cluster=self.cluster,
            datacenter=datacenter,
            epoch=1,
            partitions=self.partitions,
            replication_factor=dc.replication_factor,
            nodes=tuple(
                RingNode(node.name, node.host, node.port, node.zone, node.weight)
                for node in sorted(dc.nodes, key=lambda node: node.name)
                if not node.spare or (agreed and (joined := agreed.node(node.name)) and not joined.leaves)
            ),
            cluster_version=CLUSTER_VERSION,
            restores=Restores(awaits_all=self.await_restore),
        )

    @property
    def nodes(self) -> list[NodeConfig]:
        """The nodes of all data centers."""
        return [node for dc in self.datacenters.values() for node in dc.nodes]

    def find_node(self, name: str) -> tuple[str, NodeConfig] | None:
        """Return the data center and the configuration of a node, None if there is no such node."""
        for dc_name, dc in self.datacenters.items():
            for node in dc.nodes:
                if node.name == name:
                    return dc_name, node
        return None
