"""`Summaries`: stores what a start would otherwise compute from all entries: Merkle trees and the tombstone count.

Like the key index, they are kept only at a cluster version that older releases refuse to run under. A start discards
them if the node has a new incarnation, because a disk that lost data may have lost any of it. It also does so if a
bucket with entries was added to or removed from the configuration, because that changes which entries a tree covers.
"""

import json
from array import array
from collections import OrderedDict
from struct import Struct
from typing import Final

from crdtkv.hashing import DIGEST_BYTES
from crdtkv.merkle.forest import MerkleForest, MerkleTree, Unsaved
from crdtkv.merkle.segments import DEPTH_MAX, LEAF_WIDTH, PAGE_SEGMENTS
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.replica.key_index import matching, may_have_entries
from crdtkv.node.replica.tombstones import Tombstones
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all

CHANGES_PER_SNAPSHOT: Final = 256
_TRIMMED_PER_COMMIT: Final = 64
_NUMBER_BYTES: Final = 8
#: Rows hold shards in two's complement, because those of undeclared buckets are negative.
_SHARD_MASK: Final = (1 << 64) - 1
#: A change: shard, position and difference.
_CHANGE: Final = Struct(f">qI{DIGEST_BYTES}s")
#: What precedes the leaves: the first journal row that they lack, the first that is about this tree, and the depth.
_HEAD: Final = Struct(">QQB")
#: A page: the first journal row that it lacks, and its segments.
_PAGE: Final = Struct(f">{1 + PAGE_SEGMENTS}Q")
#: Stands for the leaves where a part is named by its shard and page.
_LEAVES: Final = -1


