"""`ComparedTimes`: the time for which a watcher of this node may claim, at another replica, to have all deletes.

This replica may have missed a delete. While it is a replica, the tombstone waits for it. But if it loses its disk or
its shard, the tombstone goes although the watcher has never heard of it. So the time is the later of two:

- the time up to which this node was compared with all other replicas;
- a time that the horizon must pass before anything is collected without this node. That takes a new barrier, during
  which the horizon advances by a third of the settle time. So a watcher that switches replicas at once is not refused.

The second time applies only once this node has learned its horizons. Until then, it also answers `Unavailable` to a
scan from a time more than the shortest grace period ago.
"""

from typing import Final

from crdtkv.encoding import cbor
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.repair.comparisons import Comparisons
from crdtkv.node.replica.horizons import Horizons
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.node.watch.log_times import LogTimes
from crdtkv.storage import rows

#: Shares of the settle time: for a switch of replicas, which leaves room for clocks that differ; and between samples.
SWITCH_SHARE: Final = 1 / 4
SAMPLE_SHARE: Final = 1 / 30


class ComparedTimes(Scheduled):
    """The times of one node. They are stored, because comparisons begin anew after a restart."""

    def __init__(self, kernel: Kernel, entries: StoredEntries, comparisons: Comparisons, horizons: Horizons) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = entries.store
        self._changes = entries.changes
        self._comparisons = comparisons
        self._horizons = horizons
        stored = cbor.decode(self._store.get(rows.COMPARED_UNTIL) or cbor.encode([]))
        #: By the first shard of a placement: this node's shards and their time; and that time by log position.
        self._latest: dict[int, tuple[list[int], int]] = {first: (shards, at_ms) for first, shards, at_ms in stored}
        self._samples: dict[int, LogTimes] = {}
        self._epoch = -1
        self._sample_at_s = 0.0
        self._is_saved = True

    def of(self, bucket: bytes, position: int) -> int:
        """Return the time of a watcher that has the changes up to a position of the log."""
        horizons, name = self._horizons, bucket.decode()
        if not horizons.is_complete:  # the nodes have never all met, and none of them could judge an earlier time
            return max(self._step.now.wall_ms, horizons.of(name))
        samples = self._samples.get(self._cluster.shards.first_of(bucket))
        compared_ms = samples.of(position) if samples is not None and self._epoch == self._cluster.epoch else None
        switch_ms = horizons.due_before_ms(name) + int(1000 * SWITCH_SHARE * horizons.settle_s)
        return max(compared_ms or 0, switch_ms, horizons.of(name))

    def next_timer(self) -> float | None:
        """Return None: a sample can wait for any step."""
        return None

    def run_due(self) -> None:
        """Take a sample if it is time, and save it with the next commit that is made anyway."""
        cluster, now_s = self._cluster, self._step.now.monotonic_s
        is_time = now_s >= self._sample_at_s or self._epoch != cluster.epoch
        if is_time and cluster.features.timed_cursors and not self._step.time.is_pending:
            self._epoch, self._sample_at_s = cluster.epoch, now_s + SAMPLE_SHARE * self._horizons.settle_s
            self._latest = {first: self._sample(first) for first in cluster.placements}
            self._samples = {first: self._samples.get(first) or LogTimes() for first in self._latest}
            for first, (_, at_ms) in self._latest.items():
                self._samples[first].note(self._changes.head, at_ms)
            self._is_saved = False
        if not self._is_saved and self._store.has_writes:
            self._is_saved = True
            flat = [[first, shards, at_ms] for first, (shards, at_ms) in self._latest.items()]
            self._store.put(rows.COMPARED_UNTIL, cbor.encode(flat))

    def _sample(self, first: int) -> tuple[list[int], int]:
        cluster, now = self._cluster, self._step.now
        shards = [shard for shard in range(first, first + cluster.ring.partitions) if cluster.is_home(shard)]
        until_s = min([now.monotonic_s, *[self._comparisons.known_until_s(shard) for shard in shards]])
        earlier_shards, earlier_ms = self._latest.get(first, (shards, 0))
        if earlier_ms > now.wall_ms or not set(earlier_shards).issuperset(shards):
            earlier_ms = 0
        return shards, max(earlier_ms, now.wall_ms - int(1000 * (now.monotonic_s - until_s)))
