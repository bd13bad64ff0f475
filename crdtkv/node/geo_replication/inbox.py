"""`Inbox`: applies the messages of other data centers' streams, in the order of their arrival.

When a majority has each entry of a message (`geo_rpc.applying`), it is acknowledged and its sender gets a confirmation.
If a write fails, the whole message is delivered again later: applying an entry twice changes nothing.

After an outage, thousands of entries arrive at once. So a step applies one slice of them (`kernel.pace`). Beside
clients, a rest follows, in which the node also stores the slices of the other replicas. The inbox does not wait in line
with other jobs, because that would delay every write. Each slice is checked as if it had only just arrived, so to the
protocol the wait is a delay in the network.

A message that cannot be decoded is counted, kept as a dead letter, and acknowledged, so that it does not block those
behind it. This is safe: the sender keeps its rows until a confirmation, which never comes. A message that is older than
a collection of tombstones is refused in the same way (`replica.fence`). A message for which full disks have no space is
*declined*: it leaves the consumer too, so that the deletes behind it arrive, and only its applied rows are confirmed.
The same holds for a delta whose basis is missing (`deltas`).
"""

from collections import deque
from collections.abc import Sequence
from typing import Final

from crdtkv.errors import CrdtkvError, ProtocolError
from crdtkv.ids import node_of
from crdtkv.logs.log_text import LineRate
from crdtkv.node.geo_rpc.applying import Applier, ArrivedEntry
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.effects import AckStream, SendBus
from crdtkv.node.kernel.events import StreamMessage
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.kernel.pace import BYTE_S, SHARE, Job
from crdtkv.node.replica.disk_gate import STALL_POLL_S
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.replica.generations import outdated_in
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import bucket_in
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.bucket_messages import Generations
from crdtkv.wire.codec import decode_frame, encode_for_bus
from crdtkv.wire.datacenter_messages import Confirm, GeoBatch

MAX_DEAD_LETTERS: Final = 100
#: What applying an entry costs, and the largest slice.
ROW_S: Final = 60e-6
SLICE_ROWS: Final = 1024
SLICE_BYTES: Final = 2 * 1024 * 1024
#: The hurry doubles in each second that a message waits beyond this time, so the stream need not deliver it again.
PATIENCE_S: Final = 2.5
DOUBLINGS_MAX: Final = 8.0

#: The number of a row in the sender's outbox, and its entry.
Row = tuple[int, ArrivedEntry]


class Delivery:
    """One stream message that is applied in several writes. `handle` is the host's number of the message."""

    def __init__(self, handle: int, datacenter: str, batch: GeoBatch, stamp: Generations | None) -> None:
        self.handle = handle
        self.datacenter = datacenter
        self.batch = batch
        self.stamp = stamp
        #: How many rows of the batch have been read, and those of them that are written here.
        self.read = 0
        self.outbox_seqs: list[int] = []
        self.declined_seqs: set[int] = set()
        #: The declined deltas, as in `Confirm`.
        self.wanted: list[object] = []
        self._open = 0
        self._failed = False

    def begun(self, read: int, outbox_seqs: list[int], writes: int) -> None:
        """Count the next `read` rows, of which these are stored by so many writes."""
        self.read += read
        self.outbox_seqs += outbox_seqs
        self._open += writes

    def applied(self) -> None:
        """Count one write that a majority has made durable."""
        self._open -= 1

    def failed(self) -> None:
        """Count one write that could not be made now."""
        self._open -= 1
        self._failed = True

    def declined(self, outbox_seqs: list[int]) -> None:
        """Count one write, of these rows, for which there is no space."""
        self._open -= 1
        self.declined_seqs.update(outbox_seqs)

    @property
    def is_read(self) -> bool:
        """Whether every write has begun."""
        return self.read == len(self.batch.rows)

    @property
    def is_finished(self) -> bool:
        """Whether every write has ended."""
        return self.is_read and self._open == 0

    @property
    def is_applied(self) -> bool:
        """Whether every write was applied, except for the `declined_seqs`."""
        return self.is_finished and not self._failed