class StoredTrees:
    """Merkle trees on disk, so that a start need not read the entries.

    A tree is stored in *parts* of about 4 KiB: its leaves, and each page of its segments. Each commit that changes
    trees adds one *journal* row with the differences. After every `CHANGES_PER_SNAPSHOT` differences, the part whose
    changes have waited longest gets a new *snapshot*, and journal rows that no part needs are deleted. So a write costs
    a few bytes at any size, and a start reads one snapshot and about that many differences per part.

    A large entry whose digest is still to be computed (`forest`) has a row with the digest that its tree contains.

    Invariant: these rows are written in the commit of the entries they describe, so any prefix of the commits matches.

    The stored form of one forest. Call `load` or `reset` once, and then `save` before every commit.
    """

    def __init__(self, store: Store, forest: MerkleForest) -> None:
        self._store = store
        self._forest = forest
        #: The journal has the rows from `_first` up to, but not including, `_next`.
        self._first = self._next = 0
        #: By part, oldest first: the first journal row that its snapshot lacks.
        self._behind: OrderedDict[tuple[int, int], int] = OrderedDict()
        #: By shard: the first journal row that is about its current tree. A page without a row was empty then.
        self._since: dict[int, int] = {}
        self._changes = 0

    def load(self) -> bool:
        """Put the stored trees into the forest; return False, and put none, if the journal has a gap."""
        trees: dict[int, MerkleTree] = {}
        taken_at: dict[tuple[int, int], int] = {}
        for row, value in scan_all(self._store, *rows.TREE_RANGE):
            shard, page = _shard_in(row), row[1 + _NUMBER_BYTES :]
            if not page:
                taken_at[shard, _LEAVES], self._since[shard], depth = _HEAD.unpack_from(value)
                trees[shard] = _tree_of(value[_HEAD.size :], depth)
            elif shard in trees:
                numbers = _PAGE.unpack(value)
                taken_at[shard, _number(page)] = numbers[0]
                trees[shard].segments.pages[_number(page)] = array("Q", numbers[1:])
        self._first = self._next = max(taken_at.values(), default=0)
        for count, (row, value) in enumerate(scan_all(self._store, *rows.JOURNAL_RANGE)):
            number = _number(row[1:])
            if not count:
                self._first = number
            elif number != self._next:
                self._behind.clear()
                return False
            self._next = number + 1
            self._replay(number, value, trees, taken_at)
        pending: dict[int, dict[bytes, int]] = {}
        for row, value in scan_all(self._store, *rows.PENDING_RANGE):
            pending.setdefault(_shard_in(row), {})[row[1 + _NUMBER_BYTES :]] = _number(value)
        self._forest.restore(trees, pending)
        self._forest.unsaved = Unsaved()
        return True

    def reset(self) -> None:
        """Discard what is stored; the next `save` stores the trees that the forest has."""
        for start, stop in (rows.TREE_RANGE, rows.JOURNAL_RANGE, rows.PENDING_RANGE):
            for row, _ in scan_all(self._store, start, stop):
                self._store.delete(row)
        self._first = self._next = 0
        self._since = {}
        unsaved = Unsaved()
        for shard in self._forest.shards:
            self._forest.tree(shard)  # computes the pending digests, which have no rows
            unsaved.trees.append(shard)
        self._forest.unsaved = unsaved

    def save(self) -> None:
        """Add all changes of the forest to the store's current batch."""
        unsaved = self._forest.unsaved
        if unsaved is None or not (unsaved.changes or unsaved.trees or unsaved.pending):
            return
        self._forest.unsaved = Unsaved()
        if unsaved.changes:
            self._append(unsaved.changes)
        for shard, storage_key, digest in unsaved.pending:
            row = rows.pending_row(shard & _SHARD_MASK, storage_key)
            if digest is None:
                self._store.delete(row)
            else:
                self._store.put(row, digest.to_bytes(DIGEST_BYTES, "big"))
        if unsaved.trees:
            replaced = dict.fromkeys(unsaved.trees)
            for part in [part for part in self._behind if part[0] in replaced]:
                del self._behind[part]
            for shard in replaced:
                self._replace(shard)
        while self._changes >= CHANGES_PER_SNAPSHOT:
            self._changes -= CHANGES_PER_SNAPSHOT
            if self._behind:
                shard, page = self._behind.popitem(last=False)[0]
                self._snapshot(shard, page)
        needed = next(iter(self._behind.values()), self._next)
        for _ in range(min(needed - self._first, _TRIMMED_PER_COMMIT)):
            self._store.delete(rows.journal_row(self._first))
            self._first += 1

    def _replay(
        self, number: int, changes: bytes, trees: dict[int, MerkleTree], taken_at: dict[tuple[int, int], int]
    ) -> None:
        """Apply a journal row to the parts whose snapshots lack it."""
        for shard, position, difference in _CHANGE.iter_unpack(changes):
            tree = trees.get(shard)
            if tree is None or number < self._since[shard]:
                continue
            if number >= taken_at[shard, _LEAVES]:
                digest = _number(difference)
                tree.leaves[position >> DEPTH_MAX] ^= digest
                tree.root ^= digest
                self._behind.setdefault((shard, _LEAVES), number)
            if tree.segments.depth:
                part = (shard, tree.segments.page_of(position))
                if number >= taken_at.get(part, 0):
                    tree.segments.toggle(position, _number(difference))
                    self._behind.setdefault(part, number)

    def _append(self, changes: list[tuple[int, int, int]]) -> None:
        encoded: list[bytes] = []
        behind = self._behind
        for shard, position, difference in changes:
            encoded.append(_CHANGE.pack(shard, position, difference.to_bytes(DIGEST_BYTES, "big")))
            behind.setdefault((shard, _LEAVES), self._next)
            tree = self._forest.without_pending(shard)
            if tree is not None and tree.segments.depth:
                behind.setdefault((shard, tree.segments.page_of(position)), self._next)
        self._store.put(rows.journal_row(self._next), b"".join(encoded))
        self._next += 1
        self._changes += len(changes)

    def _replace(self, shard: int) -> None:
        """Store all parts of a shard's new tree in place of the old ones."""
        if self._since.pop(shard, None) is not None:
            first = rows.tree_row(shard & _SHARD_MASK)
            for row in self._store.scan_keys(first, first + b"\xff", LEAF_WIDTH):
                self._store.delete(row)
        tree = self._forest.without_pending(shard)
        if tree is not None:
            self._since[shard] = self._next
            for page in (_LEAVES, *tree.segments.pages):
                self._snapshot(shard, page)

    def _snapshot(self, shard: int, page: int) -> None:
        tree, row = self._forest.without_pending(shard), rows.tree_row(shard & _SHARD_MASK)
        assert tree is not None
        if page == _LEAVES:
            leaves = tree.leaf_bytes() if any(tree.leaves) else b""
            self._store.put(row, _HEAD.pack(self._next, self._since[shard], tree.segments.depth) + leaves)
        else:
            self._store.put(row + page.to_bytes(2, "big"), _PAGE.pack(self._next, *tree.segments.pages[page]))


