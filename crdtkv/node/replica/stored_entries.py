"""`StoredEntries`: the entries on this node's disk, and everything that changes with one of them.

A change of an entry also changes its digest in the Merkle tree, the key index, the note of a tombstone, the log of
changes that watchers follow, and the recent differences of a large entry, all in the commit of the present step.
Nothing here knows why an entry changes: `replica` decides that.

A read also returns whether its key is durable (`commits`); an answer with a key that is not durable is held back.
"""

from typing import Final

from crdtkv.causality.context import CausalContext
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.entry_format import HEADS, may_expire
from crdtkv.crdt.packing import COLLECTION_HEADS
from crdtkv.crdt.plain_values import VALUE_HEADS
from crdtkv.crdt.traces import TRACED, has_traces
from crdtkv.crdt.visibility import certain_end, has_only_removed
from crdtkv.errors import InsufficientStorage
from crdtkv.hashing import entry_digest
from crdtkv.ids import type_in
from crdtkv.merkle.forest import MerkleForest
from crdtkv.node.kernel.events import SPENT
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.change_log import ChangeLog
from crdtkv.node.replica.commits import Commits
from crdtkv.node.replica.entry_cache import NOTHING, TINY_BYTES, EntryCache, Held
from crdtkv.node.replica.entry_limits import EntryLimits
from crdtkv.node.replica.expiring_members import ExpiringMembers
from crdtkv.node.replica.expiry_queue import ExpiryQueue
from crdtkv.node.replica.expiry_windows import ExpiryWindows
from crdtkv.node.replica.full_collections import FullCollections
from crdtkv.node.replica.key_index import KeyIndex
from crdtkv.node.replica.recent_deltas import Change, RecentDeltas
from crdtkv.node.replica.reserve import Reserve
from crdtkv.node.replica.tombstones import Tombstones
from crdtkv.node.replica.traced_keys import TracedKeys
from crdtkv.ring.token import bucket_in, identity_in
from crdtkv.storage import rows
from crdtkv.storage.blob_policy import BLOB_BYTES_MIN
from crdtkv.storage.patching import PatchingStore

_REGISTER: Final = HEADS["register"]
_ONE_VALUE: Final = VALUE_HEADS["register"]


def _nothing() -> None:
    """Return None: no entry is stored."""


