"""`GeoReplication`: sends this node's outbox to other data centers.

A batch of outbox rows, with the entries as they are now, goes to the stream when the stream is idle, or the
batch full; at most `BATCHES_IN_FLIGHT` wait for the stream. So rows queue up, and hot keys coalesce, while the stream
or the machines on the way are busy (`pacing`). A batch leaves only when its entries are durable here. Its rows stay
until the other data centers confirm them (`inbox`).
"""

from collections.abc import Sequence
from typing import Any, cast

from crdtkv.encoding import cbor
from crdtkv.errors import ProtocolError
from crdtkv.ids import Actor, actor_name, parse_identity
from crdtkv.logs.log_text import LineRate
from crdtkv.node.geo_replication.archive_feed import LAGGING_S, ArchiveFeed
from crdtkv.node.geo_replication.deltas import StreamDeltas
from crdtkv.node.geo_replication.pacing import Gathering, Pacing
from crdtkv.node.kernel.effects import Publish
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.replica.disk_gate import Preread
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.replica.generations import stamps_for
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.recent_deltas import BYTES_MAX, Change
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.shards import is_undeclared
from crdtkv.ring.token import bucket_in, identity_in
from crdtkv.wire.codec import encode_for_bus
from crdtkv.wire.datacenter_messages import Confirm, GeoBatch
from crdtkv.wire.flat_rows import rows_of
from crdtkv.wire.messages import Message

BATCHES_IN_FLIGHT = 4
BATCH_BYTES = 512 * 1024
#: Space in a message for everything but its largest entry.
ENVELOPE_BYTES = 64 * 1024
RETRY_S = 1.0


