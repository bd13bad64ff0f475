"""`Stability`: this node's answers to collectors, its own included. It does not remember its votes.

In a roll call it closes an era, and names its *basis*: a digest of all that decides who can hold a copy of a key. It
also names the partitions on which it must vote. These are its own, or all if it has had *strays* since the collector's
oldest barrier began: hints with entries, or entries of which it is no replica.

It consents to a tombstone if, since the era of a barrier that has passed (`barriers`), it has held exactly that
tombstone or no entry, and no stray of the key. Its own grace period must be over, too.

A node that consents assigns no timestamp at or below that of the tombstone. So a new write of an `lww` key wins against
the tombstone, should it come back from a replica that has missed the drop.
"""

from collections.abc import Container
from dataclasses import replace

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.errors import ProtocolError
from crdtkv.hashing import digest_of
from crdtkv.node.geo_rpc.bus_link import AllNodes, BusLink
from crdtkv.node.handoff.hints import Hints
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.node.replica.horizons import Horizons, horizons_from
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.tombstones import Noted
from crdtkv.node.tombstone_gc.old_copy import OldCopy
from crdtkv.ring.catalog import definition_in
from crdtkv.ring.partition_set import mask_of, to_bits
from crdtkv.ring.token import bucket_in, storage_key_of
from crdtkv.wire.collection_messages import CONSENT, REFUSAL, RollCall, RollCallReply, TombstoneBatch
from crdtkv.wire.flat_rows import rows_of


