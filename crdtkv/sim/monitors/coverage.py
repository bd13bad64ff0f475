"""`Coverage`: counters of reached paths, over one run or many, and which of them must not stay at zero.

A simulator that never reaches a path proves nothing about it. `REQUIRED` names the interesting paths; a new part of the
product adds its own.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from crdtkv.checking.history import Dot, Operation, covers
from crdtkv.checking.specification.operation import PRUNE
from crdtkv.checking.specification.operation import Operation as Made
from crdtkv.checking.verdict import AllMade
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import Event
from crdtkv.sim.plan.switches import MIXED, pairs_of
from crdtkv.sim.world.observer import WorldObserver
from crdtkv.sim.world.view import NodeView

#: By counter: the path that it counts.
REQUIRED: Mapping[str, str] = {
    "read_repairs": "a quorum read wrote back to a replica that lacked something",
    "merkle_repaired": "anti-entropy found a difference between two replicas and repaired it",
    "entries_copied": "a new replica or a learner copied a page of a shard",
    "entries_filled": "a data center that lacked entries copied a page of another one",
    "restored_entries_written": "a page of a backup brought an entry to a replica that lacked it",
    "archived_writes": "a recovered time had a write that was made after its backup",
    "queries_answered": "a node answered a query about a collection",
    "expired_values_dropped": "a node replaced an expired entry by a tombstone",
    "entries_pruned": "a node removed the traces of removed members or fields",
    "entries_voided": "a node removed its expired increments or lww values from a board or map",
    "watched_during_fault": "a watcher had a write before the lasting fault of a minority healed",
    "hints_kept": "a hint was stored for a replica that was down",
    "hints_delivered": "a hint was delivered, and dropped when its target had it durably",
    "hints_dropped": "a hint did not fit, and its target was marked as needing repair",
    "fallback_writes": "a fallback coordinator took a write of which no home replica was alive",
    "learners_began": "a node whose disk had lost data entered itself as a learner",
    "learners_promoted": "a learner had compared everything with every replica, and counted again",
    "tombstones_collected": "a replica collected a tombstone that all nodes had agreed to",
    "collected_in_shared_bucket": "a tombstone was collected in the bucket that users share",
    "collected_after_cutoff": "a key that had expired as a whole was collected",
    "collected_after_own_grace": "a tombstone was collected in a bucket with a grace period of its own",
    "restores_beside_collection": "a page of a backup was restored in a run that collects tombstones",
    "restores_outdated": "a backup was not restored, because the horizon of its bucket had passed it",
    "collected_after_drop": "a tombstone was collected in a bucket that had the name of a dropped one",
    "collected_after_change": "a tombstone was collected in a bucket with a new placement or deciding data center",
    "moved_entries_checked": "an entry was looked for in other data centers when it was purged after a move",
    "fences_raised": "the fence of all data centers was raised, for a collection of tombstones",
    "old_batches_refused": "a stream message from before a collection was refused",
    "actors_renewed": "a node took a new actor, so that it could collect its own dots",
    "paced_rounds": "a node began only a part of a backlog, because it had light clients",
    "hedged_reads": "a read asked one more replica because answers were late",
    "explored_reads": "a read asked a replica that had been slow, to measure it again",
    "background_reads": "a read that one replica answered was followed by one of all in the background",
    "adds_combined": "several adds to a set became one write",
    "geo_published_deltas": "a stream message held a delta in place of a large entry",
    "geo_deltas_refused": "a data center lacked the basis of a delta, and was sent the whole entry",
    "deltas_refused": "a replica had not seen the basis of a partial delta, and was sent the whole entry",
    "superseded_by_replicas": "a replica dropped an older version that the coordinator did not hold",
    "forwarded": "a request went to a node that holds no replica",
    "members_down": "gossip found a node down",
    "epoch_refusals": "a replica refused a request of another ring epoch",
    "topology_written_again": "a lost or set back topology document was written again by a node",
    "geo_republished_rows": "rows that a stream had lost were sent again",
    "outboxes_lost": "another replica had lost its disk, and its outbox with it: everything was compared",
    "geo_repaired": "an exchange with another data center found a difference and repaired it",
    "geo_applied_rows": "rows of another data center were applied and confirmed",
    "applied_entries_checked": "a stream message's entries were looked for on the disks when it was acknowledged",
    "comparisons_marked": "a data center might lack entries, and was marked for a comparison",
    "comparisons_done": "a comparison with another data center was complete, and its result was checked on the disks",
    "incarnations_new_at_start": "a start found a disk that had lost data, and took a new incarnation",
    "datacenters_rolled_back": "all disks of a data center, and its NATS, went back to snapshots",
    "old_entries_discarded": "a restored disk dropped an entry from before the horizon of its bucket",
    "commits_lost_in_a_power_loss": "a power loss took commits that were not synced",
    "disk_read_waits": "a message waited while its entries were read in the background",
    "disk_write_waits": "a write waited for a stalled store",
    "stopped_by_the_disk": "a disk's error stopped a process",
    "clock_ahead": "a timestamp from the far future did not advance a clock",
    "clock_overruled": "a node ignored its wall clock",
    "stream_messages_lost": "a stream lost messages",
    "dead_letters": "a message that cannot be decoded was kept aside",
    "redelivered": "a stream delivered a message again",
    "refused_unavailable": "a level that could not be met was refused before anything was tried",
    "refused_overloaded": "a full node refused",
    "refused_storage": "a node with a full disk refused a write",
    "deletes_on_full_disks": "a node with a full disk stored a tombstone",
    "messages_declined": "full disks declined a stream message",
    "messages_aged_out": "a message aged out of a stream before it was applied",
    "write_timeouts": "a write of unknown outcome was reported as such",
    "operations_retried": "a client retried a write of unknown outcome",
    "operations_found": "a retried operation had been applied, and was completed",
    "offers_fenced": "a replica refused a tentative write that a retry had fenced",
    "offers_settled": "a coordinator settled tentative writes whose answers it had missed",
    "offers_abandoned": "a coordinator gave a key a new actor, because it could not settle it",
    "conditions_held": "a conditional write was applied",
    "conditions_failed": "a conditional write found another entry",
    "locks_granted": "a user took a lock",
    "calls_canceled": "a caller canceled a call in flight",
    "big_reads_checked": "a size, scan or ranking of a big collection was compared with acknowledged writes",
    "big_calls_canceled": "a caller canceled a call on a big collection",
    "guards_held": "a guarded write was applied",
    "guards_failed": "a guarded write found something else than its client had read",
    "guarded_writes_postponed": "a guarded write or a put waited for a round of conditional writes",
    "proposals_recovered": "a proposer built on a proposal that another round had left unfinished",
    "proposals_handed_over": "an open proposal was passed to a learner or a new replica",
    "session_reads_again": "a read lacked something its session had seen, and was repeated",
    "calls_moved": "a call was answered in another data center than the preferred one",
    "scan_pages_continued": "a scan continued after a full page",
    "sessions_moved": "another client continued a session, by its token",
    "siblings_read": "a read returned concurrent writes",
    "rights_refused": "a bounded counter was not decremented for lack of rights",
    "touched_reads": "a read showed a value that had got another time to live",
    "inner_fields_read": "a read showed a field of a map inside a map",
    "expired_reads": "a read came after something of its key had expired",
    "watch_scans_begun": "a watch received the whole state, or a cursor was of another log, or too old",
    "watch_changes_sent": "a watch received a key",
    "watches_expired": "a watch was refused, because deletes since its position may have been forgotten",
    "watches_moved": "a watch lost a replica, or was refused, and others took its place",
    "watch_cursors_kept": "a watch continued at a node with its cursor after a loss, or a sleep",
    "acknowledged_elsewhere": "a write was acknowledged that other data centers had to have, and was looked for there",
    "geo_reads": "a read at a level of several data centers was answered elsewhere",
    "keys_hot": "clients read keys at all their home replicas, because many read them",
    "datacenters_added": "a data center was added to the others, and was given what they hold",
    "datacenters_removed": "a data center sent the others all that it had, and was removed",
    "nodes_removed": "a node handed over its entries, and left the ring",
    "lost_nodes_removed": "a node was lost with its disk, and was removed from the ring",
    "nodes_replaced": "a new node took the place of a lost one",
    "clusters_upgraded": "the cluster version was raised in one data center after the other",
    "refused_before_added": "a data center that was not added yet refused a write",
    "entries_paced": "a node waited before it sent a large entry to other data centers again",
    "messages_sliced": "a node applied a message of another data center in several steps",
    "bucket_purged_events": "a node deleted the entries of a bucket that was dropped or moved away",
    "recreated_buckets_read": "a bucket that had the name of a dropped one ended with entries",
    "lww_fields_pruned": "a node pruned a deleted or expired lww field of a map",
    "far_reads": "a read in one data center returned a write of another",
}


class Coverage(WorldObserver):
    """The counters of one run, or the sums over many."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()

    def counted(self, name: str, amount: int) -> None:
        """Add to a counter."""
        self.counts[name] += amount

    def stopping(self, node: NodeView) -> None:
        """Add the counters of a process that ends."""
        assert node.core is not None
        self.take(node.core)

    def stepped(self, node: NodeView, events: list[Event], effects: Effects) -> None:
        """Count a step after which a key waits for its next transfer, or a message for its next slice."""
        assert node.core is not None
        parts = node.core.parts
        self.counts["entries_paced"] += bool(parts.outbox.queued) and parts.geo.pacing.next_end() is not None
        self.counts["messages_sliced"] += parts.inbox.is_within_message

    def take(self, core: NodeCore) -> None:
        """Add the counters of a node."""
        stats = core.parts.kernel.step.stats
        self.counts.update(stats.counters)
        self.counts["clock_ahead"] += core.parts.replica.clock.ahead
        for (kind, _, outcome), histogram in stats.requests.items():
            if kind == "forward":
                self.counts["forwarded"] += histogram.count
            name = _OUTCOMES.get(outcome)
            if name is not None:
                self.counts[name] += histogram.count

    def take_history(self, history: Iterable[Operation], made: AllMade) -> None:
        """Count the interesting results of reads."""
        operations = list(history)
        written_in = {(op.type, op.argument): op.datacenter for op in operations if op.kind in ("put", "add")}
        touches = [(op.type, op.key, op.dot) for op in operations if op.kind == "touch" and op.dot is not None]
        self.counts["lww_fields_pruned"] += sum(map(_pruned_lww_writes, made.values()))
        for read in operations:
            values = read.values or []
            here = [(read.type, value) for value in values if isinstance(value, str)]
            self.counts["siblings_read"] += len(values) > 1 and read.type == "register"
            self.counts["far_reads"] += any(written_in.get(one, read.datacenter) != read.datacenter for one in here)
            self.counts["touched_reads"] += bool(values) and any(
                (read.type, read.key) == (type_tag, key) and covers(read.context, dot) for type_tag, key, dot in touches
            )
            self.counts["inner_fields_read"] += read.type == "map" and any(value[0] == "map" for value in values)
            self.counts["expired_reads"] += _is_after_an_expiry(read, made.get((read.type, read.key), {}))

    def missing(self) -> list[str]:
        """Return the required counters that are zero."""
        return [name for name in REQUIRED if not self.counts[name]]

    def pairs_apart(self) -> list[str]:
        """Return the pairs of features that have met in no mixed run."""
        return [pair for pair in pairs_of(MIXED) if not self.counts[pair]]

    def table(self) -> str:
        """Return the required counters and their meaning, for people."""
        width = max(len(name) for name in REQUIRED)
        return "\n".join(f"{self.counts[name]:>12,}  {name:<{width}}  {meaning}" for name, meaning in REQUIRED.items())


def _pruned_lww_writes(made: Mapping[Dot, Made]) -> int:
    pruned = [made[dot] for one in made.values() if one.name == PRUNE for dot in one.seen if dot in made]
    return sum(one.name == "update" and one.arguments[0][-2] == "lww" for one in pruned)


def _is_after_an_expiry(read: Operation, made: Mapping[Dot, Made]) -> bool:
    return any(
        one.expires_at is not None and one.expires_at <= read.earliest and covers(read.context, one.dot)
        for one in made.values()
    )


_OUTCOMES = {
    "unavailable": "refused_unavailable",
    "overloaded": "refused_overloaded",
    "insufficient_storage": "refused_storage",
    "write_timeout": "write_timeouts",
    "insufficient_rights": "rights_refused",
}
