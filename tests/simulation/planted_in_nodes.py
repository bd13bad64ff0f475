"""Planted bugs of nodes: what is durable when, streams, learners and linearizable operations."""

from typing import Any

from crdtkv.crdt.entry import Entry
from crdtkv.merkle.forest import MerkleForest
from crdtkv.node.dispatch import Dispatch
from crdtkv.node.enrollment.enrollment import Enrollment
from crdtkv.node.geo_replication.inbox import Inbox
from crdtkv.node.geo_replication.replication import GeoReplication
from crdtkv.node.handoff.hint_delivery import HintDelivery
from crdtkv.node.kernel.effects import AckStream, Effects, SendBus
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.quorum_calls.reading import GetCall
from crdtkv.node.repair.anti_entropy import AntiEntropy
from crdtkv.node.repair.tree_comparison import Item
from crdtkv.node.replica.comparison_marks import ComparisonMarks
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.quorum import level
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.quorum.read_call import ReadCall
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.token import identity_in
from crdtkv.sim.world.disk import SimDisk
from crdtkv.sim.world.host import SimNode
from crdtkv.sim.world.nats import SimNats
from crdtkv.storage import identity
from crdtkv.storage.start_check import StartCheck
from crdtkv.wire.codec import decode_frame, encode_frame
from crdtkv.wire.datacenter_messages import Confirm, GeoBatch

from .planting import Bug, replaced, together
from .traits import needs


def ack_before_flush() -> Any:
    """The client gets its acknowledgment before the fsync."""
    carry_out = SimNode._carry_out

    def wrong(self: SimNode, effects: Effects) -> None:
        for peer in [peer for peer in effects.held if isinstance(peer, int)]:
            effects.at_once.setdefault(peer, []).extend(effects.held.pop(peer))
        carry_out(self, effects)

    return replaced(SimNode, "_carry_out", wrong)


@needs("wipe", "one replica", "many calls", "lengthy", "data centers")
def incarnation_reused_after_a_wipe() -> Any:
    """A node's actor is its name: it begins to count anew after its disk was wiped."""

    def wrong(record: Any, store: Any, owner: Any, fresh_incarnation: int, boot: str) -> identity.Identity:
        return identity.Identity(1, 1, None)

    return replaced(identity, "establish", wrong)


@needs("wipe", "many calls")
def counter_skipped_instead_of_a_new_incarnation() -> Any:
    """In doubt a node keeps its actor, and continues after the highest counter that another node shows."""
    establish = identity.establish

    def wrong(record: Any, store: Any, owner: Any, fresh_incarnation: int, boot: str) -> identity.Identity:
        recorded = record.read()
        if recorded:
            fresh_incarnation = recorded["incarnation"]
        return establish(record, store, owner, fresh_incarnation, boot)

    return together(
        replaced(identity, "establish", wrong),
        replaced(Replica, "renew_incarnation", lambda self, reason: None),
        replaced(identity, "outlive", lambda record, store, owner, who, *_: who),
        replaced(StartCheck, "conclude", lambda self, store, who, *_: who),
    )


def outbox_row_deleted_on_the_streams_ack() -> Any:
    """What JetStream has acknowledged counts as delivered."""
    published = GeoReplication.published

    def wrong(self: GeoReplication, number: int, ok: bool, problem: str = "") -> None:
        outbox_seqs = self._in_flight.get(number, [])
        published(self, number, ok, problem)
        if ok:
            for peer in self._outbox._peers:
                self._outbox.confirm(peer, outbox_seqs)

    return replaced(GeoReplication, "published", wrong)


def deduplication_by_stream_sequence() -> Any:
    """A message whose sequence number was seen before counts as applied: acknowledged and confirmed unread."""
    put = SimNode.put

    def wrong(self: SimNode, event: Any) -> None:
        nats: Any = self._bus
        handle = getattr(event, "handle", None)
        if handle is not None and self.core is not None:
            dc, sequence, payload = nats._handles[handle]
            seen = self.__dict__.setdefault("_sequences_seen", {})
            if sequence <= seen.get(dc, 0):
                (batch,) = decode_frame(payload).messages
                assert isinstance(batch, GeoBatch)
                outbox_seqs = [row[0] for row in batch.rows]  # type: ignore[index]
                confirm = encode_frame(0, [Confirm(self.place.datacenter, batch.actor, outbox_seqs)])
                self.send_bus(SendBus(dc, batch.node, confirm))
                nats._handles.pop(handle)
                nats._unfinished[self.place.node, dc] -= 1
                nats.streams[dc].ack(self.place.datacenter, sequence)
                return
            seen[dc] = sequence
        put(self, event)

    return replaced(SimNode, "put", wrong)


