"""`BucketFollower`: brings the parts of a running node in line with its buckets, in the step in which they change.

When the keys of a bucket change their shards, the trees that had them, or should have them, are built again. Until then
these shards take part in no comparison, so a learner or a ring change cannot finish without them.
"""

from collections.abc import Callable, Iterable
from typing import Final

from crdtkv.hashing import digest_of
from crdtkv.node.handoff.hints import Hints
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.kernel.pace import Job
from crdtkv.node.repair.anti_entropy import AntiEntropy
from crdtkv.node.replica.bucket_layout import BucketLayout
from crdtkv.node.replica.comparison_marks import GIVE, ComparisonMarks
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.node.replica.key_index import is_indexed, may_have_entries
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.catalog import definition_in
from crdtkv.ring.token import bucket_in, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.store import SCAN_BYTES, Store

# `follow_declarations`: catches up on a bucket whose entries this node stored before it declared the bucket.
#
# While a bucket is undeclared, its entries go to no other data center: comparisons skip them, and a node that hands one
# over drops its outbox row. Nodes also assume the default replicas for them. So a node that gets such a bucket marks
# the data centers that hold it for a comparison, and has the entries handed over of which it is no replica after all.


def follow_declarations(
    cluster: ClusterView, store: Store, buckets: Iterable[str], marks: ComparisonMarks, held: HeldShards
) -> None:
    """Note the buckets that this node has now, and what follows from them, in the store's current batch."""
    names, before = sorted([name.encode() for name in buckets]), store.get(rows.DECLARED_BUCKETS)
    if before == b"\0".join(names):
        return
    store.put(rows.DECLARED_BUCKETS, b"\0".join(names))
    if before is None:
        return
    for name in names:
        first = cluster.shards.first_of(name)
        # Without an index, the bucket may have entries.
        is_late = name not in before.split(b"\0") and may_have_entries(store, name)
        if is_late and first in cluster.placements:
            for datacenter in cluster.holders(first):
                marks.set(datacenter, GIVE)
            held.add_placement(first)


class BucketFollower:
    """The reactions of one node; `listeners` are called after each change of its buckets."""

    def __init__(
        self,
        kernel: Kernel,
        store: Store,
        layout: BucketLayout,
        keys: KeyCheck,
        held: HeldShards,
        anti_entropy: AntiEntropy,
        marks: ComparisonMarks,
        outbox: Outbox,
        hints: Hints,
        listeners: list[Callable[[], None]],
    ) -> None:
        self._cluster = kernel.cluster
        self._store = store
        self.layout = layout
        self._keys = keys
        self._held = held
        self._anti_entropy = anti_entropy
        self._marks = marks
        self._outbox = outbox
        self._hints = hints
        self._listeners = listeners
        self._drop_hints(frozenset(self._cluster.closed))

    def follow(self) -> None:
        """Follow a new topology document, or the end of a purge, in the store's current batch."""
        if self._cluster.ring.topology.buckets:
            self._follow_catalog()
        self._held.follow()

    def _follow_catalog(self) -> None:
        cluster, shards = self._cluster, self._cluster.shards
        names = [definition.name.encode() for definition in cluster.ring.topology.buckets]
        firsts = [shards.first_of(name) for name in names]
        layouts, closed = shards.layouts, cluster.closed
        self.layout.follow()
        is_regrouped = firsts != [shards.first_of(name) for name in names]
        shards.were_regrouped = shards.were_regrouped or is_regrouped
        moved = [
            (first, shards.first_of(name))
            for name, first in zip(names, firsts, strict=True)
            if first != shards.first_of(name) and may_have_entries(self._store, name)
        ]
        self._keys.follow(frozenset(cluster.buckets))
        self._drop_hints(cluster.closed - closed)
        for before, after in moved:
            self._held.regroup(before, after)
        if is_regrouped or layouts != shards.layouts or closed != cluster.closed:
            self._outbox.follow_buckets()
            outdated = sorted({first for pair in moved for first in pair})
            self._anti_entropy.regroup([first + one for first in outdated for one in range(shards.partitions)])
        follow_declarations(cluster, self._store, cluster.buckets, self._marks, self._held)
        for listener in self._listeners:
            listener()

    def _drop_hints(self, buckets: frozenset[bytes]) -> None:
        if buckets:
            for hint in self._hints.of_buckets(buckets):
                self._hints.delivered(hint)


PAGE_ROWS: Final = 256
#: The cost of deleting an entry; passing over a row costs `1 / PASSED` of that.
ROW_S: Final = 40e-6
PASSED: Final = 8
RETRY_S: Final = 0.5


class Purge(Scheduled):
    """Deletes the entries of buckets that were dropped, or have left this data center, a page at a time.

    The bucket is closed meanwhile (`replica.bucket_layout`), so no entry is added behind the purge, and a restart
    simply begins it again. Entries leave no tombstones: messages that could bring them back are refused
    (`replica.generations`).

    Without a complete key index it reads the keys of all entries. It must not wait for the index, whose backfill pauses
    on a full disk: the purge may be what frees the space.
    """

    def __init__(self, kernel: Kernel, replica: Replica, store: Store, follower: BucketFollower) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._store = store
        self._follower = follower
        self._layout = follower.layout
        self._job = Job(kernel.step.pace, ROW_S)
        #: The bucket in progress and its next row, of the key index or else of the entries; then of the expiry queue.
        self._name = ""
        self._row = b""
        self._reminder = b""

    @property
    def buckets_left(self) -> int:
        """The number of buckets with entries to delete."""
        return len(self._layout.unpurged)

    @property
    def position(self) -> bytes:
        """A value that changes with every page."""
        return self._row + self._reminder

    def next_timer(self) -> float | None:
        """Return when the next page is due."""
        return self._job.due_at_s if self._layout.unpurged else None

    def run_due(self) -> None:
        """Delete the next page, if it is time."""
        unpurged = self._layout.unpurged
        if not unpurged or not self._job.takes_turn():
            return
        if self._name not in unpurged:
            self._name = unpurged[0]
            self._row = rows.KEY_INDEX + self._name.encode() + b"\0" if is_indexed(self._store) else rows.DATA_RANGE[0]
            self._reminder = rows.EXPIRY_RANGE[0]
        if self._replica.entries.is_stalled:
            self._job.rest(RETRY_S)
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
        found = self._store.scan_keys(self._row, stop, page_rows(self._store, self._job.rows(PAGE_ROWS)))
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
                self._job.rest(RETRY_S)
                break
            self._row = row + b"\0"
            size += len(encoded or b"")
            if size >= self._job.size(4 * SCAN_BYTES):
                break
        self._job.charge(len(found), size)
        return not found

    def _delete_reminders(self) -> bool:
        """Go through a page of the expiry queue; return whether it was the last."""
        limit, bucket = PASSED * page_rows(self._store, self._job.rows(PAGE_ROWS)), self._name.encode()
        found = self._store.scan_keys(self._reminder, rows.EXPIRY_RANGE[1], limit)
        for row in found:
            if bucket_in(rows.expiry_in(row)[1]) == bucket:
                self._store.delete(row)
            self._reminder = row + b"\0"
        self._job.charge(len(found) // PASSED)
        return len(found) < limit
