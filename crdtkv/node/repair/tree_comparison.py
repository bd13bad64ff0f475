"""`TreeComparison`: one node's side of anti-entropy exchanges: its roots, digests and entries.

A request carries the Merkle roots of shards; the answer has the leaves of the trees that differ. Segments narrow those
down (`ComparedTrees`). For each span that differs a request carries the digests of its entries; the answer has the
entries that the requester lacks or holds in another version, and the keys that the answering node wants in return. No
entry is changed here.
"""

from collections.abc import Collection, Iterable, Iterator
from struct import pack, unpack
from typing import Final, NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.entry import Entry, parsed
from crdtkv.crdt.packing import COLLECTION_HEADS
from crdtkv.errors import ProtocolError
from crdtkv.hashing import DIGEST_BYTES, digest_of
from crdtkv.logs.log_text import LineRate
from crdtkv.merkle.forest import LEAVES, MerkleForest, MerkleTree, leaf_range
from crdtkv.merkle.segments import LEAF_WIDTH, POSITIONS, SEGMENT_BYTES, position_of
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.kernel.pace import REPAIR_SHARE, Job
from crdtkv.node.repair.leaf_queue import LeafQueue
from crdtkv.node.repair.spans import Bookmarks, spans_of
from crdtkv.node.replica.entry_pages import EntryPages
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.shards import Shards
from crdtkv.ring.token import TOKEN_BYTES
from crdtkv.storage import rows
from crdtkv.storage.patching import PatchingStore, page_rows
from crdtkv.storage.short_pages import scan_page
from crdtkv.storage.store import SCAN_BYTES, Row, is_whole, scan_all, size_of
from crdtkv.wire.compat.repair import ANY_LEAF, Left, Span
from crdtkv.wire.node_messages import LeafReply, LeafRequest, RootsReply, RootsRequest, SegmentsRequest

PIECES: Final = 32


class ComparedTrees:
    """The Merkle trees of a node as its peers see them.

    Within a data center, a shard of the default placement also covers the undeclared buckets of its partition. Two
    nodes therefore compare the same entries while only one of them declares a new bucket. Other data centers see no
    undeclared bucket. A bucket with a placement of its own is in another shard on the nodes that declare it; nodes that
    differ in such buckets have different *fingerprints*, and no comparison between them counts as complete.

    Both sides of the descent through segments are here. A request divides a span into at most `PIECES` and has their
    digests. The answer names the pieces that differ, at the finer of the widths that both trees have.

    The trees for the nodes of this data center if `is_local`, else for those of others.
    """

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


#: The bounds of one request and its answer: rows, bytes of entries.
ROWS_A_REQUEST = 1_000
REPLY_BYTES = 256 * 1024
#: The length of a page on a slow disk, in pages of the scrub. A quorum read waits for one at each of its hops.
PATIENCE = 3
#: The cost of reading and hashing a row.
ROW_S = 10e-6

#: `[storage key, digest]`, of large entries also the context.
Digests = list[list[object]]


class Item(NamedTuple):
    """An entry on its way to the other node: the whole, or the part for one that has seen all of `basis`."""

    storage_key: bytes
    entry: bytes
    basis: CausalContext | None

    def to_wire(self) -> list[object]:
        """Return the item as `LeafReply.entries` and `GiveEntries.entries` have it."""
        plain: list[object] = [self.storage_key, self.entry]
        return plain if self.basis is None else [*plain, self.basis.to_wire()]

    @classmethod
    def from_wire(cls, item: object) -> "Item":
        """Parse an item.

        Raises:
            ProtocolError: it is malformed.
        """
        match item:
            case [bytes() as storage_key, bytes() as entry]:
                return cls(storage_key, entry, None)
            case [bytes() as storage_key, bytes() as entry, basis]:
                return cls(storage_key, entry, parsed(CausalContext.from_wire, basis))
        raise ProtocolError("an item is [storage key, entry], and the basis of a part")


def in_messages(items: Iterable[Item]) -> Iterator[list[object]]:
    """Yield items as `GiveEntries.entries` have them, with about `REPLY_BYTES` of entries in each message."""
    entries: list[object] = []
    size = 0
    for item in items:
        if entries and size + len(item.entry) > REPLY_BYTES:
            yield entries
            entries, size = [], 0
        entries.append(item.to_wire())
        size += len(item.entry)
    if entries:
        yield entries


