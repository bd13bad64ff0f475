"""`TreeBuilder`: builds the Merkle trees that a node lacks, and scrubs and resizes the others, by scanning its disk.

Missing trees are built first, a piece at a time, so that no step takes long. Then the *scrub* rebuilds one partition
after another at a limited rate. It reads every entry, so it finds damaged blocks, and corrects trees and index rows
that do not match the disk. One scan builds the trees of all shards of a partition, undeclared buckets included.

Tokens are uniform, so the first page of a scan shows how large the partition is. That sets the depth of the new trees'
segments; writes need not count anything. Rows of other shards count too, because repair has to read past them.

In a tree that is far too shallow, each difference costs up to a whole leaf: 15 MB at 1 TB, where the scrub takes three
days. So the first page of a copy or a restore has its partition built again at once, while it is nearly empty. Puts can
outrun the scrub too. It reads a partition that has outgrown its tree at the higher rate of repair, with a share of the
thread that grows with the excess. The new tree has room for more entries, so that a bulk load needs few passes.
"""

from crdtkv.config.model import RepairConfig
from crdtkv.merkle.forest import LEAVES, MerkleForest
from crdtkv.merkle.segments import DEPTH_MAX, POSITIONS, position_of
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.pace import REPAIR_SHARE, SHARE, Job
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.ring.shards import is_undeclared
from crdtkv.storage import rows
from crdtkv.storage.patching import WAITED_FOR, waited_for_rows
from crdtkv.storage.short_pages import scan_page
from crdtkv.storage.store import SCAN_BYTES, Store, size_of

#: One step scans at most this many rows, and this many partitions.
BUILD_ROWS = 500
BUILD_PARTITIONS = 64
#: The cost of a row; the scrub also looks for its index rows.
BUILD_ROW_S, SCRUB_ROW_S = 20e-6, 30e-6
#: The rate limit counts a row as at least this large, because small rows cost CPU time rather than disk bandwidth.
ROW_BYTES_MIN = 1024
#: For the size of segments, a larger entry counts once for each of this many bytes.
ENTRY_BYTES = 4096
#: A shorter first page, as on a slow disk, says too little about the size of its partition.
SAMPLE_ROWS_MIN = 64
#: The same for a copied page.
COPIED_ROWS_MIN = 16
#: A tree that lacks this many levels for a copied page is far too shallow. One level may be an error of the estimate.
LEVELS_SHORT = 2
#: The scrub resizes a tree for this many times its entries. A tree with up to twice that room keeps its depth.
ROOM = 4