class GeoReplication(Scheduled):
    """The publisher of one node."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        outbox: Outbox,
        fence: CollectionFence,
        batch_max: int,
        entry_bytes_max: int,
        preread: Preread,
        feed: ArchiveFeed,
    ) -> None:
        self._feed = feed
        self._preread = preread
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._outbox = outbox
        self._fence = fence
        self._batch_max = batch_max
        self._entry_bytes_max = entry_bytes_max
        self._bus_is_up = False
        #: Why this data center's NATS takes no messages, "" if it does or that is not known.
        self.bus_problem = ""
        self._publishes = 0
        self._in_flight: dict[int, list[int]] = {}
        self._not_before = 0.0
        self._withheld_lines = LineRate()
        self.pacing = Pacing()
        self._gathering = Gathering()
        self._deltas = StreamDeltas(replica.entries.recent)

    @property
    def _sender(self) -> Actor:
        """The owner of these outbox numbers: this incarnation, whatever actor it writes under now."""
        return actor_name(self._cluster.node, self._replica.incarnation)

    @property
    def bus_is_up(self) -> bool:
        """Whether this data center's NATS accepts messages."""
        return self._bus_is_up

    def bus_changed(self, is_up: bool, problem: str = "") -> None:
        """Start or stop publishing; the host reports batches in flight as failed by itself."""
        self._bus_is_up = is_up
        self.bus_problem = problem
        self._not_before = 0.0

    def published(self, number: int, ok: bool, problem: str = "") -> None:
        """Handle the stream's answer to a batch."""
        outbox_seqs = self._in_flight.pop(number, [])
        self._feed.published(number, ok)
        if self._bus_is_up:
            self.bus_problem = problem
        if ok:
            self._step.stats.count("geo_published_rows", len(outbox_seqs))
        else:
            self._outbox.give_back(outbox_seqs)
            self._not_before = self._step.now.monotonic_s + RETRY_S

    def next_timer(self) -> float | None:
        """Return when to publish after a failure, gathering, or a key's rest; None if there is nothing to wait for."""
        if not self._bus_is_up or not self._outbox.queued or self._preread.is_waiting:
            return None
        if self._not_before:
            return self._not_before
        if self._may_publish():
            return self.pacing.next_end()
        return None if self._in_flight else self._gathering.until

    def run_due(self) -> None:
        """Send queued rows, up to `BATCHES_IN_FLIGHT` batches; called at the end of every step."""
        if not self._bus_is_up or self._step.now.monotonic_s < self._not_before:
            return
        self._not_before = 0.0
        queued = -1
        while 0 < self._outbox.queued != queued and self._may_publish():
            queued = self._outbox.queued
            self._preread.run(self._upcoming_rows, self._publish_next)

    def _upcoming_rows(self) -> list[bytes]:
        return self._outbox.upcoming_rows(self._batch_max, self.pacing.resting(self._step.now.monotonic_s))

    def _publish_next(self) -> None:
        now_s = self._step.now.monotonic_s
        if self._bus_is_up and not self._not_before:
            batch = self._outbox.next_batch(self._batch_max, now_s, self.pacing.resting(now_s))
            batch = self._without_undeclared(batch)
            while batch:
                batch = self._publish_some(batch)

    def _without_undeclared(self, batch: list[tuple[int, bytes]]) -> list[tuple[int, bytes]]:
        """Withhold the rows of buckets whose placement this node does not know; return the others."""
        declared: list[tuple[int, bytes]] = []
        for outbox_seq, storage_key in batch:
            if self._cluster.closed and self._outbox.is_archived and bucket_in(storage_key) in self._cluster.closed:
                self._outbox.leave_unarchived(outbox_seq)
                continue
            if not is_undeclared(self._cluster.shards.shard_of(storage_key)):
                declared.append((outbox_seq, storage_key))
                continue
            self._outbox.withhold(outbox_seq)
            line = self._withheld_lines.admit(
                f"bucket {parse_identity(identity_in(storage_key)).bucket!r} is not in this node's configuration: "
                "its writes stay in the outbox until you declare it and restart the node",
                self._step.now.monotonic_s,
            )
            if line is not None:
                self._step.effects.notes.append(line)
        return declared

    def _receivers(self, batch: list[tuple[int, bytes]], holders: Sequence[str]) -> Sequence[str]:
        """Return the data centers to address a batch to; "" stands for all, including any that are added later.

        Only archivers read what is addressed to this one. A sole data center collects tombstones without a fence, so
        its messages must never reach another.
        """
        if not holders:
            return (self._cluster.datacenter,)
        shards = self._cluster.shards
        for _, storage_key in batch:
            placement = shards.placement_of(shards.shard_of(storage_key))
            if placement is not None and placement.datacenters:
                return (*holders, self._cluster.datacenter) if self._outbox.is_archived else holders
        return ("",)

    def _may_publish(self) -> bool:
        """Return whether a batch may leave now: the stream is idle, or the batch is full and few others are in flight.

        Every message costs the stream a sync, so while one is in flight the next one grows.
        """
        if not self._in_flight and self._step.now.monotonic_s >= self._gathering.until:
            return True
        return self._outbox.queued >= self._batch_max and len(self._in_flight) < BATCHES_IN_FLIGHT

    def _publish_some(self, batch: list[tuple[int, bytes]]) -> list[tuple[int, bytes]]:
        """Send the head of a batch, up to `BATCH_BYTES`; return the rest."""
        content: list[object] = []
        size = 0
        taken = 0
        now_s = self._step.now.monotonic_s
        holders = self._cluster.holders(self._cluster.shards.shard_of(batch[0][1]))
        for outbox_seq, storage_key in batch:
            if size > BATCH_BYTES - BYTES_MAX and self._replica.entries.recent.has(storage_key):
                break  # a change that has been taken must fit
            change = self._change_of(outbox_seq, storage_key)
            entry = self._replica.entries.encoded(storage_key) if change is None else change.delta.to_bytes()
            if change is None and entry is not None and content and size + len(entry) > BATCH_BYTES:
                break
            taken += 1
            if entry is None:
                # The disk has lost the data row; there is nothing to send.
                self._step.stats.count("outbox_rows_without_entry")
                self._outbox.leave_unarchived(outbox_seq)
            elif len(entry) > self._entry_bytes_max:
                self._set_aside(outbox_seq, storage_key, len(entry))
            else:
                if change is None:
                    content.append([outbox_seq, identity_in(storage_key), entry])
                else:
                    basis = cbor.encode(change.basis.to_wire())
                    content.append([outbox_seq, identity_in(storage_key), entry, basis])
                    size += len(basis)
                    self._step.stats.count("geo_published_deltas")
                size += len(entry)
                self.pacing.sent(outbox_seq, storage_key, len(entry), holders, now_s, self._outbox.is_archived)
        if content:
            self._gathering.sent(now_s, is_awaited=bool(self._cluster.peers))
            self._publish(content, batch[0], self._receivers(batch[:taken], holders))
        return batch[taken:]

    def _change_of(self, outbox_seq: int, storage_key: bytes) -> Change | None:
        """Return what to send in place of a large entry."""
        entries, features, basis = self._replica.entries, self._cluster.features, self._outbox.take_basis(outbox_seq)
        entry = entries.get(storage_key) if features.stream_deltas and entries.recent.has(storage_key) else None
        if entry is None or entry.size > self._entry_bytes_max:
            return None
        if not features.small_deltas and not self.pacing.is_large(entry.size):
            return None
        self._deltas.chain(self._outbox.is_archived and self._feed.may_lack_writes)
        if not self._outbox.is_archived:
            return self._deltas.take(storage_key, entry, entry.context)
        young_s = self._step.now.monotonic_s - LAGGING_S
        return self._deltas.take(storage_key, entry, basis if self._feed.takes_deltas else None, young_s)

    def _publish(self, content: list[Any], first: tuple[int, bytes], receivers: Sequence[str]) -> None:
        message = GeoBatch(self._cluster.node, self._sender, content, self._fence.number)
        payload, outbox_seqs = encode_for_bus(*stamps_for(self._cluster, message), message), [row[0] for row in content]
        marks = [""] * len(receivers)
        if self._outbox.is_archived:
            marks = self._feed.publishing(self._publishes + 1, receivers, outbox_seqs)
        for receiver, mark in zip(receivers, marks, strict=True):
            self._publishes += 1
            self._in_flight[self._publishes] = outbox_seqs
            self._step.effects.held_publishes.append(
                Publish(
                    number=self._publishes,
                    payload=payload,
                    # With the mark, or a message after a restart could pass for a duplicate.
                    message_id="-".join([f"{self._sender}-{first[0]}-{self._publishes}", *mark.split()[:2]]),
                    entries=len(content),
                    first_key=repr(parse_identity(identity_in(first[1]))),
                    receiver=receiver,
                    mark=mark,
                )
            )

    def _set_aside(self, outbox_seq: int, storage_key: bytes, size_bytes: int) -> None:
        """Set aside a row that is too large for a message, so that it does not block others, and log that."""
        self._outbox.set_aside(outbox_seq)
        self._step.stats.count("outbox_rows_too_large")
        self._step.effects.notes.append(
            f"{parse_identity(identity_in(storage_key))!r} is {size_bytes} bytes, over the replication limit of "
            f"{self._entry_bytes_max}: it will not reach other data centers until you shrink it"
        )

    def confirmed(self, datacenter: str, message: Message) -> None:
        """Handle the confirmation of outbox rows by another data center.

        Raises:
            ProtocolError: the message is no confirmation, or speaks for another data center.
        """
        if not isinstance(message, Confirm) or not all(type(outbox_seq) is int for outbox_seq in message.outbox_seqs):
            raise ProtocolError("only confirmations are expected here")
        if message.datacenter != datacenter:
            raise ProtocolError(f"{datacenter!r} confirms for {message.datacenter!r}")
        if message.actor == self._sender:
            self._fence.heard(message.fence)
            now_s, outbox_seqs = self._step.now.monotonic_s, cast("list[int]", message.outbox_seqs)
            self.pacing.confirmed(datacenter, outbox_seqs, now_s)
            sent_at = self._outbox.confirm(datacenter, outbox_seqs)
            if sent_at is not None:
                self._gathering.confirmed(datacenter, now_s - sent_at, now_s)
            for outbox_seq, storage_key in rows_of(message.wanted or [], (int, bytes)):
                self._step.stats.count("geo_deltas_refused")
                self._deltas.refused(storage_key)
                self._outbox.give_back([outbox_seq])

    def consumer_idle(self, datacenter: str, as_of: float, grace_s: float) -> None:
        """Send rows again that a data center has not confirmed although its consumer has delivered all messages."""
        lost = self._outbox.republish_lost(datacenter, as_of - grace_s)
        if lost:
            self._step.stats.count("geo_republished_rows", lost)
            self._step.effects.notes.append(f"{lost} rows were lost on the way to {datacenter}: sending them again")