class _Known(NamedTuple):
    """The version of a key on the other side; `seen` is the context of a large entry."""

    digest: bytes
    seen: CausalContext | None


class TreeComparison:
    """The roots, digests and entries of one node, for its own data center if `is_local`, else for others."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        store: PatchingStore,
        keys: KeyCheck,
        forest: MerkleForest,
        held: HeldShards,
        is_local: bool = True,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._calls = kernel.calls
        self._replica = replica
        self._store = store
        self.keys = keys
        self.forest = forest
        self.held = held
        self._is_local = is_local
        self.trees = ComparedTrees(kernel.cluster, forest, is_local)
        self.pages = EntryPages(kernel, replica, store, forest)
        self.bookmarks = Bookmarks()
        self.queue = LeafQueue(kernel.cluster, self.takes_long, Job(kernel.step.pace, ROW_S, REPAIR_SHARE))
        self._lines = LineRate(lines_max=1, interval_s=60.0)

    def for_other_datacenters(self) -> "TreeComparison":
        """Return the comparison that leaves out undeclared buckets."""
        remote = TreeComparison(
            self._kernel, self._replica, self._store, self.keys, self.forest, self.held, is_local=False
        )
        remote.queue = self.queue
        return remote

    @property
    def uses_spans(self) -> bool:
        """Whether the cluster version allows segments and spans on the wire."""
        return self._cluster.features.key_index

    @property
    def is_durable(self) -> bool:
        """Whether everything that an answer may contain is durable."""
        return not self._replica.entries.commits.has_undurable

    def report_other_buckets(self, peer: str) -> None:
        """Log why no comparison with a node completes."""
        step = self._kernel.step
        line = self._lines.admit(
            f"{peer} declares other bucket placements than this node: learners and ring changes wait until both have "
            "been restarted with the same buckets",
            step.now.monotonic_s,
        )
        if line is not None:
            step.effects.notes.append(line)

    def roots_reply(self, request: RootsRequest, trees_max: int, coming: Collection[int]) -> RootsReply:
        """Return the leaves of up to `trees_max` trees that differ, and the shards that were not compared.

        None is compared while a request is in flight that began before the present change of the ring: it may still be
        acknowledged by the earlier replicas alone. Another data center counts a majority of those who answer for a
        shard, so a node that is gaining it does not. Nor is a shard compared that is `coming` in a copy.

        Raises:
            ProtocolError: there is not one root per shard.
        """
        if len(request.roots) != len(request.shards) * DIGEST_BYTES:
            raise ProtocolError("a root has 16 bytes")
        trees: list[object] = []
        left: list[int] = []
        unheld: list[object] = []
        is_settled = not (self._cluster.is_changing and self._calls.has_outdated)
        leftover, shards = frozenset(self.held.leftover), self._cluster.shards
        unfilled = [shards.first_of(bucket) for bucket in shards.unfilled]
        for number, shard in enumerate(request.shards):
            if type(shard) is not int or not self._holds(shard):
                unheld.append(shard)
                if type(shard) is int and (shard in leftover or self._cluster.shards.layout_of(shard) is None):
                    left.append(shard)
                continue
            if not self._is_local and self._cluster.node not in self._cluster.replica_set(shard).before:
                unheld.append(shard)
                left.append(shard)
                continue
            is_withheld = self._is_local and shard - shards.partition_of(shard) in unfilled  # from a successor
            tree = self.trees.tree(shard) if is_settled and not is_withheld and shard not in coming else None
            if tree is None:
                left.append(shard)
            elif tree.root_bytes != request.roots[number * DIGEST_BYTES : (number + 1) * DIGEST_BYTES]:
                if len(trees) < trees_max:
                    trees.append([shard, tree.leaf_bytes()])
                else:
                    left.append(shard)
        rest = Left(left, self.trees.fingerprint, bool(trees) and self.uses_spans)
        is_unfilled = self._cluster.is_being_filled or (bool(unfilled) and not self._is_local)
        return RootsReply(request.id, trees, rest.to_wire(), unheld, is_unfilled)

    def leaf_reply(self, request: LeafRequest, entry_bytes_max: int) -> LeafReply:
        """Return the entries that the other node lacks, and the keys that this node wants.

        An entry above `entry_bytes_max` is left out. If a request for `ANY_LEAF` covers more than one answer can, the
        answer also wants the rest of the span.

        Raises:
            ProtocolError: the digests are malformed, or there is no such leaf.
        """
        theirs = _parsed_digests(request.digests)
        # Up to `end` this node may hold a few rows or bytes more than the other one, which has chosen it.
        pages, can_continue = 1 if request.end is None else 2, request.first == ANY_LEAF
        leaves, may_stop = self._leaves_in(request), can_continue or request.end is None
        mine, until, _ = self._rows(request.shard, leaves, request.after, request.end, pages, may_stop, self.queue.job)
        held: dict[bytes, bytes] = {}
        entries: list[object] = []
        size = 0
        is_whole_reply = True
        for number, (storage_key, entry) in enumerate(mine):
            digest = held[storage_key] = digest_of(storage_key, entry)
            known = theirs.get(storage_key)
            if known is not None and known.digest == digest:
                continue
            missing = None if request.only_gives else self._lacking(storage_key, entry, known)
            if missing is None:
                continue
            is_allowed = len(missing.entry) <= entry_bytes_max
            if is_allowed and (not entries or size + len(missing.entry) <= REPLY_BYTES):
                entries.append(missing.to_wire())
                size += len(missing.entry)
            elif is_allowed and can_continue:
                until = mine[number - 1][0]
                break
            else:
                is_whole_reply = False
        rest: list[object] = []
        if until is not None and until != request.end:
            if can_continue and request.end is not None:
                rest = [Span(until, request.end).to_wire()]
                theirs = {storage_key: known for storage_key, known in theirs.items() if storage_key <= until}
            else:
                is_whole_reply = False
        wanted, is_all = self._wishes(request, theirs, held)
        if size > REPLY_BYTES and wanted:  # one large entry fills the answer
            wanted, is_all = [], False
        return LeafReply(request.id, request.shard, entries, wanted + rest, is_whole_reply and is_all)

    def digests(
        self, shard: int, leaves: range, after: bytes, end: bytes | None = None, job: Job | None = None
    ) -> tuple[Digests, bytes | None, int]:
        """Return a page of this node's digests in leaves, after a storage key and up to `end`.

        The second item is where the page ends (None: it is the last one), the third the number of bytes read.
        The page is a slice of `job`, or else of repair.
        """
        found, until, size = self._rows(shard, leaves, after, end, 1, True, job or self.queue.job)
        digests: Digests = [
            [storage_key, digest_of(storage_key, entry), *self._seen(storage_key, entry)]
            for storage_key, entry in found
        ]
        return digests, until, size

    def takes_long(self, entries: int) -> bool:
        """Return whether the disk is so slow that one step should scan no more than these."""
        return PATIENCE * page_rows(self._store, entries + 1) <= entries

    def wished(self, wish: object) -> Item | None:
        """Return this node's entry of a wanted key, or the part that the other node lacks; None for no entry.

        Raises:
            ProtocolError: `wish` is malformed.
        """
        storage_key, seen = _parsed_wish(wish)
        part = self._replica.entries.lacking(storage_key, seen) if seen is not None else None
        if part is not None:
            return Item(storage_key, part.to_bytes(), seen)
        encoded = self._replica.entries.encoded(storage_key)
        return Item(storage_key, encoded, None) if encoded is not None else None

    def _leaves_in(self, request: LeafRequest) -> range:
        if self._cluster.shards.placement_of(request.shard) is not None:
            if request.first == request.last == ANY_LEAF:
                return range(LEAVES)
            if request.first <= request.last < LEAVES:
                return range(request.first, request.last + 1)
        raise ProtocolError(f"no leaves {request.first} to {request.last} in shard {request.shard}")

    def _wishes(
        self, request: LeafRequest, theirs: dict[bytes, _Known], held: dict[bytes, bytes]
    ) -> tuple[list[object], bool]:
        """Return the wishes for the entries that differ, and False if this node has one of them in another shard."""
        wanted: list[object] = []
        is_all = True
        for storage_key, known in theirs.items():
            if held.get(storage_key) == known.digest:
                continue
            if not request.only_gives and not self.trees.covers(request.shard, storage_key):
                is_all = False
            elif (wish := self._wish(storage_key, known)) is not None:
                wanted.append(wish)
        return wanted, is_all

    def _holds(self, shard: int) -> bool:
        return shard >= 0 and self._cluster.is_home(shard)

    def _seen(self, storage_key: bytes, encoded: bytes) -> list[object]:
        """Return the context that goes with a large entry's digest, so that the other node can send the difference."""
        if len(encoded) <= self._replica.limits.whole_entry_bytes:
            return []
        # Only a collection is worth a second read and a place in the cache, which keeps its decoded parts.
        is_collection = encoded.startswith(COLLECTION_HEADS)
        entry = self._replica.entries.get(storage_key) if is_collection else Entry.from_bytes(encoded)
        return [entry.context.to_wire()] if entry is not None else []

    def _lacking(self, storage_key: bytes, encoded: bytes, known: _Known | None) -> Item | None:
        """Return the part of an entry that the other node lacks: the whole, or a delta with its basis, or None."""
        if known is None or known.seen is None:
            return Item(storage_key, encoded, None)
        entry = self._replica.entries.get(storage_key)
        if entry is None or entry.context == known.seen:
            return Item(storage_key, encoded, None)
        if known.seen.descends(entry.context):
            return None
        part = self._replica.entries.lacking(storage_key, known.seen)
        return Item(storage_key, encoded, None) if part is None else Item(storage_key, part.to_bytes(), known.seen)

    def _wish(self, storage_key: bytes, known: _Known) -> object:
        """Return the wish for an entry that the other node holds; None if this node has seen all of it, and more."""
        entry = self._replica.entries.get(storage_key) if known.seen is not None else None
        if known.seen is None or entry is None:
            return storage_key
        if entry.context != known.seen and entry.context.descends(known.seen):
            return None
        return [storage_key, entry.context.to_wire()]

    def _rows(
        self, shard: int, leaves: range, after: bytes, end: bytes | None, pages: int, may_stop: bool, job: Job
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None, int]:
        """Return the rows of a shard, where the scan stopped (None: at the end), and the number of bytes read.

        If it `may_stop`, a slow disk or clients shorten the page.
        """
        shards = self._cluster.shards
        partition = shards.partition_of(shard)
        first, _ = leaf_range(partition, leaves[0], shards.partitions)
        _, next_leaf = leaf_range(partition, leaves[-1], shards.partitions)
        start, stop = rows.token_range(first, next_leaf)
        if after:
            start = max(start, rows.data_row(after) + b"\0")
        if end is not None:
            stop = min(stop, rows.data_row(end) + b"\0")
        limit, limit_bytes = pages * ROWS_A_REQUEST, pages * SCAN_BYTES
        if may_stop:
            limit, limit_bytes = pages * job.rows(ROWS_A_REQUEST), pages * job.size(SCAN_BYTES)
            found, is_all = scan_page(self._store, start, stop, limit, pages * PATIENCE, limit_bytes)
        else:
            found = self._store.scan(start, stop, limit, limit_bytes) if start < stop else []
            is_all = is_whole(found, limit, limit_bytes)
        self.queue.scanned += len(found) + 1  # the seek costs a row
        job.charge(len(found) + 1, size_of(found))
        until = None if is_all else rows.storage_key_in(found[-1][0])
        if until is not None and not self.trees.covers(shard, until):
            # The other node may not be allowed to see this key: stop after its token instead.
            until = until[:TOKEN_BYTES] + b"\xff"
            found += scan_all(self._store, found[-1][0] + b"\0", rows.data_row(until))
        return of_shards(found, shards, self.trees.covered(shard)), until, size_of(found)


def _parsed_digests(digests: list[object]) -> dict[bytes, _Known]:
    found: dict[bytes, _Known] = {}
    for item in digests:
        match item:
            case [bytes() as storage_key, bytes() as digest]:
                found[storage_key] = _Known(digest, None)
            case [bytes() as storage_key, bytes() as digest, seen]:
                found[storage_key] = _Known(digest, parsed(CausalContext.from_wire, seen))
            case _:
                raise ProtocolError("a digest is [storage key, 16 bytes], and the context of a large entry")
    return found


def _parsed_wish(wish: object) -> tuple[bytes, CausalContext | None]:
    match wish:
        case bytes():
            return wish, None
        case [bytes() as storage_key, seen]:
            return storage_key, parsed(CausalContext.from_wire, seen)
    raise ProtocolError("a wish is a storage key, and the context of a large entry")