def _number(encoded: bytes) -> int:
    return int.from_bytes(encoded, "big")


def _shard_in(row: bytes) -> int:
    return int.from_bytes(row[1 : 1 + _NUMBER_BYTES], "big", signed=True)


def _tree_of(leaves: bytes, depth: int) -> MerkleTree:
    tree = MerkleTree(depth)
    for leaf in range(len(leaves) // DIGEST_BYTES):
        digest = tree.leaves[leaf] = _number(leaves[leaf * DIGEST_BYTES : (leaf + 1) * DIGEST_BYTES])
        tree.root ^= digest
    return tree


#: Summaries of another format are discarded.
_FORMAT = 2


class Summaries:
    """The summaries of one store. Creating it loads the trees into `forest`."""

    def __init__(self, cluster: ClusterView, store: Store, forest: MerkleForest, incarnation: int) -> None:
        self._cluster = cluster
        self._store = store
        self._trees = StoredTrees(store, forest)
        self._incarnation = incarnation
        first_shards = _first_shards(cluster)
        self._basis = json.dumps([[_FORMAT, incarnation], first_shards]).encode()
        #: The stored tombstone count; None until summaries are stored.
        self._count: int | None = None
        stored = store.get(rows.SUMMARY_BASIS)
        earlier, before = json.loads(stored or b"[null, {}]")
        #: The first shards, then and now, of the buckets with entries here that have changed while the node was down.
        self.regrouped = [
            (before[name], first)
            for name, first in first_shards.items()
            if before.get(name, first) != first and may_have_entries(store, name.encode())
        ]
        if earlier == [_FORMAT, incarnation] and _still_holds(store, before, first_shards) and self._trees.load():
            self._count = int.from_bytes(store.get(rows.TOMBSTONE_COUNT) or b"", "big")
            store.put(rows.SUMMARY_BASIS, self._basis)
        elif stored is not None:
            store.delete(rows.SUMMARY_BASIS)
        self.tombstones = Tombstones(store, self._count, forest.partitions)

    def follow(self) -> None:
        """Note the present shards of the buckets; the same step discards the trees that this makes wrong."""
        self._basis = json.dumps([[_FORMAT, self._incarnation], _first_shards(self._cluster)]).encode()
        if self._count is not None:
            self._store.put(rows.SUMMARY_BASIS, self._basis)

    def save(self) -> None:
        """Add the step's changes to its commit; no entry may be written between this and the commit."""
        if self._count is None:
            if not self._cluster.features.key_index:
                return
            self._trees.reset()
            self._store.put(rows.SUMMARY_BASIS, self._basis)
        self._trees.save()
        count = len(self.tombstones)
        if count != self._count:
            self._count = count
            self._store.put(rows.TOMBSTONE_COUNT, count.to_bytes(8, "big"))


def _first_shards(cluster: ClusterView) -> dict[str, int]:
    names = sorted({*cluster.buckets, *[name.decode() for name in cluster.shards.void]})
    return {name: cluster.shards.first_of(name.encode()) for name in names}


def _still_holds(store: Store, before: dict[str, int], first_shards: dict[str, int]) -> bool:
    changed = [name for name in {**before, **first_shards} if before.get(name) != first_shards.get(name)]
    prefixes = tuple([name.encode() + b"\0" for name in changed])
    return not changed or matching(store, rows.KEY_INDEX, prefixes, 0) is not None