class Stability:
    """The answers of one node; each holds once the step's commit is durable.

    `proposed` are the storage keys that have an open proposal of a conditional write here.
    """

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        hints: Hints,
        outbox: Outbox,
        held: HeldShards,
        proposed: Container[bytes],
        fence: CollectionFence,
        horizons: Horizons,
        old_copy: OldCopy,
        bus: BusLink,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._tombstones = replica.entries.tombstones
        self._eras = replica.entries.tombstones.eras
        self._hints = hints
        self._outbox = outbox
        self._held = held
        self._proposed = proposed
        self._fence = fence
        self._horizons = horizons
        self._old_copy = old_copy
        self._bus = bus
        #: By the first shard of a placement, under the ring epoch `_of_epoch`.
        self._bases: dict[int, bytes] = {}
        self._of_epoch = 0
        hints.on_departure = self._eras.departed

    def answer(self, request: RollCall) -> RollCallReply:
        """Answer a roll call.

        Raises:
            ProtocolError: it is malformed.
        """
        cluster, first, horizons = self._cluster, request.first, horizons_from(request.horizons)
        self._fence.heard(request.fence)
        basis = self._basis(first)
        # Nobody may be left out, also not by a collector with an older configuration or ring.
        if not basis or any(node not in request.nodes for node in self._others(first)):
            return RollCallReply(request.id, b"")
        self._horizons.adopt(horizons)
        self._old_copy.note_alive()
        has_strays = self._hints.has_entries or self._held.leftover or self._eras.last_departure > request.era
        partitions = cluster.ring.partitions
        mask = mask_of([one for one in range(partitions) if has_strays or cluster.is_home(first + one)])
        era, wall_ms = self._eras.close(), self._step.now.wall_ms
        return RollCallReply(request.id, basis, era, self._fence.number, wall_ms, to_bits(mask, partitions))

    def vote(self, batch: TombstoneBatch) -> list[int]:
        """Return the votes on a batch; if it `drops`, drop the tombstones to which this node consents.

        Raises:
            ProtocolError: it is malformed.
        """
        asked = [(storage_key_of(row[0]), row[1]) for row in rows_of(batch.rows, (bytes, bytes))]
        if len({bucket_in(storage_key) for storage_key, _ in asked}) != 1:
            raise ProtocolError("a batch has tombstones of one bucket")
        bucket = bucket_in(asked[0][0]).decode(errors="replace")
        if not self._may_vote(batch, bucket):
            return [REFUSAL] * len(asked)
        self._replica.stay_above(batch.newest)
        horizon_ms = min(batch.horizon_ms, self._horizons.of(bucket), self._horizons.due_before_ms(bucket))
        is_home = self._cluster.is_home(batch.shard)
        votes: list[int] = []
        for storage_key, digest in asked:
            noted = self._tombstones.for_vote(storage_key) if is_home else None
            votes.append(self._vote(storage_key, digest, noted, batch.era, horizon_ms))
            if batch.drops and votes[-1] == CONSENT and noted is not None:
                self._replica.drop(storage_key, noted)
        return votes

    def is_unhinted(self, storage_key: bytes) -> bool:
        """Return whether, as far as this node can see, the home replicas of a key hold all of its versions."""
        bucket = bucket_in(storage_key).decode(errors="replace")
        return self._is_at_rest and self._is_placed(bucket) and not self._hints.has(storage_key)

    def _vote(self, storage_key: bytes, digest: bytes, noted: Noted | None, era: int, horizon_ms: int) -> int:
        if self._hints.has(storage_key) or self._eras.has_departed(storage_key, era):
            return REFUSAL
        if storage_key in self._proposed or storage_key in self._replica.write_actor.reserved:
            return REFUSAL  # an unfinished write builds on the entry
        if noted is None:
            return CONSENT if self._replica.entries.encoded(storage_key) is None else REFUSAL
        if noted.digest != digest or self._outbox.has_row(storage_key):
            return REFUSAL
        if noted.ended_ms >= horizon_ms:
            return max(noted.ended_ms, REFUSAL)
        return CONSENT if noted.era <= era else REFUSAL

    def _may_vote(self, batch: TombstoneBatch, bucket: str) -> bool:
        shards = self._cluster.shards
        first = batch.shard - shards.partition_of(batch.shard)
        if not batch.basis or batch.basis != self._basis(first) or batch.era >= self._eras.current:
            return False
        if shards.first_of(bucket.encode()) != first or not self._is_placed(bucket):
            return False
        return batch.newest <= from_wall_ms(self._step.now.wall_ms)

    @property
    def _is_at_rest(self) -> bool:
        cluster = self._cluster
        return self._fence.is_known and cluster.may.collect

    def _is_placed(self, bucket: str) -> bool:
        """Return whether every data center has followed the last move: one that has not may be filling unnoticed."""
        definition = definition_in(self._cluster.ring.topology.buckets, bucket)
        return definition is None or definition.is_known_to(self._cluster.peers)

    def _others(self, first: int) -> list[str]:
        return AllNodes(self._kernel, self._bus, self._cluster.placements[first].datacenters).others

    def _basis(self, first: int) -> bytes:
        """Return the basis for the placement with the `first` shard; empty if this node cannot take part now."""
        cluster = self._cluster
        if first not in cluster.placements or not self._tombstones.is_queueing or not self._is_at_rest:
            return b""
        if self._of_epoch != cluster.epoch:
            self._of_epoch, self._bases = cluster.epoch, {}
        if first not in self._bases:
            self._bases[first] = digest_of(cluster.fingerprint, self._described(first))
        return self._bases[first]

    def _described(self, first: int) -> bytes:
        """Describe the ring, the data centers and this disk. Changes of other buckets must not delay collection."""
        cluster, topology = self._cluster, self._cluster.ring.topology
        moved = [
            one for one in topology.buckets if one.is_moved and cluster.shards.first_of(one.name.encode()) == first
        ]
        topology = replace(topology, epoch=0, ring_version=cluster.ring_unchanged_since, buckets=tuple(moved))
        # After an unproven start, eras may have been lost. A sole node would have lost their barriers with them.
        if not self._others(first):
            return replace(topology, nodes=()).to_json()
        return topology.to_json() + f"{cluster.datacenters} {self._replica.write_actor.continued_from}".encode()