def not_found_merged_as_deletion() -> Any:
    """A replica that has nothing is taken to say that the key is deleted."""
    result = ReadCall.result

    def wrong(self: ReadCall) -> tuple[bytes | None, list[str]]:
        merged, stale = result(self)
        if merged is None or None not in self._answers.values():
            return merged, stale
        entry = Entry.from_bytes(merged)
        deleted = Entry(type(entry.state)(), entry.context).to_bytes()
        return deleted, sorted(self._answers)

    return replaced(ReadCall, "result", wrong)


def epoch_unchecked() -> Any:
    """Requests of another ring epoch are served."""
    serve = Dispatch._serve

    def wrong(self: Dispatch, node: str, epoch: int, request: Any, has_turn: bool = False) -> None:
        serve(self, node, self._cluster.epoch, request, has_turn)

    return replaced(Dispatch, "_serve", wrong)


def stream_acked_before_applying() -> Any:
    """A message is acknowledged and confirmed when it arrives."""
    received = Inbox.received

    def wrong(self: Inbox, message: Any) -> None:
        datacenter, handle, payload, _ = message
        effects = self._step.effects
        received(self, message)
        effects.held_acks = [ack for ack in effects.held_acks if ack.handle != handle]
        (batch,) = decode_frame(payload).messages
        assert isinstance(batch, GeoBatch)
        outbox_seqs = [row[0] for row in batch.rows]  # type: ignore[index]
        confirm = encode_frame(0, [Confirm(self._cluster.datacenter, batch.actor, outbox_seqs)])
        effects.held_bus.append(SendBus(datacenter, batch.node, confirm))
        effects.held_acks.append(AckStream(handle, True))

    return together(
        replaced(Inbox, "received", wrong),
        replaced(Inbox, "_finish", lambda self, delivery: None),
    )


@needs("three replicas", "no data loss", "lossy", "slow links", "many calls")
def quorum_read_without_write_back() -> Any:
    """A quorum read returns the merged value, and leaves the replicas as they are."""
    return replaced(GetCall, "_write_back", lambda self, stale, merged: self._finish())


@needs("data centers", "stream_wipe", "no comparisons", "no data loss")
def lost_rows_never_sent_again() -> Any:
    """Nobody looks whether the stream has lost what it took."""
    return replaced(Outbox, "republish_lost", lambda self, datacenter, sent_before: 0)


def outbox_row_in_a_batch_of_its_own() -> Any:
    """The write is committed first, its outbox row afterwards."""
    put = StoredEntries.put

    def wrong(self: StoredEntries, key: PlacedKey, *what: Any) -> None:
        put(self, key, *what)
        self._store.commit()

    return replaced(StoredEntries, "put", wrong)


def full_outbox_forgets() -> Any:
    """A full outbox drops rows without a mark."""
    give_up = Outbox._give_up

    def wrong(self: Outbox) -> None:
        with replaced(ComparisonMarks, "set", lambda marks, datacenter, kind: None):
            give_up(self)

    return replaced(Outbox, "_give_up", wrong)


def disk_that_lies_about_fsync() -> Any:
    """A sync returns, and what it should have made durable is gone after a power loss."""

    def wrong(self: SimDisk, commit: int) -> None:
        del self._unsynced[: max(0, commit - (self.commits - len(self._unsynced)))]

    return replaced(SimDisk, "sync_to", wrong)


def merkle_hash_over_other_bytes() -> Any:
    """The tree has another digest of a new entry than that of the bytes that are stored."""
    changed = MerkleForest.changed

    def wrong(self: MerkleForest, shard: int, storage_key: bytes, before: int, after: int) -> None:
        changed(self, shard, storage_key, before, after if before else after ^ 1)

    return replaced(MerkleForest, "changed", wrong)


