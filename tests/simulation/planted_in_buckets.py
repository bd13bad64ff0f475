"""Planted bugs of buckets that are altered and dropped (`planted_bugs`)."""

from typing import Any

from crdtkv.node import bus_dispatch
from crdtkv.node.geo_replication import inbox
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.ownership.bucket_changes import BucketChanges
from crdtkv.node.ownership.bucket_follower import Purge
from crdtkv.quorum.level import level_named
from crdtkv.ring.token import bucket_in

from .planting import Bug, replaced, together
from .traits import needs


def purge_that_deletes_nothing() -> Any:
    """A disk notes that it was emptied of a bucket, and keeps the entries."""
    return replaced(Purge, "_delete_entries", lambda self: True)


@needs("data centers", "drop", "no data loss", "bus_cut")
def generations_of_other_datacenters_ignored() -> Any:
    """Entries from another data center are applied whether or not their bucket was dropped since."""
    return together(
        *(replaced(module, "outdated_in", lambda cluster, stamp, message: set()) for module in (inbox, bus_dispatch))
    )


@needs("move", "data centers")
def bucket_given_up_without_giving_it() -> Any:
    """A node reports each round of a move as finished at once."""
    return replaced(BucketChanges, "_has_finished_round", lambda self, definition, own: True)


def _has_changed(cluster: ClusterView, shard: int) -> bool:
    """Tell whether a shard is of a bucket that has moved, or has got another replication factor."""
    layout = cluster.shards.layout_of(shard)
    return layout is not None and bool(layout.label)


def one_copy_is_a_quorum_after_a_move() -> Any:
    """A write to a bucket that has moved is acknowledged when one replica has it."""
    write_quorum = ClusterView.write_quorum

    def wrong(self: ClusterView, shard: int, level: Any) -> Any:
        return write_quorum(self, shard, level_named("ONE") if _has_changed(self, shard) else level)

    return replaced(ClusterView, "write_quorum", wrong)


@needs("data centers", "drop", "no data loss")
def outbox_unused_after_a_drop() -> Any:
    """The writes to a bucket that was created again reach other data centers only by anti-entropy."""
    receivers = ClusterView.receivers

    def wrong(self: ClusterView, storage_key: bytes) -> tuple[str, ...]:
        return () if bucket_in(storage_key) in self.generations else receivers(self, storage_key)

    return replaced(ClusterView, "receivers", wrong)


@needs("data centers", "drop", "no data loss")
def stream_entries_skipped_after_a_drop() -> Any:
    """A node ignores the entries of a bucket that was created again, until they are sent a second time."""
    outdated_in, seen = inbox.outdated_in, set()

    def wrong(cluster: ClusterView, stamp: Any, message: Any) -> set[bytes]:
        is_new = (cluster, repr(message)) not in seen
        seen.add((cluster, repr(message)))
        return outdated_in(cluster, stamp, message) | (set(cluster.generations) if is_new else set())

    return replaced(inbox, "outdated_in", wrong)


@needs("collection", "drop", "data centers", "no data loss")
def tombstones_collected_unasked_after_a_change() -> Any:
    """In a bucket that has moved or was created again, a node drops a tombstone after its grace, and asks nobody."""
    run_due = Purge.run_due

    def wrong(self: Purge) -> None:
        run_due(self)
        cluster, replica = self._cluster, self._replica
        grace_ms = 1000 * self._layout._config.collection.gc_grace_s
        for key, noted in replica.entries.tombstones.behind(b"", 100)[0]:
            has_changed = bucket_in(key) in cluster.generations or _has_changed(cluster, cluster.shards.shard_of(key))
            if has_changed and max(noted.noted_ms, noted.over_ms) + grace_ms < self._step.now.wall_ms:
                replica.drop(key, noted)

    return replaced(Purge, "run_due", wrong)


#: Bug: within how many seeds it must be found.
BUGS_OF_BUCKETS: dict[Bug, int] = {
    purge_that_deletes_nothing: 20,
    generations_of_other_datacenters_ignored: 100,
    bucket_given_up_without_giving_it: 100,
    one_copy_is_a_quorum_after_a_move: 20,
    outbox_unused_after_a_drop: 20,
    stream_entries_skipped_after_a_drop: 20,
    tombstones_collected_unasked_after_a_change: 100,
}
CLASSES_OF_BUCKETS: dict[Bug, str] = {
    **dict.fromkeys(BUGS_OF_BUCKETS, "buckets"),
    tombstones_collected_unasked_after_a_change: "mixed",
}
