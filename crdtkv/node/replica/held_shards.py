"""`HeldShards`: the shards of which this disk may store entries.

They are those of this node under the present ring, and those that it held before and has not cleaned up yet
(`ownership.cleanup`). They are stored in the same commit as the topology document, so a restart forgets none.
"""

from collections.abc import Iterable

from crdtkv.encoding import cbor
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.replica.bucket_layout import placements_in
from crdtkv.ring.shards import Shards, is_undeclared
from crdtkv.storage import rows
from crdtkv.storage.store import Store


class HeldShards:
    """The shards of one disk; `leftover` are those of which this node is no home replica any more."""

    def __init__(self, cluster: ClusterView, store: Store, regrouped: Iterable[tuple[int, int]] = ()) -> None:
        """Load the shards; `regrouped` are the arguments of `regroup` for what has changed since the last run."""
        self._cluster = cluster
        self._store = store
        stored = store.get(rows.HELD_SHARDS)
        self._held = frozenset(cbor.decode(stored)) if stored is not None else frozenset[int]()
        self.leftover: list[int] = []
        #: The leftover shards that have received an entry since their cleanup may have begun.
        self._refilled: set[int] = set()
        for before, after in regrouped:
            self.regroup(before, after)
        self.follow()
        # The configuration may have changed, and with it the shards of the entries that wait for the cleanup.
        partitions = {cluster.shards.partition_of(shard) for shard in self.leftover}
        self._set(self._held | frozenset([first + one for first in cluster.placements for one in partitions]))
        self.follow()

    def follow(self) -> None:
        """Note the shards of this node under the present ring, in the store's current batch."""
        shards, own = self._cluster.shards, frozenset(self._cluster.own_shards())
        placements = self._cluster.placements
        removed = frozenset([shard for shard in self._held if shard - shards.partition_of(shard) not in placements])
        kept = self._still_replicated(removed)
        # The entries of a removed placement are undeclared, so the cleanup finds them in the default shard.
        moved = frozenset([shards.partition_of(shard) for shard in removed - kept])
        self._set((self._held - removed) | kept | moved | own)
        if self._cluster.is_leaving and self._has_lost_track():
            self._set(self._held | frozenset(range(self._cluster.shards.partitions)))
        left = self._held - own - kept
        # The cleanup may be partway through the first one.
        self.leftover = [shard for shard in self.leftover if shard in left] + sorted(left.difference(self.leftover))

    def add_placement(self, first: int) -> None:
        """Note that entries of undeclared buckets now belong to the placement that begins with this shard."""
        partitions = self._cluster.shards.partitions
        self._set(self._held | frozenset([first + shard for shard in self._held if shard < partitions]))
        self.follow()

    def regroup(self, before: int, after: int) -> None:
        """Note that entries of the placement that begins with shard `before` now belong to another one."""
        if after in self._cluster.placements:
            partitions, first = self._cluster.shards.partitions, max(before, 0)
            self._set(self._held | frozenset([after + one for one in range(partitions) if first + one in self._held]))

    def received(self, shard: int) -> None:
        """Note that another node gave this one an entry of a shard, in the store's current batch.

        A node that does not declare a bucket gives its entries to the default replicas, which may not be its own.
        """
        if self._cluster.is_home(shard) or is_undeclared(shard) or not self._cluster.replicas(shard):
            return
        if shard not in self._held:
            self._set(self._held | {shard})
            self.leftover.append(shard)
        elif self.leftover and self.leftover[0] == shard:
            self._refilled.add(shard)

    def release(self, shard: int) -> bool:
        """Forget a shard that was read to its end, in the store's current batch; return False if it must be reread."""
        if shard in self._refilled:
            self._refilled.remove(shard)
            self.postpone(shard)
            return False
        self._set(self._held - {shard})
        self.leftover.remove(shard)
        return True

    def postpone(self, shard: int) -> None:
        """Release a shard after all others."""
        self.leftover.remove(shard)
        self.leftover.append(shard)

    def _still_replicated(self, removed: frozenset[int]) -> frozenset[int]:
        """Return the shards of removed placements of which this node would be a home replica if they were declared."""
        if not removed:
            return removed
        cluster = self._cluster
        noted = Shards(cluster.shards.partitions, placements_in(self._store))
        kept: list[int] = []
        for shard in removed:
            placement = noted.placement_of(shard)
            if placement is not None and cluster.node in cluster.ring.replicas_of(
                noted.partition_of(shard), placement.replication_factor
            ):
                kept.append(shard)
        return frozenset(kept)

    def _has_lost_track(self) -> bool:
        """Return whether a removed bucket had its own number of replicas; its entries may be in any partition."""
        return any(
            placement.replication_factor > 0 and is_undeclared(self._cluster.shards.first_of(bucket.encode()))
            for bucket, placement in placements_in(self._store).items()
        )

    def _set(self, held: frozenset[int]) -> None:
        if held != self._held:
            self._held = held
            self._store.put(rows.HELD_SHARDS, cbor.encode(sorted(held)))


# Finds the shards whose replicas in this data center have all lost data.


def without_intact_replica(cluster: ClusterView) -> list[int]:
    """Return this node's shards whose remaining home replicas are all learners."""
    learners = cluster.ring.learners
    if not learners:
        return []
    gone = {node.name for node in cluster.ring.topology.nodes if node.is_lost}
    remaining = {shard: set(cluster.replica_set(shard).before) - gone for shard in cluster.own_shards()}
    return [shard for shard, names in remaining.items() if names and names <= learners]
