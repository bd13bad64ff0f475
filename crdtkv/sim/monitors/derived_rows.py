"""`DerivedRows`: the key index, the stored Merkle trees and the tombstone count match the entries (`derived-rows`).

A mismatch stays on the disk, so it is enough to check after every start and after every few commits.
"""

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.visibility import certain_end
from crdtkv.hashing import entry_digest
from crdtkv.merkle.forest import MerkleForest, MerkleTree
from crdtkv.merkle.segments import position_of
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import Event
from crdtkv.node.replica.key_index import is_indexed
from crdtkv.node.replica.summaries import StoredTrees
from crdtkv.node.replica.tombstones import Tombstones
from crdtkv.ring.shards import Shards
from crdtkv.ring.token import identity_in, partition_in
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.stored import violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.patching import PatchingStore
from crdtkv.storage.store import Store, scan_all

EVERY_COMMITS = 32


class DerivedRows(Monitor):
    """Checks copies of the disks, because reading a simulated disk may fail."""

    def __init__(self, world: WorldView) -> None:
        super().__init__(world)
        self._checked: dict[str, tuple[NodeCore, int]] = {}

    def stepped(self, node: NodeView, events: list[Event], effects: Effects) -> None:
        """See `WorldObserver.stepped`."""
        if node.core is None:
            return
        name, moment = node.place.node, (node.core, node.disk.commits // EVERY_COMMITS)
        if self._checked.get(name) == moment:
            return
        self._checked[name] = moment
        copy = MemoryStore()
        for row, value in node.disk.committed(b"", b"\xff"):
            copy.put(row, value)
        if problem := mismatch(copy, node.core.parts.kernel.cluster.shards):
            violated("derived-rows", f"{name}: {problem}")


def mismatch(store: Store, shards: Shards) -> str:
    """Describe a derived row that does not match the entries; return "" if there is none."""
    entries = {row[1:]: entry for row, entry in scan_all(PatchingStore(store, 0), *rows.DATA_RANGE)}
    index = {row for row, _ in scan_all(store, b"j", b"l")}
    expected = {b"k" + identity_in(key) for key in entries}
    expected |= {b"j" + partition_in(key, shards.partitions).to_bytes(2, "big") + identity_in(key) for key in entries}
    if wrong := (index ^ expected if is_indexed(store) else index - expected):
        return f"the index row {min(wrong)!r} does not match the entries"
    for key, entry in entries.items():
        end = store.get(rows.KEY_INDEX + identity_in(key))
        if end and int.from_bytes(end, "big") != certain_end(Entry.from_bytes(entry)):
            return f"the index has a wrong end for {identity_in(key)!r}"
    return _queue_mismatch(store, shards, entries) or _summary_mismatch(store, shards, entries)


def _queue_mismatch(store: Store, shards: Shards, entries: dict[bytes, bytes]) -> str:
    notes, expected = Tombstones(store, count=0), set()
    for key, entry in entries.items():
        noted = notes.get(key)
        if (noted is None) != (Entry.from_bytes(entry).expires_at is None):
            return f"the note of {identity_in(key)!r} does not match its entry"
        if noted is not None and noted.is_queued:
            bucket, _, name = identity_in(key).partition(b"\0")
            lane = rows.lane_prefix(bucket, partition_in(key, shards.partitions))
            expected.add(lane + noted.queued_ms.to_bytes(8, "big") + name)
    wrong = expected ^ {row for row, _ in scan_all(store, *rows.QUEUE_RANGE)}
    return f"the queue row {min(wrong)!r} does not match the notes" if wrong else ""


def _summary_mismatch(store: Store, shards: Shards, entries: dict[bytes, bytes]) -> str:
    if store.get(rows.SUMMARY_BASIS) is None:
        return ""
    count = int.from_bytes(store.get(rows.TOMBSTONE_COUNT) or b"", "big")
    if count != len([*scan_all(store, *rows.TOMBSTONE_RANGE)]):
        return f"the tombstone count {count} is wrong"
    forest = MerkleForest(shards.partitions)
    forest.read = entries.get
    if not StoredTrees(store, forest).load():
        return "the journal of the Merkle trees has a gap"
    stored = {shard: tree for shard in forest.shards if (tree := forest.tree(shard)) is not None}
    trees = {shard: MerkleTree(tree.segments.depth) for shard, tree in stored.items()}
    for key, entry in entries.items():
        if (shard := shards.shard_of(key)) in trees:
            trees[shard].toggle(position_of(key, shards.partitions), entry_digest(key, entry))
    differing = [shard for shard in stored if stored[shard] != trees[shard]]
    return f"the stored trees of shards {differing} do not match the entries" if differing else ""
