"""`MerkleForest`: one tree per shard, updated by every write, compared by exchanging a few numbers.

A tree has two levels below its root: `LEAVES` leaves, chosen by the token bits after those of the partition, and in
each leaf its entries. A leaf is the xor of the digests of its entries, the root the xor of the leaves. Xor can be
undone, so a write costs two digests and never a scan; and it does not depend on order, so equal entries give equal
trees.

A tree is useful only if it covers all stored entries. One that was not stored is *built* by scanning
its shard in pieces, in key order. Writes during the scan are added at once if the scan has passed them, otherwise
by the scan itself. Each tree is built again from time to time, beside the one in use. If the two differ, the disk does
not hold what was written, and the new tree replaces the old one.

The digest of a large entry costs more than a small change of it. So for large entries only the key is noted, with the
digest that the tree contains, and the new digest is computed when the tree is read: once for all changes since.

Roots and leaves have the same shape on every node, whatever its size or release. In a large shard each leaf is divided
into `segments`. Their depth is chosen when the tree is built, so a tree grows and shrinks by being built again.

Source: DeCandia et al., "Dynamo" (2007), section 4.7; Merkle (1988).
"""

from collections.abc import Callable
from typing import Final

from crdtkv.hashing import DIGEST_BYTES, entry_digest
from crdtkv.merkle.segments import DEPTH_MAX, SEGMENT_MASK, Segments, position_of
from crdtkv.ring.token import partition_start

LEAF_BITS: Final = 8
LEAVES: Final = 1 << LEAF_BITS
#: The most changed large entries of a partition whose digests are not computed yet.
PENDING_MAX: Final = 64


class MerkleTree:
    """The leaves and segments of one shard. Trees of different depths are equal if their leaves are."""

    __slots__ = ("leaves", "root", "segments")

    def __init__(self, depth: int = 0) -> None:
        self.root = 0
        self.leaves = [0] * LEAVES
        self.segments = Segments(depth)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, MerkleTree) or self.leaves != other.leaves:
            return False
        return self.segments.depth != other.segments.depth or self.segments.matches(other.segments)

    __hash__ = None  # type: ignore[assignment]

    @property
    def root_bytes(self) -> bytes:
        """The root, 16 bytes."""
        return self.root.to_bytes(DIGEST_BYTES, "big")

    def leaf_bytes(self) -> bytes:
        """Return all leaves, 16 bytes each."""
        return b"".join(leaf.to_bytes(DIGEST_BYTES, "big") for leaf in self.leaves)

    def differing(self, leaf_bytes: bytes) -> list[int]:
        """Return the numbers of the leaves that differ from those of another tree."""
        theirs = [leaf_bytes[at : at + DIGEST_BYTES] for at in range(0, len(leaf_bytes), DIGEST_BYTES)]
        return [n for n, leaf in enumerate(self.leaves) if leaf.to_bytes(DIGEST_BYTES, "big") != theirs[n]]

    def digests(self, first: int, width: int, count: int) -> list[int]:
        """As `Segments.digests`; in a tree without segments, the only piece is a leaf."""
        if self.segments.depth:
            return self.segments.digests(first, width, count)
        return [self.leaves[first >> DEPTH_MAX] & SEGMENT_MASK]

    def toggle(self, position: int, digest: int) -> None:
        """Add the digest of the entry at a position (`position_of`), or remove it."""
        self.leaves[position >> DEPTH_MAX] ^= digest
        self.root ^= digest
        if self.segments.depth:
            self.segments.toggle(position, digest)


class _Building:
    """A tree in progress; its scan has read up to `cursor`, a storage key."""

    __slots__ = ("cursor", "tree")

    def __init__(self, depth: int) -> None:
        self.cursor = b""
        self.tree = MerkleTree(depth)


class Unsaved:
    """What has happened to a forest since it was last stored."""

    __slots__ = ("changes", "pending", "trees")

    def __init__(self) -> None:
        #: Shard, position and difference.
        self.changes: list[tuple[int, int, int]] = []
        #: Shard, storage key and outdated digest of large entries; None once the digest is up to date.
        self.pending: list[tuple[int, bytes, int | None]] = []
        #: The shards whose trees were built, resized, corrected or dropped.
        self.trees: list[int] = []


