"""`TreeBuilder`: builds the Merkle trees that a node lacks, and scrubs the others, by scanning its disk.

Missing trees are built first, a piece at a time, so that no step takes long. Then the *scrub* rebuilds one tree after
another at a limited rate. It reads every entry, so it finds damaged blocks, and corrects trees and index rows that do
not match the disk.
"""

from crdtkv.config.model import RepairConfig
from crdtkv.merkle.forest import MerkleForest
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.store import Store, is_whole

#: One step scans at most this many rows, and this many shards; then a pause follows.
BUILD_ROWS = 500
BUILD_SHARDS = 64
BUILD_PAUSE_S = 0.01
#: The rate limit counts a row as at least this large, because small rows cost CPU time rather than disk bandwidth.
ROW_BYTES_MIN = 1024


class TreeBuilder:
    """Builds the trees of one node; `due_at` is when it continues, monotonic seconds."""

    def __init__(
        self, kernel: Kernel, store: Store, forest: MerkleForest, config: RepairConfig, entries: StoredEntries
    ) -> None:
        self._shards = kernel.cluster.shards
        self._step = kernel.step
        self._store = store
        self._forest = forest
        self._config = config
        self._entries = entries
        self._own = forest.shards
        self._to_build: list[int] = []
        self._cursors: dict[int, bytes] = {}
        scrubbed = store.get(rows.SCRUBBED)
        self._scrubbed = -1 if scrubbed is None else int.from_bytes(scrubbed, "big")
        #: Whether the shard being scrubbed takes several steps; then a restart resumes after it.
        self._is_long = False
        self.due_at = kernel.step.now.monotonic_s + config.rebuild_s
        self.follow(kernel.cluster.own_shards())

    def follow(self, own: list[int]) -> None:
        """Take the shards of this node from now on."""
        before, self._own = self._own, sorted(own)
        if before == self._own:
            return
        staying = frozenset(own)
        for shard in before:
            if shard not in staying:
                self._forest.forget(shard)
        self._to_build = [shard for shard in own if not self._forest.is_built(shard)]
        self._cursors = {}
        if self._to_build:
            self.due_at = self._step.now.monotonic_s

    def build(self) -> None:
        """Scan the next rows."""
        pause_s = self._build_missing() if self._to_build or not self._own else self._scrub()
        self.due_at = self._step.now.monotonic_s + pause_s

    def _build_missing(self) -> float:
        left = BUILD_ROWS
        for _ in range(BUILD_SHARDS):
            if not self._to_build or left <= 0:
                break
            left -= len(self._build_some(self._to_build[0], left))
            if self._to_build[0] not in self._cursors:
                self._to_build.pop(0)
        return BUILD_PAUSE_S if self._to_build else self._config.rebuild_s

    def _scrub(self) -> float:
        shard = next((one for one in self._own if one > self._scrubbed), self._own[0])
        page = self._build_some(shard, page_rows(self._store, BUILD_ROWS))
        if missing := self._entries.index.restore_missing([storage_key for storage_key, _ in page]):
            self._step.effects.notes.append(f"the key index lacked {missing} rows of shard {shard}: corrected")
        size = sum([max(len(entry), ROW_BYTES_MIN) for _, entry in page])
        pause_s = size / (self._config.scrub_mib_per_s * 1024 * 1024)
        if shard in self._cursors:
            self._is_long = True
            return max(pause_s, BUILD_PAUSE_S)
        self._scrubbed = shard
        if self._is_long:  # small shards are soon verified again, and an idle node should not write
            self._is_long = False
            self._store.put(rows.SCRUBBED, shard.to_bytes(8, "big"))
        return max(pause_s, self._config.rebuild_s)

    def _build_some(self, shard: int, limit: int) -> list[tuple[bytes, bytes]]:
        """Scan the next piece of a shard; return the rows that were read."""
        start, stop = rows.partition_range(self._shards.partition_of(shard), self._shards.partitions)
        cursor = self._cursors.pop(shard, None)
        if cursor is None:
            self._forest.begin(shard)
        else:
            start = rows.data_row(cursor) + b"\0"
        found = self._store.scan(start, stop, limit)
        page = [(rows.storage_key_in(row), entry) for row, entry in found]
        end = None if is_whole(found, limit) else page[-1][0]
        is_equal = self._forest.scanned(shard, self._shards.rows_of(shard, page), end)
        if end is not None:
            self._cursors[shard] = end
        elif not is_equal:
            # The caches do not match the disk: drop them, so that entries of peers are compared with the disk.
            self._entries.forget_cached()
            self._step.stats.count("merkle_trees_corrected")
            self._step.effects.notes.append(f"the tree of shard {shard} did not match the disk: corrected")
        return page
