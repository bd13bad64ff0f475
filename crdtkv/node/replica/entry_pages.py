"""`EntryPages`: stores and drops whole pages of one shard, at a fraction of the cost of doing so key by key.

It handles only the simple case: a small plain value (`crdt.plain_values`) of a key that is absent, or an unchanged
entry that is nothing but its row. Whatever needs more is returned to the caller, who takes it to the `Replica`. The
result on disk is the same either way.

The savings come from the order of a page. One scan finds the keys that are present, neighbors in a segment of a Merkle
tree make one change of it, and nothing enters the entry cache, where it would displace the keys that clients use.
"""

from collections.abc import Callable
from typing import Any, Final

from crdtkv.crdt.plain_values import PlainValues
from crdtkv.hashing import digest_of, entry_digest
from crdtkv.merkle.forest import LEAF_BITS, MerkleForest
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.reserve import disk_is_full
from crdtkv.storage import rows
from crdtkv.storage.patching import PatchingStore, page_rows
from crdtkv.storage.store import Row

#: A key and the bytes of its entry.
Arrival = tuple[PlacedKey, bytes]
#: The bytes of a token that decide on its partition and segment.
_TOP_BYTES: Final = 5


class EntryPages:
    """The pages of one node."""

    def __init__(self, kernel: Kernel, replica: Replica, store: PatchingStore, forest: MerkleForest) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._shards = kernel.cluster.shards
        self._replica = replica
        self._entries = replica.entries
        self._store = store
        self._forest = forest

    def store_new(self, shard: int, page: list[Arrival], plain: PlainValues) -> list[Arrival]:
        """Store the plain values of absent keys, as `plain` checks them; return the other entries, to be merged.

        Raises:
            ProtocolError: an entry is malformed; nothing was written.
            InsufficientStorage: the disk is almost full; nothing was written.
        """
        if not page:
            return []
        replica, entries = self._replica, self._entries
        if not entries.has_disk_space:
            raise disk_is_full()
        if self._cluster.closed:
            for key, _ in page:
                entries.check_open(key)
        present, known_until = self._present([key.storage_key for key, _ in page])
        actor, small_bytes = replica.write_actor, replica.limits.small_bytes("register")
        new: list[Row] = []
        timestamps: list[int] = []
        rest: list[Arrival] = []
        for arrival in page:
            key, encoded = arrival
            storage_key = key.storage_key
            is_absent = storage_key <= known_until and storage_key not in present
            present.add(storage_key)
            # A dot of this node may be evidence that it has lost data.
            is_simple = is_absent and len(encoded) <= small_bytes and not actor.is_named_in(encoded)
            timestamp = plain.timestamp(encoded, key.type_tag) if is_simple else 0
            if timestamp:
                new.append((storage_key, encoded))
                timestamps.append(timestamp)
            else:
                rest.append(arrival)
        for timestamp in sorted(timestamps, reverse=True):
            replica.clock.observe(timestamp, self._step.now.wall_ms)
            if replica.clock.last >= timestamp:
                break
        self._add_to_tree(shard, new)
        self._forest.copied[shard] = [(key.storage_key, encoded) for key, encoded in page]
        for storage_key, encoded in new:
            self._store.put(rows.data_row(storage_key), encoded)
            entries.index.add(storage_key)
            entries.bypassed(storage_key)
            entries.changes.note(storage_key)
        return rest

    def release(self, shard: int, digests: list[Any], is_kept: Callable[[bytes], bool]) -> list[Any]:
        """Drop the entries for which `Replica.release` would do nothing else; return the digests of the others.

        `digests` are `[storage key, digest, …]` in key order, of entries that all home replicas hold.
        """
        replica, entries, store, forest = self._replica, self._entries, self._store, self._forest
        has_tree = any(forest.is_built(one) or forest.is_building(one) for one in self._shards.with_undeclared(shard))
        if not digests or has_tree or replica.unconfirmed_by:
            return digests
        first, last, limit = digests[0][0], digests[-1][0] + b"\0", 2 * len(digests)
        notes = store.scan_keys(rows.tombstone_row(first), rows.tombstone_row(last), limit)
        if len(notes) == limit:
            return digests
        noted = {rows.storage_key_in(row) for row in notes}
        actor, of_counters = [name.encode() for name in replica.write_actor.forms]
        # Without its patches, the row of a large entry has another digest.
        stored = dict(store.scan_unpatched(rows.data_row(first), rows.data_row(last), limit))
        rest: list[Any] = []
        for item in digests:
            storage_key = item[0]
            row = rows.data_row(storage_key)
            encoded = stored.get(row, b"")
            is_own = actor in encoded or of_counters in encoded
            is_simple = digest_of(storage_key, encoded) == item[1] and storage_key not in noted and not is_own
            if not is_simple or is_kept(storage_key):
                rest.append(item)
                continue
            if replica.observer is not None:
                replica.observer.cleaning(storage_key)
            store.delete_unpatched(row, len(encoded))
            entries.index.remove(storage_key)
            entries.recent.forget(storage_key)
            entries.bypassed(storage_key)
            entries.tombstones.eras.departed(storage_key)
            replica.write_actor.dropped(storage_key)
        self._step.stats.count("entries_released", len(digests) - len(rest))
        return rest

    def _present(self, storage_keys: list[bytes]) -> tuple[set[bytes], bytes]:
        """Return the stored keys from the lowest of these on, and the key up to which that set is complete."""
        last, limit = max(storage_keys), 8 * page_rows(self._store, len(storage_keys) // 4 + 1)
        found = self._store.scan_keys(rows.data_row(min(storage_keys)), rows.data_row(last) + b"\0", limit)
        present = [rows.storage_key_in(row) for row in found]
        return set(present), last if len(found) < limit else present[-1]

    def _add_to_tree(self, shard: int, new: list[Row]) -> None:
        """Add the digests of entries, one change for each run of keys in one segment."""
        forest = self._forest
        tree = forest.without_pending(shard)
        if tree is None or forest.is_building(shard):  # a scan may have stopped within any segment
            for storage_key, encoded in new:
                forest.changed(shard, storage_key, 0, entry_digest(storage_key, encoded))
            return
        shift = 8 * _TOP_BYTES - (forest.partitions.bit_length() - 1) - LEAF_BITS - tree.segments.depth
        first, segment, digest = b"", -1, 0
        for storage_key, encoded in new:
            here = int.from_bytes(storage_key[:_TOP_BYTES], "big") >> shift
            if here != segment:
                if first:
                    forest.changed(shard, first, 0, digest)
                first, segment, digest = storage_key, here, 0
            digest ^= entry_digest(storage_key, encoded)
        if first:
            forest.changed(shard, first, 0, digest)
