"""`Purge`: deletes the entries of buckets that were dropped, or have left this data center, a page at a time.

The bucket is closed meanwhile (`replica.bucket_layout`), so no entry is added behind the purge, and a restart simply
begins it again. Entries leave no tombstones: messages that could bring them back are refused (`replica.generations`).

Without a complete key index it reads the keys of all entries. It must not wait for the index, whose backfill pauses on
a full disk: the purge may be what frees the space.
"""

from typing import Final

from crdtkv.hashing import digest_of
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.ownership.bucket_follower import BucketFollower
from crdtkv.node.replica.key_index import is_indexed
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.catalog import definition_in
from crdtkv.ring.token import bucket_in, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.store import SCAN_BYTES, Store

PAGE_ROWS: Final = 256
PAUSE_S: Final = 0.01
RETRY_S: Final = 0.5


class Purge(Scheduled):
    """The purges of one node, one bucket after another."""

    def __init__(self, kernel: Kernel, replica: Replica, store: Store, follower: BucketFollower) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._store = store
        self._follower = follower
        self._layout = follower.layout
        self._next_at = 0.0
        #: The bucket in progress and its next row, of the key index or else of the entries; then of the expiry queue.
        self._name = ""
        self._row = b""
        self._reminder = b""

    def next_timer(self) -> float | None:
        """Return when the next page is due."""
        return self._next_at if self._layout.unpurged else None

    def run_due(self) -> None:
        """Delete the next page, if it is time."""
        unpurged, now_s = self._layout.unpurged, self._step.now.monotonic_s
        if not unpurged or now_s < self._next_at:
            return
        self._next_at = now_s + PAUSE_S
        if self._name not in unpurged:
            self._name = unpurged[0]
            self._row = rows.KEY_INDEX + self._name.encode() + b"\0" if is_indexed(self._store) else rows.DATA_RANGE[0]
            self._reminder = rows.EXPIRY_RANGE[0]
        if self._replica.entries.is_stalled:
            self._next_at = now_s + RETRY_S
        elif self._delete_entries() and self._delete_reminders():
            definition = definition_in(self._cluster.ring.topology.buckets, self._name)
            assert definition is not None
            self._layout.purged(definition)
            self._step.report("bucket_purged", bucket=self._name)
            self._name = ""
            self._follower.follow()

    def _delete_entries(self) -> bool:
        """Delete a page of entries; return whether none was left."""
        bucket, uses_index = self._name.encode(), self._row.startswith(rows.KEY_INDEX)
        stop = rows.KEY_INDEX + bucket + b"\1" if uses_index else rows.DATA_RANGE[1]
        found = self._store.scan_keys(self._row, stop, page_rows(self._store, PAGE_ROWS))
        size = 0
        for row in found:
            storage_key = storage_key_of(row[len(rows.KEY_INDEX) :]) if uses_index else rows.storage_key_in(row)
            if bucket_in(storage_key) != bucket:
                self._row = row + b"\0"
                continue
            encoded = self._replica.entries.encoded(storage_key)
            if encoded is None:
                self._replica.entries.index.remove(storage_key)
            elif not self._replica.release(storage_key, digest_of(storage_key, encoded)):
                self._next_at += RETRY_S
                break
            self._row = row + b"\0"
            size += len(encoded or b"")
            if size >= 4 * SCAN_BYTES:
                break
        return not found

    def _delete_reminders(self) -> bool:
        """Go through a page of the expiry queue; return whether it was the last."""
        limit, bucket = 8 * page_rows(self._store, PAGE_ROWS), self._name.encode()
        found = self._store.scan_keys(self._reminder, rows.EXPIRY_RANGE[1], limit)
        for row in found:
            if bucket_in(rows.expiry_in(row)[1]) == bucket:
                self._store.delete(row)
            self._reminder = row + b"\0"
        return len(found) < limit
