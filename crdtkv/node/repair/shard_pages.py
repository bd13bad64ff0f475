"""`ShardPages`: answers other replicas about pages of a shard, in the order of the disk and without parsing an entry.

A new replica or data center reads such pages (`copying`); a former replica asks whether they are here
(`ownership.cleanup`), which the Merkle tree can usually answer.

Another data center gets pages only of shards that both store. They end at a token, never at a key of another bucket.
"""

from functools import reduce
from operator import xor

from crdtkv.errors import ProtocolError
from crdtkv.hashing import DIGEST_BYTES, digest_of, entry_digest
from crdtkv.merkle.forest import LEAVES, leaf_of, leaf_range
from crdtkv.node.kernel.calls import MOVED
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.pace import Job
from crdtkv.node.repair.tree_comparison import ComparedTrees, of_shards
from crdtkv.node.replica.commits import Commits
from crdtkv.ring.shards import Shards
from crdtkv.ring.token import TOKEN_BYTES, partition_in
from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.store import Store, is_whole, size_of
from crdtkv.wire.bulk_messages import PAGE_BYTES, PAGE_ROWS, CheckHeld, ReadShard
from crdtkv.wire.node_messages import DigestReply, PartitionRows, Refusal
from crdtkv.wire.table import weight_of


def page_of(
    store: Store, shards: Shards, request: ReadShard, entry_bytes_max: int, size: int = PAGE_BYTES
) -> PartitionRows:
    """Return the next page of a shard, of about `size` bytes, or of one entry up to `entry_bytes_max`."""
    limit = min(max(request.limit, 1), _rows_a_step(store), PAGE_ROWS)
    found = store.scan(*_range(shards, request.shard, request.after, None), limit, size)
    is_last = is_whole(found, limit, size)
    if len(found) > 1 and len(found[-1][1]) > PAGE_BYTES:
        found, is_last = found[:-1], False
    end = None if is_last else rows.storage_key_in(found[-1][0])
    if end is not None and shards.shard_of(end) != request.shard:
        end = end[:TOKEN_BYTES] + b"\xff"  # the other node may not be allowed to see this key
    page = of_shards(found, shards, (request.shard,))
    wanted: list[object] = [[key, entry] for key, entry in page if len(entry) <= entry_bytes_max]
    return PartitionRows(request.id, wanted, end)


class ShardPages:
    """The pages of one node. Answers wait until what they show is durable."""

    def __init__(self, kernel: Kernel, store: Store, commits: Commits, trees: ComparedTrees, job: Job) -> None:
        self._job = job
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._commits = commits
        self._trees = trees

    def read(self, node: str, request: ReadShard) -> None:
        """Answer with the next page of a shard."""
        if not self._refuses(node, request.id, request.shard):
            request = request._replace(limit=self._job.rows(request.limit))
            page = page_of(self._store, self._cluster.shards, request, 1 << 62, self._job.size(PAGE_BYTES))
            self._job.charge(len(page.rows) + 1, weight_of(page))
            self._step.answer(node, page, not self._commits.has_undurable)

    def check(self, node: str, request: CheckHeld) -> None:
        """Answer with the positions of the digests that no entry here has.

        Raises:
            ProtocolError: the digests are malformed.
        """
        if len(request.digests) % DIGEST_BYTES or len(request.digests) > 2 * PAGE_ROWS * DIGEST_BYTES:
            raise ProtocolError(f"a page has at most {2 * PAGE_ROWS} digests of {DIGEST_BYTES} bytes")
        if self._refuses(node, request.id, request.shard):
            return
        lacking: list[object] = []
        if self._digest_of_range(request) != _folded(request.digests):
            # This node may hold more than the other one. What is beyond these limits counts as lacking, and is sent.
            start, stop = _range(self._cluster.shards, request.shard, request.after, request.end)
            found = self._store.scan(start, stop, min(4 * PAGE_ROWS, _rows_a_step(self._store)), 4 * PAGE_BYTES)
            self._job.charge(len(found), size_of(found))
            held = {digest_of(rows.storage_key_in(row), entry) for row, entry in found}
            places = range(0, len(request.digests), DIGEST_BYTES)
            lacking = [at // DIGEST_BYTES for at in places if request.digests[at : at + DIGEST_BYTES] not in held]
        self._step.answer(node, DigestReply(request.id, lacking), not self._commits.has_undurable)

    def _digest_of_range(self, request: CheckHeld) -> int | None:
        """Return the xor of the digests here in the range of a page; None if that is no cheaper than reading it.

        The tree has that of the leaves inside the range. Only those in which it begins and ends are read.
        """
        shards, shard, tree = self._cluster.shards, request.shard, self._trees.tree(request.shard)
        partition, partitions = shards.partition_of(shard), shards.partitions
        ends = [key for key in (request.after, request.end) if key]
        if tree is None or any(len(key) < TOKEN_BYTES or partition_in(key, partitions) != partition for key in ends):
            return None
        first = leaf_of(request.after, partitions) + 1 if request.after else 0
        last = leaf_of(request.end, partitions) - 1 if request.end else LEAVES - 1
        if last < first:
            return None
        digest: int = reduce(xor, tree.leaves[first : last + 1])
        start, stop = _range(shards, shard, request.after, request.end)
        inside = rows.token_range(
            leaf_range(partition, first, partitions)[0], leaf_range(partition, last, partitions)[1]
        )
        limit = min(PAGE_ROWS, _rows_a_step(self._store))
        for low, high in ((start, inside[0]), (inside[1], stop)):
            found = self._store.scan(low, high, limit) if low < high else []
            self._job.charge(len(found), size_of(found))
            if not is_whole(found, limit):
                return None
            for storage_key, entry in of_shards(found, shards, self._trees.covered(shard)):
                digest ^= entry_digest(storage_key, entry)
        return digest

    def _refuses(self, node: str, number: int, shard: int) -> bool:
        """Refuse a request unless this node is a home replica of the shard; return whether it did."""
        if self._cluster.shards.placement_of(shard) is not None and self._cluster.is_home(shard):
            return False
        self._step.effects.send(node, Refusal(number, MOVED, []))
        return True


def _rows_a_step(store: Store) -> int:
    """Return the most rows to scan inline: few while the disk is slow."""
    return 8 * page_rows(store, PAGE_ROWS)


def _range(shards: Shards, shard: int, after: bytes, end: bytes | None) -> tuple[bytes, bytes]:
    start, stop = rows.partition_range(shards.partition_of(shard), shards.partitions)
    if end is not None:
        stop = min(stop, rows.data_row(end) + b"\0")
    return min(max(start, rows.data_row(after) + b"\0"), stop), stop


def _folded(digests: bytes) -> int:
    """Return the xor of concatenated digests, by halving them as one number."""
    count, number = len(digests) // DIGEST_BYTES, int.from_bytes(digests, "big")
    while count > 1:
        count = (count + 1) // 2
        bits = 8 * DIGEST_BYTES * count
        number = (number >> bits) ^ (number & ((1 << bits) - 1))
    return number