class MerkleForest:
    """The trees of all shards of a node, in a cluster of so many partitions.

    `read` returns the stored bytes of a key, None if there is no entry.
    """

    def __init__(self, partitions: int) -> None:
        self.partitions = partitions
        self.read: Callable[[bytes], bytes | None] = _nothing
        #: By shard: the keys whose digest in the trees is outdated, and that digest.
        self._pending: dict[int, dict[bytes, int]] = {}
        self._trees: dict[int, MerkleTree] = {}
        self._building: dict[int, _Building] = {}
        #: By shard: the last page that has arrived, until the builder has seen how densely its keys lie.
        self.copied: dict[int, list[tuple[bytes, bytes]]] = {}
        #: None while the forest is not stored.
        self.unsaved: Unsaved | None = None

    @property
    def shards(self) -> list[int]:
        """The shards that have a tree."""
        return [*self._trees]

    def restore(self, trees: dict[int, MerkleTree], pending: dict[int, dict[bytes, int]]) -> None:
        """Take stored trees, and the outdated digests in them."""
        self._trees, self._pending = trees, pending

    def without_pending(self, shard: int) -> MerkleTree | None:
        """Return a shard's tree as it is stored: with the outdated digests of large entries."""
        return self._trees.get(shard)

    def tree(self, shard: int) -> MerkleTree | None:
        """Return a shard's tree, None until it is built."""
        self._take_digests(shard)
        return self._trees.get(shard)

    def is_built(self, shard: int) -> bool:
        """Return whether a shard has a tree."""
        return shard in self._trees

    def is_building(self, shard: int) -> bool:
        """Return whether a scan is building a tree of a shard."""
        return shard in self._building

    def changed(self, shard: int, storage_key: bytes, before: int, after: int) -> None:
        """Update the trees after an entry was written or dropped, by the digests before and after; 0 for none."""
        pending = self._pending.get(shard)
        if pending and storage_key in pending:
            before = pending.pop(storage_key)
            self._note_pending(shard, storage_key, None)
        self._replace(shard, storage_key, before ^ after)

    def changed_largely(self, shard: int, storage_key: bytes, before: Callable[[], bytes | None]) -> None:
        """Note that a large entry was written; `before` returns the earlier bytes, None if there were none.

        `before` is called at most once, and must be called before the store has changed.
        """
        if shard not in self._trees and shard not in self._building:
            return
        pending = self._pending.get(shard, {})
        if storage_key in pending:
            return
        if len(pending) == PENDING_MAX:
            self._take_digests(shard)  # for the other keys; the new entry of this one is not stored yet
        known = _digest(storage_key, before())
        self._pending.setdefault(shard, {})[storage_key] = known
        self._note_pending(shard, storage_key, known)

    def begin(self, shard: int, depth: int = 0) -> None:
        """Begin to build a tree with segments of this depth, from the shard's first key on."""
        self._take_digests(shard)
        self._building[shard] = _Building(depth)

    def scanned(self, shard: int, found: list[tuple[bytes, bytes]], end: bytes | None) -> bool | None:
        """Add the next piece of a scan, `(storage key, entry)` as stored now, complete up to `end` (None: the end).

        Return None while the scan continues. At its end the new tree replaces the old one, and the result is whether
        the two are equal (True if there was none).
        """
        self._take_digests(shard)
        building = self._building[shard]
        for storage_key, entry in found:
            building.tree.toggle(position_of(storage_key, self.partitions), entry_digest(storage_key, entry))
        if end is not None:
            building.cursor = end
            return None
        del self._building[shard]
        before = self._trees.get(shard)
        is_same = before is None or before == building.tree
        if before is None or not is_same or before.segments.depth != building.tree.segments.depth:
            self._trees[shard] = building.tree
            if self.unsaved is not None:
                self.unsaved.trees.append(shard)
        return is_same

    def forget(self, shard: int) -> None:
        """Drop the trees of a shard that this node does not hold any more."""
        self._trees.pop(shard, None)
        self._building.pop(shard, None)
        for storage_key in self._pending.pop(shard, {}):
            self._note_pending(shard, storage_key, None)
        if self.unsaved is not None:
            self.unsaved.trees.append(shard)

    def _note_pending(self, shard: int, storage_key: bytes, digest: int | None) -> None:
        if self.unsaved is not None:
            self.unsaved.pending.append((shard, storage_key, digest))

    def _take_digests(self, shard: int) -> None:
        """Compute the digests of changed large entries, and update a shard's trees."""
        pending = self._pending.pop(shard, None)
        if pending:
            for storage_key, known in pending.items():
                self._replace(shard, storage_key, known ^ _digest(storage_key, self.read(storage_key)))
                self._note_pending(shard, storage_key, None)

    def _replace(self, shard: int, storage_key: bytes, difference: int) -> None:
        position = position_of(storage_key, self.partitions)
        tree, building = self._trees.get(shard), self._building.get(shard)
        if tree is not None:
            tree.toggle(position, difference)
            if self.unsaved is not None:
                self.unsaved.changes.append((shard, position, difference))
        # The scan itself will add entries after its cursor.
        if building is not None and storage_key <= building.cursor:
            building.tree.toggle(position, difference)


def _nothing(_: bytes) -> bytes | None:
    return None


def _digest(storage_key: bytes, entry: bytes | None) -> int:
    return entry_digest(storage_key, entry) if entry is not None else 0


def leaf_of(storage_key: bytes, partitions: int) -> int:
    """Return the leaf of a storage key within its shard."""
    return position_of(storage_key, partitions) >> DEPTH_MAX


def leaf_range(partition: int, leaf: int, partitions: int) -> tuple[int, int]:
    """Return the first token of a leaf and the first one after it."""
    first = partition * LEAVES + leaf
    return partition_start(first, partitions * LEAVES), partition_start(first + 1, partitions * LEAVES)