class TreeBuilder:
    """Builds the trees of one node."""

    def __init__(
        self, kernel: Kernel, store: Store, forest: MerkleForest, config: RepairConfig, entries: StoredEntries
    ) -> None:
        self._shards = kernel.cluster.shards
        self._step = kernel.step
        self._store = store
        self._forest = forest
        self._config = config
        self._entries = entries
        #: The shards that should have a tree, by partition in ascending order.
        self._own: dict[int, list[int]] = {}
        #: The most segments in a declared shard. Beyond that, segments hold more entries.
        self._segments_max = kernel.step.budget.segments
        self._to_build: list[int] = []
        self._cursors: dict[int, bytes] = {}
        scrubbed = store.get(rows.SCRUBBED)
        self._scrubbed = -1 if scrubbed is None else int.from_bytes(scrubbed, "big")
        self._pass_began_s = kernel.step.now.monotonic_s
        #: Whether the partition being scrubbed takes several steps; then a restart resumes after it.
        self._is_long = False
        #: Whether its trees are growing; then the next ones probably should, too.
        self._is_growing = False
        #: The entries read so far of each partition being scanned, and those of the last whole one, weighted by size.
        self._read: dict[int, float] = {}
        self._last_entries: float | None = None
        #: By partition whose scan has yet to begin: the entries that are on their way.
        self._awaited: dict[int, float] = {}
        self._building = Job(kernel.step.pace, BUILD_ROW_S, REPAIR_SHARE)
        self._scrubbing = Job(kernel.step.pace, SCRUB_ROW_S)
        self._scrubbing.rest(config.rebuild_s)
        self.follow(kernel.cluster.own_shards())

    @property
    def due_at(self) -> float:
        """When it continues, monotonic."""
        return (self._building if self._to_build else self._scrubbing).due_at_s

    @property
    def unbuilt(self) -> int:
        """The number of partitions that lack a tree."""
        return len(self._to_build)

    @property
    def unscrubbed(self) -> tuple[int, float]:
        """The partitions that the present pass of the scrub has not finished, and for how long it has run."""
        left = len([at for at in self._own if at > self._scrubbed])
        return left, self._step.now.monotonic_s - self._pass_began_s if left else 0.0

    def follow(self, own: list[int]) -> None:
        """Take the shards of this node from now on."""
        wanted: dict[int, list[int]] = {}
        for shard in sorted(own, key=self._shards.partition_of):
            wanted.setdefault(self._shards.partition_of(shard), []).extend(self._shards.with_undeclared(shard))
        if wanted and wanted == self._own:
            return
        for shard in [*self._forest.shards, *[one for at in self._cursors for one in self._own[at]]]:
            if shard not in wanted.get(self._shards.partition_of(shard), ()):
                self._forest.forget(shard)
        self._own = wanted
        self._segments_max = self._step.budget.segments // max(len(own), 1)
        self._to_build = [at for at, shards in wanted.items() if not all(map(self._forest.is_built, shards))]
        self._cursors, self._awaited = {}, {}

    def discard(self, shards: list[int]) -> None:
        """Drop the trees of shards whose keys have changed; the next `follow` has those built that are needed."""
        for shard in shards:
            self._forest.forget(shard)
        self._own, self._cursors = {}, {}

    def run_due(self) -> None:
        """Scan the next rows, if it is their turn."""
        while self._forest.copied:
            self._prepare_for(*self._forest.copied.popitem())
        if (self._building if self._to_build else self._scrubbing).takes_turn():
            self.build()

    def build(self) -> None:
        """Scan the next rows."""
        if self._to_build or not self._own:
            self._build_missing()
            self._scrubbing.rest(self._config.rebuild_s)
        else:
            self._scrubbing.rest(self._scrub())

    def _prepare_for(self, shard: int, page: list[tuple[bytes, bytes]]) -> None:
        """Build a partition again if its tree is far too shallow for keys as dense as those of a page."""
        tree, partition = self._forest.without_pending(shard), self._shards.partition_of(shard)
        if tree is None or len(page) < COPIED_ROWS_MIN or partition not in self._own or partition in self._to_build:
            return
        first, last = [position_of(row[0], self._shards.partitions) for row in (min(page), max(page))]
        entries = _weight_of(page) * POSITIONS / (last - first + 1)
        if self._depth_of(entries) >= tree.segments.depth + LEVELS_SHORT:
            self._awaited[partition] = entries
            self._cursors.pop(partition, None)
            self._to_build.append(partition)

    def _build_missing(self) -> None:
        left = step_rows = waited_for_rows(self._store, self._building.rows(BUILD_ROWS))
        for _ in range(BUILD_PARTITIONS):
            if not self._to_build or left < step_rows // 2:  # a short page would give a poor estimate
                break
            left -= len(self._build_some(self._to_build[0], left, WAITED_FOR, self._building))
            if self._to_build[0] not in self._cursors:
                self._to_build.pop(0)

    def _scrub(self) -> float:
        """Scan the next rows; return the rest that the settings call for."""
        partition = min([at for at in self._own if at > self._scrubbed] or self._own)
        if partition <= self._scrubbed:
            self._scrubbed, self._pass_began_s = -1, self._step.now.monotonic_s
        if partition not in self._cursors:  # first pages are of one size, or estimates would differ from pass to pass
            self._scrubbing.hurry = 1.0
        page = self._build_some(partition, self._scrubbing.rows(BUILD_ROWS), 1, self._scrubbing)
        if missing := self._entries.index.restore_missing([storage_key for storage_key, _ in page]):
            self._step.effects.notes.append(f"the key index lacked {missing} rows of partition {partition}: corrected")
        size = sum([max(len(entry), ROW_BYTES_MIN) for _, entry in page])
        mib_per_s = self._config.scrub_mib_per_s
        if self._is_growing:
            mib_per_s = max(mib_per_s, self._config.max_mib_per_s)
        pause_s = size / (mib_per_s * 1024 * 1024)
        if partition in self._cursors:
            self._is_long = True
            return pause_s
        self._scrubbed = partition
        if self._is_long:  # small partitions are soon verified again, and an idle node should not write
            self._is_long = False
            self._store.put(rows.SCRUBBED, partition.to_bytes(8, "big"))
        return pause_s if self._is_growing else max(pause_s, self._config.rebuild_s)

    def _build_some(self, partition: int, limit: int, patience: int, job: Job) -> list[tuple[bytes, bytes]]:
        """Scan the next piece of a partition; return the rows that were read."""
        start, stop = rows.partition_range(partition, self._shards.partitions)
        cursor = self._cursors.pop(partition, None)
        start = start if cursor is None else rows.data_row(cursor) + b"\0"
        found, is_end = scan_page(self._store, start, stop, limit, patience, job.size(SCAN_BYTES))
        job.charge(len(found) + 1, size_of(found))
        page = [(rows.storage_key_in(row), entry) for row, entry in found]
        end = None if is_end else page[-1][0]
        if cursor is None:
            self._read[partition] = 0.0
            entries = self._awaited.pop(partition, 0) or self._entries_of(page, end)
            self._begin(partition, entries, ROOM if job is self._scrubbing else 1)
        self._read[partition] += _weight_of(page)
        if end is not None:
            self._cursors[partition] = end
        else:
            self._last_entries = self._read.pop(partition)
        by_shard: dict[int, list[tuple[bytes, bytes]]] = {}
        for row in page:
            by_shard.setdefault(self._shards.shard_of(row[0]), []).append(row)
        for shard in self._own[partition]:
            if self._forest.scanned(shard, by_shard.get(shard, []), end) is False:
                self._corrected(shard)
        return page

    def _entries_of(self, page: list[tuple[bytes, bytes]], end: bytes | None) -> float | None:
        """Estimate the entries of a partition by its first page, None if unknown; `end` is None for a whole one."""
        entries = _weight_of(page)
        if end is None:
            return entries
        if entries < SAMPLE_ROWS_MIN:
            return self._last_entries  # partitions are equally large
        return entries * POSITIONS / (position_of(end, self._shards.partitions) + 1)

    def _depth_of(self, entries: float) -> int:
        wanted = entries / self._config.segment_entries
        depth = 0
        while depth < DEPTH_MAX and LEAVES << depth < wanted and LEAVES << (depth + 1) <= self._segments_max:
            depth += 1
        return depth

    def _begin(self, partition: int, entries: float | None, room: int) -> None:
        """Begin the trees of a partition, each at its present depth if that suits so many entries."""
        self._is_growing = False
        for shard in self._own[partition]:
            before = self._forest.without_pending(shard)
            depth = present = before.segments.depth if before is not None else 0
            if entries is not None and not self._depth_of(entries) <= present <= self._depth_of(2 * ROOM * entries):
                depth = self._depth_of(room * entries)
                if before is not None and depth > present:
                    excess = entries / self._config.segment_entries / (LEAVES << present)
                    self._is_growing, self._scrubbing.hurry = True, min(excess, REPAIR_SHARE / SHARE)
            self._forest.begin(shard, depth)

    def _corrected(self, shard: int) -> None:
        # The caches do not match the disk: drop them, so that entries of peers are compared with the disk.
        self._entries.forget_cached()
        self._step.stats.count("merkle_trees_corrected")
        name = f"undeclared buckets in partition {self._shards.partition_of(shard)}" if is_undeclared(shard) else ""
        self._step.effects.notes.append(f"the tree of {name or f'shard {shard}'} did not match the disk: corrected")


def _weight_of(page: list[tuple[bytes, bytes]]) -> float:
    return sum([max(len(entry), ENTRY_BYTES) for _, entry in page]) / ENTRY_BYTES