class Inbox(Scheduled):
    """The stream messages that one node has pulled. Its host bounds their number and size."""

    def __init__(
        self, kernel: Kernel, replica: Replica, fence: CollectionFence, store: Store, keys: KeyCheck, applier: Applier
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._fence = fence
        self._store = store
        self._keys = keys
        self._applier = applier
        self._job = Job(kernel.step.pace, ROW_S)
        #: The simulator changes these two, because its messages are small and its steps take no time.
        self.slice_rows = SLICE_ROWS
        self.pause_s = 0.0
        #: The messages with unread rows, each with the time of its arrival; and the first of them, once it is decoded.
        self._waiting: deque[tuple[StreamMessage, float]] = deque()
        self._first: Delivery | None = None
        #: What this step has read.
        self._rows = self._size = 0
        self._dead_letter_lines = LineRate()

    @property
    def is_within_message(self) -> bool:
        """Whether a message is partly read."""
        return self._first is not None

    def received(self, message: StreamMessage) -> None:
        """Apply a message now, as far as this step has room; the rest follows in later steps."""
        self._waiting.append((message, self._step.now.monotonic_s))
        self._work()

    def next_timer(self) -> float | None:
        """Return when the next slice is due."""
        return self._job.rests_until_s if self._waiting else None

    def run_due(self) -> None:
        """Use what is left of this step's slice, and rest; called at the end of every step."""
        self._work()
        if self._rows:
            cost_s = self._rows * ROW_S + self._size * BYTE_S if self._step.pace.has_clients else 0.0
            self._job.rest(max(cost_s / (SHARE * self._job.hurry), self.pause_s))
        self._rows = self._size = 0

    def _work(self) -> None:
        now_s = self._step.now.monotonic_s
        while self._waiting and now_s >= self._job.rests_until_s:
            if self._replica.entries.is_stalled:
                self._job.rest(STALL_POLL_S)
                return
            message, arrived_s = self._waiting[0]
            self._job.hurry = 2.0 ** min(max(0.0, now_s - arrived_s - PATIENCE_S), DOUBLINGS_MAX)
            if self._rows >= self._job.rows(self.slice_rows) or self._size >= self._job.size(SLICE_BYTES):
                return
            self._continue(message)

    def _continue(self, message: StreamMessage) -> None:
        """Apply the next rows of the first message, or give it up."""
        datacenter = message.datacenter
        if self._cluster.is_quarantined or datacenter in self._cluster.strangers or not self._fence.applies(datacenter):
            self._give_up(is_for_good=False)  # it may be older than a collection or a drop that this node does not know
            return
        try:
            delivery = self._first = self._first or _decoded(message)
            parsed = self._next_rows(delivery)
            batch = delivery.batch._replace(rows=delivery.batch.rows[delivery.read : delivery.read + len(parsed)])
            outdated = outdated_in(self._cluster, delivery.stamp, batch)
        except CrdtkvError as error:
            self._keep_dead_letter(message.payload, f"from {datacenter}: {error}")
            self._give_up(is_for_good=True)
            return
        if self._fence.refuses(batch.fence):
            self._step.stats.count("geo_messages_refused")
            self._confirm(delivery, [])
            self._give_up(is_for_good=True)
            return
        current = [row for row in parsed if bucket_in(row[1].key.storage_key) not in outdated] if outdated else parsed
        # Rows that this configuration does not place here are not confirmed, so the sender keeps and resends them.
        held = [row for row in current if self._cluster.shares(row[1].key.shard, datacenter)]
        if len(held) < len(current):
            self._step.stats.count("geo_entries_of_other_placements", len(current) - len(held))
        writes = self._writes_of(held)
        delivery.begun(len(parsed), [outbox_seq for outbox_seq, _ in held], len(writes))
        if delivery.is_read:
            self._remove_first()
        self._finish(delivery)
        for some in writes:
            self._apply(delivery, some)

    def _give_up(self, is_for_good: bool) -> None:
        """Answer the first message without confirming a row. Its delivery never finishes, because rows stay unread."""
        self._step.effects.held_acks.append(AckStream(self._waiting[0][0].handle, is_for_good))
        self._remove_first()

    def _remove_first(self) -> None:
        self._waiting.popleft()
        self._first = None

    def _next_rows(self, delivery: Delivery) -> list[Row]:
        """Check and return the unread rows that fit into this step.

        Raises:
            CrdtkvError: one is malformed.
        """
        parsed: list[Row] = []
        size_max = self._job.size(SLICE_BYTES)
        for row in delivery.batch.rows[delivery.read : delivery.read + self._job.rows(self.slice_rows) - self._rows]:
            match row:
                case [int() as outbox_seq, bytes() as identity, bytes() as entry]:
                    arrived = self._applier.checked(self._keys.from_peer(identity), entry)
                case [int() as outbox_seq, bytes() as identity, bytes() as entry, bytes() as basis]:
                    arrived = self._applier.checked_delta(self._keys.from_peer(identity), entry, basis)
                case _:
                    raise ProtocolError(
                        "a row is [outbox_seq, identity, entry], or [outbox_seq, identity, delta, basis]"
                    )
            parsed.append((outbox_seq, arrived))
            self._rows += 1
            self._size += len(entry)
            if self._size >= size_max:
                break
        return parsed

    def _writes_of(self, held: list[Row]) -> list[list[Row]]:
        """Group rows by their home replicas. Tombstones go separately, so that full disks can confirm them."""
        writes: dict[tuple[Replicas, bool], list[Row]] = {}
        deltas: list[list[Row]] = []
        for row in held:
            arrived = row[1]
            if arrived.basis is None:
                is_tombstone = not arrived.plain_at and arrived.entry.is_tombstone
                writes.setdefault((self._cluster.homes(arrived.key.shard), is_tombstone), []).append(row)
            else:
                deltas.append([row])
        return [*writes.values(), *deltas]

    def _apply(self, delivery: Delivery, some: list[Row]) -> None:
        """Apply one delta of a message, or its entries that have the same home replicas."""
        first_seq, first = some[0]
        homes = self._cluster.homes(first.key.shard)

        def applied() -> None:
            delivery.applied()
            self._finish(delivery)

        def failed(_: CrdtkvError) -> None:
            delivery.failed()
            self._finish(delivery)

        def declined() -> None:
            if first.basis is not None:
                delivery.wanted += [first_seq, first.key.storage_key]
            delivery.declined([outbox_seq for outbox_seq, _ in some])
            self._finish(delivery)

        if first.basis is None:
            self._applier.deliver(homes, [arrived for _, arrived in some], applied, failed, declined)
        else:
            self._applier.deliver_delta(homes, first, applied, failed, declined)

    def _finish(self, delivery: Delivery) -> None:
        if not delivery.is_finished:
            return
        is_declined = delivery.is_applied and bool(delivery.declined_seqs)
        applied = [outbox_seq for outbox_seq in delivery.outbox_seqs if outbox_seq not in delivery.declined_seqs]
        if delivery.is_applied and (applied or delivery.wanted or not is_declined):
            self._confirm(delivery, applied, delivery.wanted or None)
            self._step.stats.count("geo_applied_rows", len(applied))
        ack = AckStream(delivery.handle, delivery.is_applied and not is_declined, is_declined)
        self._step.effects.held_acks.append(ack)

    def _confirm(self, delivery: Delivery, outbox_seqs: Sequence[int], wanted: list[object] | None = None) -> None:
        confirm = Confirm(self._cluster.datacenter, delivery.batch.actor, list(outbox_seqs), self._fence.number, wanted)
        self._step.effects.held_bus.append(SendBus(delivery.datacenter, delivery.batch.node, encode_for_bus(confirm)))

    def _keep_dead_letter(self, payload: bytes, reason: str) -> None:
        self._step.stats.count("dead_letters")
        line = self._dead_letter_lines.admit(
            f"a message cannot be decoded and is kept as a dead letter: {reason}", self._step.now.monotonic_s
        )
        if line is not None:
            self._step.effects.notes.append(line)
        kept = self._store.scan(*rows.DEAD_LETTER_RANGE, MAX_DEAD_LETTERS)
        if len(kept) < MAX_DEAD_LETTERS:
            self._store.put(rows.dead_letter_row(self._step.now.wall_ms * 1000 + len(kept)), payload)
            self._replica.entries.remnants.are_new = True  # the next erasure deletes it


def _decoded(message: StreamMessage) -> Delivery:
    """Return the delivery of a message, whose rows are not checked yet.

    Raises:
        ProtocolError: it is not one batch, or speaks for another node.
    """
    messages = decode_frame(message.payload).messages
    stamp = messages[0] if messages and isinstance(messages[0], Generations) else None
    messages = messages if stamp is None else messages[1:]
    if len(messages) != 1 or not isinstance(messages[0], GeoBatch):
        raise ProtocolError("a stream message is one batch of entries")
    batch = messages[0]
    if node_of(batch.actor) != batch.node:
        raise ProtocolError(f"the actor {batch.actor!r} does not belong to node {batch.node!r}")
    if message.sender not in ("", batch.node):
        raise ProtocolError(f"node {message.sender!r} publishes for {batch.node!r}")
    return Delivery(message.handle, message.datacenter, batch, stamp)
