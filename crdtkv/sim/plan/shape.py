"""`Shape` and `Weather`: the sizes of a simulated cluster, and the faults that affect it all the time."""

from dataclasses import dataclass

#: Longer than any run: no tombstone is collected.
GC_GRACE_S = 864_000.0
#: How often nodes compare themselves with another data center without a mark: soon, or never within a run.
COMPARES_S, NO_COMPARISONS_S = 2.0, 3600.0


@dataclass(frozen=True, slots=True)
class Shape:
    """The sizes and limits of a cluster. `nodes` is the number of nodes in each data center.

    Only the first `holders` data centers hold the bucket of all keys (0: all), with `bucket_replicas` replicas in each
    (0: `replication_factor`). After `remove_after_s` the share of a node that is down is taken over (0: never).
    `buffer_bytes` is the size of each buffer and queue that a memory budget limits (0: there is no budget).
    The `users` of a mixed run share one more bucket, whose conditional writes the first data center may decide. Its
    `bucket_grace_s` (0: none) shrinks with a short `gc_grace_s`, which stands for the least that is allowed.
    The first `nodes_on_one_host` of a data center share a zone, and their clocks go wrong together.
    """

    datacenters: int = 2
    nodes: int = 3
    replication_factor: int = 3
    partitions: int = 8
    clients: int = 3
    calls_in_flight_max: int = 20_000
    batch_max: int = 512
    outbox_max: int = 1_000_000
    entry_cache_mib: int = 32
    whole_entry_bytes: int = 1024
    gossip_interval_s: float = 2.0
    hints_max: int = 100_000
    gc_grace_s: float = GC_GRACE_S
    read_share: float = 0.01
    compare_interval_s: float = NO_COMPARISONS_S
    segment_entries: float = 16.0
    query_share: float = 0.0
    restore_share: float = 0.0
    watchers: int = 0
    watch_log_max: int = 50_000
    holders: int = 0
    bucket_replicas: int = 0
    remove_after_s: float = 0.0
    users: int = 0
    is_bucket_configured: bool = False
    is_bucket_decided: bool = False
    bucket_grace_s: float = 0.0
    buffer_bytes: int = 0
    stream_delay_s: float = 0.02
    erase_within_s: float = 0.0
    nodes_on_one_host: int = 1

    @property
    def replicas(self) -> int:
        """The number of home replicas of a key in a data center that holds it."""
        return min(self.bucket_replicas or self.replication_factor, self.nodes)


@dataclass(frozen=True, slots=True)
class Weather:
    """The permanent faults: probabilities per message, the longest delays in seconds, the errors of clocks."""

    delay_max_s: float = 0.002
    loss: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0
    fsync_max_s: float = 0.002
    bus_loss: float = 0.0
    clock_offset_s: float = 0.0
    clock_drift: float = 0.0
