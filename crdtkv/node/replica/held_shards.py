"""`HeldShards`: the shards of which this disk may store entries.

They are those of this node under the present ring, and those that it held before and has not cleaned up yet
(`ownership.cleanup`). They are stored in the same commit as the topology document, so a restart forgets none.
"""

from crdtkv.encoding import cbor
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.replica.placements import placements_in
from crdtkv.ring.shards import is_undeclared
from crdtkv.storage import rows
from crdtkv.storage.store import Store


class HeldShards:
    """The shards of one disk; `leftover` are those of which this node is no home replica any more."""

    def __init__(self, cluster: ClusterView, store: Store) -> None:
        self._cluster = cluster
        self._store = store
        stored = store.get(rows.HELD_SHARDS)
        self._held = frozenset(cbor.decode(stored)) if stored is not None else frozenset[int]()
        self.leftover: list[int] = []
        self.follow()

    def follow(self) -> None:
        """Note the shards of this node under the present ring, in the store's current batch."""
        own = frozenset(self._cluster.own_shards())
        self._set(self._held | own)
        if self._cluster.is_leaving and self._has_lost_track():
            self._set(self._held | frozenset(range(self._cluster.shards.partitions)))
        self.leftover = sorted(self._held - own)

    def add_placement(self, first: int) -> None:
        """Note that entries of undeclared buckets now belong to the placement that begins with this shard."""
        partitions = self._cluster.shards.partitions
        self._set(self._held | frozenset([first + shard for shard in self._held if shard < partitions]))
        self.follow()

    def released(self, shard: int) -> None:
        """Note that no entry of a shard is left, in the store's current batch."""
        self._set(self._held - {shard})
        self.leftover.remove(shard)

    def postpone(self, shard: int) -> None:
        """Release a shard after all others."""
        self.leftover.remove(shard)
        self.leftover.append(shard)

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
