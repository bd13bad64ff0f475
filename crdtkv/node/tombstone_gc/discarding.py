"""`Discarding`: deletes the outdated shards of a restored disk in place, a page at a time (`old_copy` chooses them).

A data center that was rolled back serves clients until it reaches another, so their writes may exist nowhere else. The
coordinator of such a write notes its key (`Replica.note_written`), and keeps the whole entry.

The node is quarantined meanwhile, so nothing is stored behind the position, and a restart simply begins again.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from crdtkv.hashing import digest_of
from crdtkv.node.handoff.hints import Hints
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.pace import REPAIR_SHARE, Job
from crdtkv.node.replica.key_index import is_indexed
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import bucket_in, partition_in, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.store import SCAN_BYTES

PAGE_ROWS: Final = 1024
ROW_S: Final = 40e-6


class Outdated(NamedTuple):
    """The partitions of a bucket, as masks, in which its `entries` and its `hints` precede a horizon."""

    bucket: bytes
    horizon_ms: int
    entries: int
    hints: int


class Discarding:
    """The deletions of one node, in the store's current batch. `drop_proposals` is `Acceptor.discard`."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        hints: Hints,
        outbox: Outbox,
        drop_proposals: Callable[[Callable[[bytes], bool]], None],
    ) -> None:
        self._partitions = kernel.cluster.ring.partitions
        self._step = kernel.step
        self.job = Job(kernel.step.pace, ROW_S, REPAIR_SHARE)
        self._replica = replica
        self._store = replica.entries.store
        self._hints = hints
        self._outbox = outbox
        self._drop_proposals = drop_proposals
        #: The work in progress, and the rows that are left of it: of the key index, or else of the entries.
        self._outdated: Outdated | None = None
        self._row, self._stop = rows.DATA_RANGE
        self._note = rows.WRITTEN_RANGE[0]

    def advance(self, outdated: Outdated) -> bool:
        """Delete the next page; return whether nothing was left."""
        if outdated != self._outdated:
            self._begin(outdated)
        if self._replica.entries.is_stalled:
            return False
        size, found = 0, self._store.scan_keys(self._row, self._stop, self._page_rows)
        for row in found:
            key = rows.storage_key_in(row) if rows.is_data(row) else storage_key_of(row[len(rows.KEY_INDEX) :])
            if self._is_old(key, outdated, outdated.entries) and (encoded := self._replica.entries.encoded(key)):
                if size >= self.job.size(4 * SCAN_BYTES) or not self._replica.release(key, digest_of(key, encoded)):
                    break
                self._outbox.abandon(key)
                self._step.stats.count("old_entries_discarded")
                size += len(encoded)
            self._row = row + b"\0"
        self.job.charge(len(found), size)
        return not found or not outdated.entries

    def forget_written(self) -> bool:
        """Delete the next page of the notes of written keys; return whether none was left."""
        found = self._store.scan_keys(self._note, rows.WRITTEN_RANGE[1], self._page_rows)
        for row in found:
            self._store.delete(row)
            self._note = row + b"\0"
        self.job.charge(len(found))
        return not found

    @property
    def _page_rows(self) -> int:
        return page_rows(self._store, self.job.rows(PAGE_ROWS))

    def _begin(self, outdated: Outdated) -> None:
        self._outdated, index = outdated, rows.KEY_INDEX + outdated.bucket
        self._row, self._stop = (index + b"\0", index + b"\1") if is_indexed(self._store) else rows.DATA_RANGE
        self._drop_proposals(lambda key: self._is_old(key, outdated, outdated.entries))
        for hint in self._hints.of_buckets(frozenset([outdated.bucket])):
            if self._is_old(hint.storage_key, outdated, outdated.hints):
                self._hints.delivered(hint)

    def _is_old(self, storage_key: bytes, outdated: Outdated, mask: int) -> bool:
        if bucket_in(storage_key) != outdated.bucket or not mask >> partition_in(storage_key, self._partitions) & 1:
            return False
        return int.from_bytes(self._store.get(rows.written_row(storage_key)) or b"", "big") < outdated.horizon_ms
