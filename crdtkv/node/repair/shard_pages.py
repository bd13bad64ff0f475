"""`ShardPages`: answers other replicas about pages of a shard, in the order of the disk and without parsing an entry.

A new replica reads such pages (`copying`); a former one asks whether they are here (`ownership.handover`).
"""

from crdtkv.errors import ProtocolError
from crdtkv.hashing import DIGEST_BYTES, digest_of
from crdtkv.node.kernel.calls import MOVED
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.commits import Commits
from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.store import Store, is_whole
from crdtkv.wire.bulk_messages import PAGE_BYTES, PAGE_ROWS, CheckHeld, ReadShard
from crdtkv.wire.node_messages import DigestReply, PartitionRows, Refusal


class ShardPages:
    """The pages of one node. Answers wait until what they show is durable."""

    def __init__(self, kernel: Kernel, store: Store, commits: Commits) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._commits = commits

    def read(self, node: str, request: ReadShard) -> None:
        """Answer with the next page of a shard."""
        if self._refuses(node, request.id, request.shard):
            return
        limit = min(max(request.limit, 1), self._rows_a_step, PAGE_ROWS)
        start, stop = self._range(request.shard, request.after, None)
        found = self._store.scan(start, stop, limit, PAGE_BYTES)
        page = [(rows.storage_key_in(row), entry) for row, entry in found]
        end = None if is_whole(found, limit, PAGE_BYTES) else page[-1][0]
        shards, shard = self._cluster.shards, request.shard
        wanted: list[object] = [[key, entry] for key, entry in page if shards.shard_of(key) == shard]
        self._step.answer(node, PartitionRows(request.id, wanted, end), not self._commits.has_undurable)

    def check(self, node: str, request: CheckHeld) -> None:
        """Answer with the positions of the digests that no entry here has.

        Raises:
            ProtocolError: the digests are malformed.
        """
        digests = request.digests
        count = len(digests) // DIGEST_BYTES
        if len(digests) % DIGEST_BYTES or count > 2 * PAGE_ROWS:
            raise ProtocolError(f"a page has at most {2 * PAGE_ROWS} digests of {DIGEST_BYTES} bytes")
        if self._refuses(node, request.id, request.shard):
            return
        # This node may hold more than the other one. What is beyond these limits counts as lacking, and is sent.
        start, stop = self._range(request.shard, request.after, request.end)
        found = self._store.scan(start, stop, min(4 * PAGE_ROWS, self._rows_a_step), 4 * PAGE_BYTES)
        held = {digest_of(rows.storage_key_in(row), entry) for row, entry in found}
        lacking: list[object] = [
            at for at in range(count) if digests[at * DIGEST_BYTES : (at + 1) * DIGEST_BYTES] not in held
        ]
        self._step.answer(node, DigestReply(request.id, lacking), not self._commits.has_undurable)

    @property
    def _rows_a_step(self) -> int:
        """The most rows to scan inline: few while the disk is slow."""
        return 8 * page_rows(self._store, PAGE_ROWS)

    def _refuses(self, node: str, number: int, shard: int) -> bool:
        """Refuse a request unless this node is a home replica of the shard; return whether it did."""
        if self._cluster.shards.placement_of(shard) is not None and self._cluster.is_home(shard):
            return False
        self._step.effects.send(node, Refusal(number, MOVED, []))
        return True

    def _range(self, shard: int, after: bytes, end: bytes | None) -> tuple[bytes, bytes]:
        shards = self._cluster.shards
        start, stop = rows.partition_range(shards.partition_of(shard), shards.partitions)
        if end is not None:
            stop = min(stop, rows.data_row(end) + b"\0")
        return min(max(start, rows.data_row(after) + b"\0"), stop), stop
