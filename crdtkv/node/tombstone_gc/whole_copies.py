"""`WholeCopies`: by bucket, the partitions that a disk held in full when its node last counted.

An old copy gives up a shard only for a newer whole one (`old_copy`). Being a replica is not enough, since the disk may
be empty; being a member is too much, since the newest of several restored snapshots belongs to a learner too.
"""

from crdtkv.encoding import cbor
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.ring.partition_set import mask_of, to_bits
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.flat_rows import rows_of


class WholeCopies:
    """The record of one disk; `by_bucket` has the partitions as bits. Changes go to the store's current batch."""

    def __init__(self, cluster: ClusterView, store: Store) -> None:
        self._cluster = cluster
        self._store = store
        self.is_refreshed = False
        flat = cbor.decode(store.get(rows.WHOLE_COPIES) or cbor.encode([]))
        self.by_bucket: dict[str, bytes] = {row[0]: row[1] for row in rows_of(flat, (str, bytes))}

    def refresh(self) -> None:
        """Record what this node serves now, if it counts."""
        cluster = self._cluster
        if not cluster.features.rollbacks or not cluster.may.vouch or cluster.is_sole:
            return
        self.is_refreshed = True
        served = {first: self._served(first) for first in cluster.placements}
        lacking, restores = cluster.closed | cluster.shards.unfilled, cluster.ring.topology.restores
        names = [name for name in cluster.buckets if name.encode() not in lacking and not restores.refuses(name)]
        firsts = {name: cluster.shards.first_of(name.encode()) for name in names}
        self._set({name: served[first] for name, first in firsts.items() if cluster.takes_requests(first)})

    def give_up(self, bucket: str) -> None:
        """Record that a bucket is outdated here."""
        self._set({name: bits for name, bits in self.by_bucket.items() if name != bucket})

    def _served(self, first: int) -> bytes:
        cluster, partitions = self._cluster, self._cluster.ring.partitions
        own = [one for one in range(partitions) if cluster.node in cluster.replica_set(first + one).before]
        return to_bits(mask_of(own), partitions)

    def _set(self, by_bucket: dict[str, bytes]) -> None:
        if by_bucket != self.by_bucket:
            self.by_bucket = by_bucket
            flat: list[object] = []
            for name in sorted(by_bucket):
                flat += (name, by_bucket[name])
            self._store.put(rows.WHOLE_COPIES, cbor.encode(flat))