@needs("three replicas", "lossy", "slow links", "many calls")
def differences_overwritten_instead_of_merged() -> Any:
    """Anti-entropy takes over the other replica's entry as it is."""
    right = AntiEntropy.take

    def wrong(self: AntiEntropy, partition: int, items: list[object], then: Any) -> None:
        for item in map(Item.from_wire, items):
            if item.basis is None:
                key = self._comparison.keys.from_peer(identity_in(item.storage_key))
                self._replica.entries.put(key, Entry.from_bytes(item.entry), None)
        right(self, partition, items, then)

    return replaced(AntiEntropy, "take", wrong)


def topology_not_written_again() -> Any:
    """A bucket that was set back stays so: nodes go on under different epochs."""

    def wrong(self: SimNats, node: SimNode, mine: Any, revision: int) -> None:
        """Write nothing."""

    return replaced(SimNats, "_write_topology", wrong)


def hint_deleted_before_the_acknowledgement() -> Any:
    """A hint is dropped when it has been sent."""
    deliver = HintDelivery._deliver

    def wrong(self: HintDelivery, hint: Any) -> int:
        size = deliver(self, hint)
        self._hints.delivered(hint)
        return size

    return replaced(HintDelivery, "_deliver", wrong)


@needs("three replicas", "deltas", "set", "lossy", "many calls")
def part_merged_without_its_basis() -> Any:
    """A replica merges a part of an entry although it has not seen what that builds on."""
    return replaced(Replica, "has_seen", lambda self, storage_key, context: True)


@needs("three replicas", "wipe", "one lost disk", "many calls", "lengthy", "slow links")
def learner_counted_in_a_quorum() -> Any:
    """A node that was wiped answers and counts at once."""
    init = HashRing.__init__

    def without_learners(self: HashRing, topology: Any) -> None:
        init(self, topology)
        self.learners = frozenset()

    def judge(self: Enrollment) -> None:
        self._cluster.is_quarantined = False

    return together(replaced(HashRing, "__init__", without_learners), replaced(Enrollment, "_judge", judge))


@needs("LINEARIZABLE", "three replicas", "slow links")
def linearizable_write_in_one_phase() -> Any:
    """A linearizable write takes its timestamp from its own clock, without reading a majority first."""
    return _as_linearizable(is_linearizable=False)


def linearizable_over_fallback_replicas() -> Any:
    """Fallback replicas count at `LINEARIZABLE`, too."""
    return _as_linearizable(is_sloppy=True)


def _as_linearizable(**attributes: bool) -> Any:
    """Give `LINEARIZABLE` other attributes where requests name it."""
    wrong = ConsistencyLevel("LINEARIZABLE")
    for name, value in attributes.items():
        object.__setattr__(wrong, name, value)
    return replaced(level, "_NAMED", {**level._NAMED, wrong.name: wrong})


#: Bug: within how many seeds it must be found.
BUGS_OF_NODES: dict[Bug, int] = {
    ack_before_flush: 50,
    incarnation_reused_after_a_wipe: 150,
    counter_skipped_instead_of_a_new_incarnation: 50,
    outbox_row_deleted_on_the_streams_ack: 50,
    deduplication_by_stream_sequence: 50,
    not_found_merged_as_deletion: 50,
    epoch_unchecked: 50,
    stream_acked_before_applying: 50,
    quorum_read_without_write_back: 50,
    lost_rows_never_sent_again: 50,
    outbox_row_in_a_batch_of_its_own: 50,
    full_outbox_forgets: 50,
    disk_that_lies_about_fsync: 50,
    merkle_hash_over_other_bytes: 50,
    differences_overwritten_instead_of_merged: 50,
    topology_not_written_again: 150,
    hint_deleted_before_the_acknowledgement: 100,
    part_merged_without_its_basis: 150,
    learner_counted_in_a_quorum: 300,
    linearizable_write_in_one_phase: 300,
    linearizable_over_fallback_replicas: 300,
}
#: The class of runs in which a bug is searched.
CLASSES_OF_NODES: dict[Bug, str] = {
    counter_skipped_instead_of_a_new_incarnation: "disks",
    epoch_unchecked: "nats",
    hint_deleted_before_the_acknowledgement: "fallbacks",
    linearizable_write_in_one_phase: "partitions",
    linearizable_over_fallback_replicas: "fallbacks",
}
