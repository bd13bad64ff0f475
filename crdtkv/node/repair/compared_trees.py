"""`ComparedTrees`: the Merkle trees of a node as its peers see them.

Within a data center, a shard of the default placement also covers the undeclared buckets of its partition. Two nodes
therefore compare the same entries while only one of them declares a new bucket. Other data centers see no undeclared
bucket. A bucket with a placement of its own is in another shard on the nodes that declare it; nodes that differ in such
buckets have different *fingerprints*, and no comparison between them counts as complete.

Both sides of the descent through segments are here. A request divides a span into at most `PIECES` and has their
digests. The answer names the pieces that differ, at the finer of the widths that both trees have.
"""

from struct import pack, unpack
from typing import Final

from crdtkv.errors import ProtocolError
from crdtkv.merkle.forest import MerkleForest, MerkleTree
from crdtkv.merkle.segments import LEAF_WIDTH, POSITIONS, SEGMENT_BYTES, position_of
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.repair.spans import spans_of
from crdtkv.ring.shards import Shards
from crdtkv.ring.token import TOKEN_BYTES
from crdtkv.storage import rows
from crdtkv.storage.store import Row
from crdtkv.wire.compat.repair import Span
from crdtkv.wire.node_messages import LeafReply, SegmentsRequest

PIECES: Final = 32


class ComparedTrees:
    """The trees for the nodes of this data center if `is_local`, else for those of others."""

    def __init__(self, cluster: ClusterView, forest: MerkleForest, is_local: bool) -> None:
        self._cluster = cluster
        self._shards = cluster.shards
        self._forest = forest
        self._is_local = is_local

    @property
    def fingerprint(self) -> bytes:
        """Empty for other data centers, and if no configured bucket here has a placement of its own."""
        return self._cluster.fingerprint if self._is_local else b""

    def covered(self, shard: int) -> tuple[int, ...]:
        """Return the shards whose entries are compared under this number."""
        return self._shards.with_undeclared(shard) if self._is_local else (shard,)

    def covers(self, shard: int, storage_key: bytes) -> bool:
        """Return whether a key is compared under this shard's number."""
        return self._shards.shard_of(storage_key) in self.covered(shard)

    def tree(self, shard: int) -> MerkleTree | None:
        """Return a tree with the root and leaves that are compared; None until it is built."""
        trees = self._trees(shard)
        if len(trees) < 2:
            return trees[0] if trees else None
        if not trees[1].root:
            return trees[0]
        both = MerkleTree()
        both.root = trees[0].root ^ trees[1].root
        both.leaves = [one ^ other for one, other in zip(trees[0].leaves, trees[1].leaves, strict=True)]
        return both

    def width(self, shard: int) -> int:
        """Return the number of positions in the narrowest span that has a digest here."""
        return max([tree.segments.width for tree in self._trees(shard)], default=LEAF_WIDTH)

    def request(self, number: int, shard: int, span: Span) -> SegmentsRequest | None:
        """Return the request that narrows a span down or checks a leaf again; None if this node can do neither."""
        first, finest = position_of(span.after, self._shards.partitions), self.width(shard)
        if (span.width <= finest and span.width < LEAF_WIDTH) or not _is_piece(first, span.width):
            return None
        width = max(finest, span.width // PIECES)
        digests = self._digests(shard, first, width, span.width // width)
        return SegmentsRequest(number, shard, first, width, pack(f">{len(digests)}Q", *digests))

    def reply(self, request: SegmentsRequest) -> LeafReply:
        """Return the spans that differ.

        Raises:
            ProtocolError: the pieces are malformed.
        """
        shard, first, count = request.shard, request.first, len(request.digests) // SEGMENT_BYTES
        whole = count * request.width
        if len(request.digests) != count * SEGMENT_BYTES or count > PIECES or not _is_piece(first, whole):
            raise ProtocolError(f"no {count} segments of width {request.width} at position {first}")
        finest = self.width(shard)
        if finest > whole:
            width, firsts = whole, [first]
        else:
            width = max(finest, request.width)
            differences = self._digests(shard, first, width, whole // width)
            for index, digest in enumerate(unpack(f">{count}Q", request.digests)):
                differences[index * request.width // width] ^= digest
            firsts = [first + index * width for index, difference in enumerate(differences) if difference]
        is_divisible = finest < width < whole
        spans = spans_of(self._shards.partition_of(shard), self._shards.partitions, firsts, width, is_divisible)
        return LeafReply(request.id, shard, [], [span.to_wire() for span in spans], True)

    def _trees(self, shard: int) -> list[MerkleTree]:
        """Return the trees of the covered shards; none unless all are built."""
        trees = [self._forest.tree(one) for one in self.covered(shard)]
        built = [tree for tree in trees if tree is not None]
        return built if len(built) == len(trees) else []

    def _digests(self, shard: int, first: int, width: int, count: int) -> list[int]:
        found = [0] * count
        for tree in self._trees(shard):
            for index, digest in enumerate(tree.digests(first, width, count)):
                found[index] ^= digest
        return found


def of_shards(found: list[Row], shards: Shards, wanted: tuple[int, ...]) -> list[Row]:
    """Return `(storage key, entry)` of those data rows of one partition that belong to some of its shards."""
    page: list[Row] = []
    bucket, is_wanted = b"", False
    for row, entry in found:
        storage_key = rows.storage_key_in(row)
        if not bucket or not storage_key.startswith(bucket, TOKEN_BYTES):
            bucket = storage_key[TOKEN_BYTES : storage_key.find(b"\0", TOKEN_BYTES) + 1]
            is_wanted = shards.shard_of(storage_key) in wanted
        if is_wanted:
            page.append((storage_key, entry))
    return page


def _is_piece(first: int, width: int) -> bool:
    """Return whether these positions are a leaf, or result from halving one repeatedly."""
    return 0 < width <= LEAF_WIDTH and width & (width - 1) == 0 and first % width == 0 and first < POSITIONS
