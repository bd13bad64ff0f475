"""`StoredTrees`: Merkle trees on disk, so that a start need not read the entries.

Each commit that changes trees adds one *journal* row with the differences of their leaves. After every
`CHANGES_PER_SNAPSHOT` differences, the tree whose changes have waited longest gets a new *snapshot*, and journal rows
that no tree needs are deleted. So a write costs a few bytes, and a start reads one snapshot and about that many
differences per shard, however many entries there are.

A large entry whose digest is still to be computed (`forest`) has a row with the digest that its tree contains.

Invariant: these rows are written in the commit of the entries they describe, so any prefix of the commits matches.
"""

from collections.abc import Iterator
from typing import Final

from crdtkv.hashing import DIGEST_BYTES
from crdtkv.merkle.forest import MerkleForest, MerkleTree, Unsaved
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all

CHANGES_PER_SNAPSHOT: Final = 256
_TRIMMED_PER_COMMIT: Final = 64
_NUMBER_BYTES: Final = 8
#: A change is a shard, a leaf and a difference.
_CHANGE_BYTES: Final = _NUMBER_BYTES + 1 + DIGEST_BYTES


class StoredTrees:
    """The stored form of one forest. Call `load` or `reset` once, and then `save` before every commit."""

    def __init__(self, store: Store, forest: MerkleForest) -> None:
        self._store = store
        self._forest = forest
        #: The journal has the rows from `_first` up to, but not including, `_next`.
        self._first = self._next = 0
        #: By shard, oldest first: the first journal row that its snapshot lacks.
        self._behind: dict[int, int] = {}
        self._changes = 0

    def load(self) -> bool:
        """Put the stored trees into the forest; return False, and put none, if the journal has a gap."""
        journal = {_number(row[1:]): value for row, value in scan_all(self._store, *rows.JOURNAL_RANGE)}
        if journal and max(journal) - min(journal) + 1 != len(journal):
            return False
        trees: dict[int, MerkleTree] = {}
        taken_at: dict[int, int] = {}
        for row, value in scan_all(self._store, *rows.TREE_RANGE):
            shard = _number(row[1:])
            trees[shard], taken_at[shard] = _tree_of(value[_NUMBER_BYTES:]), _number(value)
        for number, value in journal.items():
            for shard, leaf, difference in _changes_in(value):
                if shard in trees and number >= taken_at[shard]:
                    trees[shard].toggle(leaf, difference)
                    self._behind.setdefault(shard, number)
        self._next = max(journal) + 1 if journal else max(taken_at.values(), default=0)
        self._first = self._next - len(journal)
        pending: dict[int, dict[bytes, int]] = {}
        for row, value in scan_all(self._store, *rows.PENDING_RANGE):
            pending.setdefault(_number(row[1:]), {})[row[1 + _NUMBER_BYTES :]] = int.from_bytes(value, "big")
        self._forest.restore(trees, pending)
        self._forest.unsaved = Unsaved()
        return True

    def reset(self) -> None:
        """Discard what is stored; the next `save` stores the trees that the forest has."""
        for start, stop in (rows.TREE_RANGE, rows.JOURNAL_RANGE, rows.PENDING_RANGE):
            for row, _ in scan_all(self._store, start, stop):
                self._store.delete(row)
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
            if digest is None:
                self._store.delete(rows.pending_row(shard, storage_key))
            else:
                self._store.put(rows.pending_row(shard, storage_key), digest.to_bytes(DIGEST_BYTES, "big"))
        for shard in unsaved.trees:
            self._snapshot(shard)
        while self._changes >= CHANGES_PER_SNAPSHOT:
            self._changes -= CHANGES_PER_SNAPSHOT
            if self._behind:
                self._snapshot(next(iter(self._behind)))
        needed = next(iter(self._behind.values()), self._next)
        for _ in range(min(needed - self._first, _TRIMMED_PER_COMMIT)):
            self._store.delete(rows.journal_row(self._first))
            self._first += 1

    def _append(self, changes: list[tuple[int, int, int]]) -> None:
        encoded: list[bytes] = []
        for shard, leaf, difference in changes:
            encoded.append((shard << 8 | leaf).to_bytes(_NUMBER_BYTES + 1, "big"))
            encoded.append(difference.to_bytes(DIGEST_BYTES, "big"))
            if shard not in self._behind:
                self._behind[shard] = self._next
        self._store.put(rows.journal_row(self._next), b"".join(encoded))
        self._next += 1
        self._changes += len(changes)

    def _snapshot(self, shard: int) -> None:
        self._behind.pop(shard, None)
        tree = self._forest.without_pending(shard)
        if tree is None:
            self._store.delete(rows.tree_row(shard))
        else:
            leaves = tree.leaf_bytes() if any(tree.leaves) else b""
            self._store.put(rows.tree_row(shard), self._next.to_bytes(_NUMBER_BYTES, "big") + leaves)


def _number(encoded: bytes) -> int:
    return int.from_bytes(encoded[:_NUMBER_BYTES], "big")


def _tree_of(leaves: bytes) -> MerkleTree:
    tree = MerkleTree()
    for leaf in range(len(leaves) // DIGEST_BYTES):
        tree.toggle(leaf, int.from_bytes(leaves[leaf * DIGEST_BYTES : (leaf + 1) * DIGEST_BYTES], "big"))
    return tree


def _changes_in(value: bytes) -> Iterator[tuple[int, int, int]]:
    for number in range(len(value) // _CHANGE_BYTES):
        change = value[number * _CHANGE_BYTES : (number + 1) * _CHANGE_BYTES]
        yield _number(change), change[_NUMBER_BYTES], int.from_bytes(change[_NUMBER_BYTES + 1 :], "big")
