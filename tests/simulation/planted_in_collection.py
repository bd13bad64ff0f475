"""Planted bugs of tombstone collection; see `planted_bugs`."""

from typing import Any

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.node.geo_rpc.bus_link import AllNodes
from crdtkv.node.handoff.hints import Hints
from crdtkv.node.replica.eras import Eras
from crdtkv.node.replica.expiry_queue import ExpiryQueue
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.node.replica.tombstone_queue import TombstoneQueue
from crdtkv.node.tombstone_gc import barriers
from crdtkv.node.tombstone_gc.barriers import PASSED, Barrier, Barriers
from crdtkv.node.tombstone_gc.collector import Collector

from .planting import Bug, replaced, together
from .traits import needs


def tombstones_collected_by_time_only() -> Any:
    """A replica drops tombstones that are older than the grace, and asks no other node."""

    def wrong(self: Collector) -> None:
        self._survey_at = self._step.now.monotonic_s + self._interval_s
        replica = self._parts.replica
        for storage_key, noted in replica.entries.tombstones.behind(b"", 100)[0]:
            if noted.queued_ms < self._parts.horizons.due_before_ms("default"):
                replica.drop(storage_key, noted)

    return replaced(Collector, "run_due", wrong)


def tombstones_collected_without_those_that_are_down() -> Any:
    """Only nodes that are alive are asked, and hints for those that are not do not matter."""

    return together(
        replaced(AllNodes, "here", property(lambda self: sorted(self._cluster.alive))),
        replaced(Hints, "has", lambda self, storage_key: False),
        replaced(Eras, "departed", lambda self, storage_key: None),
    )


@needs("collects", "good clocks", "no data loss", "delete")
def collected_counters_reused() -> Any:
    """A node goes on under its name after it has dropped an entry with dots of its own: it counts from 1 again."""
    return replaced(Replica, "renew_actor", lambda self: None)


@needs("many calls")
def collection_that_ignores_a_hint() -> Any:
    """A node agrees to a tombstone although it holds a hint for the key, whose target has not received the delete."""

    return together(
        replaced(Hints, "has", lambda self, storage_key: False),
        replaced(Eras, "departed", lambda self, storage_key: None),
    )


def collection_with_one_node_unasked() -> Any:
    """The last node of the ring is not asked, and receives nothing."""
    here = AllNodes.here.fget  # type: ignore[attr-defined]
    return replaced(AllNodes, "here", property(lambda self: here(self)[:-1]))


def collection_in_one_datacenter_alone() -> Any:
    """The nodes of other data centers are not asked, and keep their tombstones."""

    return together(
        replaced(AllNodes, "elsewhere", property(lambda self: [])),
        replaced(AllNodes, "datacenters", property(lambda self: [self._cluster.datacenter])),
    )


def collection_without_fences() -> Any:
    """Tombstones go when all nodes have agreed; old messages in streams are still applied."""
    return replaced(CollectionFence, "refuses", lambda self, sent_under: False)


@needs("good clocks", "no data loss", "stream_redeliver")
def collection_with_fences_too_close() -> Any:
    """A tombstone goes with the next fence, under which messages from before the barrier are still applied.

    Only one barrier runs at a time: later ones would raise the fence further, and hide the bug.
    """
    advance = Barriers.advance

    def alone(self: Barriers, replies: Any, elapsed_s: float, horizons: Any, is_fenced: bool) -> None:
        if self.passed is not None:
            self.clear()
        advance(self, replies, elapsed_s, horizons, is_fenced)
        del self._barriers[1:]

    return together(replaced(barriers, "FENCES", 1), replaced(Barriers, "advance", alone))


def barrier_that_passes_at_once() -> Any:
    """A barrier waits neither for requests nor for fences."""

    def wrong(self: Barrier, elapsed_s: float, settle_s: float, fences: list[int]) -> None:
        self.stage = PASSED

    return replaced(Barrier, "advance", wrong)


@needs("many calls")
def only_replicas_vote() -> Any:
    """A node that keeps hints answers roll calls, but does not ask to vote on batches."""
    return together(
        replaced(Hints, "has_entries", property(lambda self: False)),
        replaced(Eras, "departed", lambda self, storage_key: None),
    )


def rewritten_key_stays_queued() -> Any:
    """The row of a tombstone stays in the queue when its note changes or goes."""
    return replaced(TombstoneQueue, "remove", lambda self, storage_key, at_ms: None)


@needs("good clocks", "wipe")
def fence_of_a_lost_disk_begins_anew() -> Any:
    """A node that has lost its disk applies all messages, until it hears of the fence."""

    def wrong(self: CollectionFence, at_least: int = 0) -> None:
        self.set(0)

    return replaced(CollectionFence, "lose", wrong)


@needs("collects", "expiry", "good clocks")
def collected_with_its_cutoff() -> Any:
    """A key that has expired as a whole is dropped with its values, which a later life can prolong."""
    clear = Replica.clear

    def wrong(self: Replica, key: Any) -> Any:
        return None if self.entries.get(key.storage_key).cutoffs else clear(self, key)

    return together(replaced(ExpiryQueue, "is_removed", lambda self, entry: False), replaced(Replica, "clear", wrong))


@needs("collects", "expiry", "good clocks", "no data loss")
def grace_period_before_the_cutoff_is_removed() -> Any:
    """The grace period counts from the expiry, so a snapshot that still has the cutoff is accepted afterward."""

    def wrong(self: StoredEntries, storage_key: bytes, entry: Any, expires_at: int, before: Any) -> None:
        wall_ms = self._step.now.wall_ms if expires_at else self._dead_since_ms(storage_key, entry)
        self.tombstones.note(storage_key, entry.to_bytes(), wall_ms, wall_ms_of(expires_at), before.size > 0)

    return replaced(StoredEntries, "_note", wrong)


#: Bug: within how many seeds it must be found.
BUGS_OF_COLLECTION: dict[Bug, int] = {
    tombstones_collected_by_time_only: 150,
    tombstones_collected_without_those_that_are_down: 150,
    collected_counters_reused: 150,
    collection_that_ignores_a_hint: 300,
    collection_with_one_node_unasked: 300,
    collection_in_one_datacenter_alone: 150,
    collection_without_fences: 300,
    collection_with_fences_too_close: 300,
    fence_of_a_lost_disk_begins_anew: 300,
    barrier_that_passes_at_once: 300,
    only_replicas_vote: 300,
    rewritten_key_stays_queued: 10,
    collected_with_its_cutoff: 30,
    grace_period_before_the_cutoff_is_removed: 30,
}
#: The class of runs in which a bug is searched.
CLASSES_OF_COLLECTION: dict[Bug, str] = {
    tombstones_collected_by_time_only: "collection",
    tombstones_collected_without_those_that_are_down: "collection",
    collection_with_one_node_unasked: "collection",
    collection_in_one_datacenter_alone: "collection elsewhere",
    rewritten_key_stays_queued: "collection",
    barrier_that_passes_at_once: "collection elsewhere",
    collection_without_fences: "collection elsewhere",
    collection_with_fences_too_close: "collection elsewhere",
    fence_of_a_lost_disk_begins_anew: "collection elsewhere",
    collection_that_ignores_a_hint: "hints",
    only_replicas_vote: "hints",
    collected_with_its_cutoff: "mixed",
    grace_period_before_the_cutoff_is_removed: "mixed",
}