class StoredEntries:
    """The stored entries of one node, by storage key."""

    def __init__(
        self,
        kernel: Kernel,
        store: PatchingStore,
        forest: MerkleForest,
        index: KeyIndex,
        tombstones: Tombstones,
        limits: EntryLimits,
        cache_mib: int,
        watch_log_keys: int,
    ) -> None:
        self._cluster = kernel.cluster
        self._shards = kernel.cluster.shards
        self._step = kernel.step
        self._store = store
        self.limits = limits
        self.index = index
        self.tombstones = tombstones
        self.commits = Commits(store)
        self._dirty = self.commits.dirty
        self.changes = ChangeLog(watch_log_keys)
        self.expiring = ExpiryQueue(kernel, store)
        self.windows = ExpiryWindows(store, kernel.step, self.expiring)
        self.members = ExpiringMembers(kernel, store, self.expiring, tombstones)
        self.traced = TracedKeys(kernel, store, self.expiring)
        self.full = FullCollections(limits.entry_bytes_max)
        self.recent = RecentDeltas(kernel.step.budget.recent_bytes)
        self._cache = EntryCache(cache_mib * 1024 * 1024)
        self._forest = forest
        forest.read = lambda storage_key: self.read(storage_key)[0]
        #: Whether the disk is above its free-space floor; below, the `reserve` decides which entries it accepts.
        self.has_disk_space = True
        self.reserve = Reserve(kernel)
        self.remnants = store.remnants

    @property
    def store(self) -> PatchingStore:
        """The rows of the disk."""
        return self._store

    @property
    def takes_removals(self) -> bool:
        """Whether the disk has space at least for removals."""
        return self.has_disk_space or self.reserve.left != SPENT

    def is_cached(self, storage_key: bytes) -> bool:
        """Return whether what is stored under a key is known without reading the store."""
        return self._cache.has(storage_key)

    @property
    def is_stalled(self) -> bool:
        """Whether flushes or compactions have fallen behind, so that bulk writes should wait."""
        return self._store.gauge.is_stalled()

    def held(self, storage_key: bytes) -> Held:
        """Return what is stored under a key, with its digest."""
        held = self._cache.get(storage_key) or self._load(storage_key)
        if not held.is_examined:
            assert held.entry is not None
            self._examine(storage_key, held, held.entry)
        return held

    def size_of(self, storage_key: bytes) -> int:
        """Return the size of the entry of a key, 0 if there is none."""
        return (self._cache.get(storage_key) or self._load(storage_key)).size

    def get(self, storage_key: bytes) -> Entry | None:
        """Return the entry of a key, None if there is none."""
        held = self._cache.get(storage_key) or self._load(storage_key)
        if held.entry is None and held.encoded is not None:
            held.entry = Entry.lasting(held.encoded, type_in(identity_in(storage_key)))
        return held.entry

    def cached_collection(self, storage_key: bytes) -> Entry | None:
        """Return the entry of a key if it is a collection in the cache; this never reads the store."""
        held = self._cache.get(storage_key)
        return held.entry if held is not None and held.is_collection else None

    def cached_as(self, storage_key: bytes, encoded: bytes) -> Entry | None:
        """Return the `cached_collection` of a key if it has these bytes."""
        cached = self.cached_collection(storage_key)
        return cached if cached is not None and cached.to_bytes() == encoded else None

    def read(self, storage_key: bytes) -> tuple[bytes | None, bool]:
        """Return the stored bytes of a key, and whether they are durable."""
        held = self._cache.get(storage_key) or self._load(storage_key)
        encoded = held.encoded
        if encoded is None and held.entry is not None:
            encoded = held.entry.to_bytes()
        return encoded, storage_key not in self._dirty

    def encoded(self, storage_key: bytes) -> bytes | None:
        """Return the stored bytes of a key without caching the entry."""
        held = self._cache.get(storage_key)
        if held is None:
            return self._store.get(rows.data_row(storage_key))
        return held.encoded or self.read(storage_key)[0]

    def lacking(self, storage_key: bytes, seen: CausalContext) -> Entry | None:
        """Return the part of an entry that a replica that has seen `seen` lacks; None if that is not known."""
        stored = self.get(storage_key)
        part = self.recent.behind(storage_key, seen)
        return part if stored and part and Change(seen, part).makes_up(stored.context) else None

    def changed_lately(self, storage_key: bytes) -> Change | None:
        """Return all recent changes of a large entry as one; None if they do not lead to its current context."""
        stored, recent = self.get(storage_key), self.recent.all_of(storage_key)
        return recent if stored and recent and recent.makes_up(stored.context) else None

    def check_open(self, key: PlacedKey) -> None:
        """Check that this node stores the bucket of a key.

        Raises:
            InsufficientStorage: it does not (`bucket_layout`); callers treat that like a full disk.
        """
        if bucket_in(key.storage_key) in self._cluster.closed:
            raise InsufficientStorage("the bucket was dropped or moved: this node does not store it now")

    def put(self, key: PlacedKey, entry: Entry, change: Entry | None) -> None:
        """Store an entry; `change` is its difference from the one before, if it is known.

        Raises:
            InsufficientStorage: the disk is almost full; nothing was written.
        """
        if not self.has_disk_space:
            self.reserve.check(key.storage_key, self.get(key.storage_key), entry)
        if self._cluster.closed:
            self.check_open(key)
        storage_key = key.storage_key
        # First, because it reads: if the disk fails now, nothing was written yet.
        before, expires_at = self.held(storage_key), entry.expires_at
        if entry.own_expiries or entry.cutoffs:
            self.members.storing(storage_key, self.get(storage_key), entry, expires_at)
        if expires_at is not None:
            self._note(storage_key, entry, expires_at, before)
        elif before.is_noted:
            self.tombstones.forget(storage_key)
        if entry.size < before.size and (expires_at == 0 or 2 * entry.size < before.size):
            self.remnants.size_bytes += before.size - entry.size
            if before.size >= BLOB_BYTES_MIN:
                self.remnants.large_bytes += before.size - entry.size
        whole_bytes = self.limits.small_bytes(key.type_tag)
        if entry.size > whole_bytes or before.size > whole_bytes:
            self._put_large(key, entry, change, before.may_be_patched)
            if before.size:
                self.remnants.are_new = True
            else:
                self.index.add(storage_key)
            held = Held(entry.size, 0, None, False, entry)
            held.may_be_patched = entry.size > self.limits.whole_entry_bytes
            self._examine(storage_key, held, entry)
            self._stored(storage_key, held)
        else:
            self._put_small(key, before, entry.to_bytes(), expires_at is not None, entry)
        if expires_at is not None or before.is_noted:
            self.index.set_end(storage_key, None if expires_at is None else certain_end(entry))

    def put_lasting(self, key: PlacedKey, before: Held, encoded: bytes) -> None:
        """Store the bytes of a small entry that never becomes a tombstone by itself, in the place of a small one.

        Raises:
            InsufficientStorage: the disk is almost full; nothing was written.
        """
        if not self.has_disk_space:
            self.reserve.check(key.storage_key, self.get(key.storage_key), Entry.from_replica(encoded, key.type_tag))
        if self._cluster.closed:
            self.check_open(key)
        if before.is_noted:
            self.tombstones.forget(key.storage_key)
            self.index.set_end(key.storage_key, None)
        self._put_small(key, before, encoded, False, None)

    def drop(self, shard: int, storage_key: bytes, digest: int) -> bytes:
        """Drop an entry, which has this digest, and return it; its tombstone note stays."""
        encoded = self._store.pop_entry(storage_key)
        assert entry_digest(storage_key, encoded) == digest, "the entry is the one that may be dropped"
        self._forest.changed(shard, storage_key, digest, 0)
        self.index.remove(storage_key)
        self.recent.forget(storage_key)
        self.members.queue.discard(storage_key)
        self.traced.waits.discard(storage_key)
        self.bypassed(storage_key)
        return encoded

    def bypassed(self, storage_key: bytes) -> None:
        """Note that the entry of a key was stored or dropped past the cache."""
        self._cache.discard(storage_key)
        self.full.forget(storage_key)
        self.commits.touch(storage_key)

    def forget_cached(self) -> None:
        """Drop all caches, so that everything is read from the disk again."""
        self._cache.clear()
        self.recent.clear()
        self.tombstones.forget_cached()
        self._store.forget_known()

    def _put_small(self, key: PlacedKey, before: Held, encoded: bytes, is_noted: bool, entry: Entry | None) -> None:
        storage_key = key.storage_key
        digest = entry_digest(storage_key, encoded)
        shard = self._shards.shard_of(storage_key) if self._shards.were_regrouped else key.shard
        self._forest.changed(shard, storage_key, before.digest, digest)
        if before.may_be_patched:
            self._store.put_plain(storage_key, encoded, True)
        else:
            self._store.put(rows.data_row(storage_key), encoded)
        if before.size:
            self.remnants.are_new = True
        else:
            self.index.add(storage_key)
        self._stored(storage_key, Held(len(encoded), digest, encoded, is_noted, entry))

    def _put_large(self, key: PlacedKey, entry: Entry, change: Entry | None, may_be_patched: bool) -> None:
        """Put an entry that is large, or was: trees are updated later, other replicas and the disk get differences."""
        before = self.get(key.storage_key)
        if before is not None and change is not None and self.limits.is_large(entry):
            self.recent.note(key.storage_key, before.context, change, self._step.now.monotonic_s)
        else:
            self.recent.forget(key.storage_key)
        if key.type_tag not in REPLACED_WHOLE and not (
            self.recent.has(key.storage_key) and self.limits.is_large(before)
        ):
            self.recent.miss(key.storage_key, self._step.now.monotonic_s)
        shard = self._shards.shard_of(key.storage_key)
        self._forest.changed_largely(shard, key.storage_key, before.to_bytes if before is not None else _nothing)
        self._store.put_entry(key.storage_key, entry.pieces, entry.size, may_be_patched)
        self.full.note(key.storage_key, entry)
        if key.type_tag in TRACED and self._may_need_pruning(before, entry, change):
            self.traced.note(key.storage_key)

    def _may_need_pruning(self, before: Entry | None, entry: Entry, change: Entry | None) -> bool:
        """Return whether a change may have raised the share of traces in an entry, or has made it large."""
        if before is None or change is None or not self.limits.is_large(before) or self.limits.is_large(change):
            return True
        return entry.size < before.size or has_traces(change)

    def _note(self, storage_key: bytes, entry: Entry, expires_at: int, before: Held) -> None:
        wall_ms = self._step.now.wall_ms
        replaced = self.get(storage_key) if before.is_noted else None
        if replaced is not None and replaced.cutoffs and not entry.cutoffs:
            # The grace period begins now: a snapshot with the cutoffs must be older than the horizon.
            self.tombstones.forget(storage_key)
        elif expires_at == 0 and before.is_noted:
            wall_ms = self._dead_since_ms(storage_key, entry)
        self.tombstones.note(storage_key, entry.to_bytes(), wall_ms, wall_ms_of(expires_at), before.size > 0)

    def _dead_since_ms(self, storage_key: bytes, tombstone: Entry) -> int:
        """Return the time for the note of a tombstone: upkeep on a dead key must not begin another grace period."""
        before, noted, wall_ms = self.get(storage_key), self.tombstones.get(storage_key), self._step.now.wall_ms
        if before is None or noted is None or not noted.is_queued:
            return wall_ms
        return min(wall_ms, noted.queued_ms) if has_only_removed(before, tombstone) else wall_ms

    def _stored(self, storage_key: bytes, held: Held) -> None:
        self._cache.put(storage_key, held)
        self.commits.touch(storage_key)
        if self.changes.identity is not None:
            self.changes.note(storage_key)

    def _load(self, storage_key: bytes) -> Held:
        """Read what is stored under a key into the cache."""
        encoded, is_base = self._store.get_entry(storage_key)
        held = NOTHING
        if encoded is not None:
            self._step.loaded += 1
            if len(encoded) > TINY_BYTES and encoded.startswith(COLLECTION_HEADS):
                self._step.parsed_bytes += len(encoded)
                held = Held(len(encoded), 0, None, False, self._cache.restored(storage_key, encoded), is_examined=False)
            elif encoded.startswith(_REGISTER):  # a read needs only its bytes
                entry = Entry(None, None, expiries=None, encoded=encoded, type_tag="register", cutoffs=None)
                held = Held(len(encoded), 0, encoded, False, entry, is_examined=False)
            else:
                held = Held(len(encoded), 0, encoded, False, Entry.from_bytes(encoded), is_examined=False)
            held.may_be_patched = is_base
            if len(encoded) > self.limits.whole_entry_bytes and held.entry is not None:
                self.full.note(storage_key, held.entry)
        self._cache.put(storage_key, held)
        return held

    def _examine(self, storage_key: bytes, held: Held, entry: Entry) -> None:
        """Find out whether an entry has a note, and the digest of a small one."""
        is_plain = held.encoded is not None and held.encoded.startswith(_ONE_VALUE) and not may_expire(held.encoded)
        held.is_noted = not is_plain and entry.expires_at is not None
        if held.size <= self.limits.small_bytes(entry.type_tag):
            held.digest = entry.digest(storage_key)
        held.is_examined = True
