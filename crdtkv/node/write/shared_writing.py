"""`SharedWrites`: the writes of a step that go to the same replicas, in one message and with one answer of each.

Most writes that are sent together end together: each replica stores all of them, and says so in one message. So they
share one call, with one tally and one deadline.

All else is left to `PutCall`. If a replica refuses a write, drops older versions on its own, is lost, or does not
answer in time, the call is *divided*: each write continues under its number as a call of its own, from where it stands.
So there is one place for hints, repeated messages and errors.

The message leaves at the end of the step, while this node still syncs the writes; their clients are answered only when
they are durable here, too. So a power loss may take writes that other replicas have (`enrollment.power_loss`). Only an
exclusive write waits for the fsync (`ClientWrite`).

Tentative writes share calls of their own. This node stores them at the first answer, and counts once it has synced
them, unless the other replicas have formed the quorum by then.

Source: Ongaro, "Consensus: Bridging Theory and Practice" (2014), section 10.2.1, for writing to all disks in parallel.
"""

from collections.abc import Collection, Sequence
from typing import ClassVar

from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import WRITE_BYTES, Call
from crdtkv.node.kernel.effects import Wait
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.write_quorum import WriteQuorum
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.writes import Part
from crdtkv.node.write.client_write import ClientWrite, Writer
from crdtkv.node.write.writing import SHARED, PutCall
from crdtkv.quorum.tally import Outcome, tally_of
from crdtkv.wire.flat_rows import append_write
from crdtkv.wire.frames import TARGET_FRAME_BYTES
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import ReplicaWritten, WriteReplicas
from crdtkv.wire.sizes import SMALL

#: The bytes from which on a message takes no more writes. So one frame takes it nearly always, and one answer counts
#: for all its writes.
MESSAGE_BYTES = TARGET_FRAME_BYTES // 2


class SharedWrites(Scheduled):
    """The shared calls of one node."""

    def __init__(self, kernel: Kernel, replica: Replica, local: LocalCopy) -> None:
        self._kernel = kernel
        self._replica = replica
        self._local = local
        #: The calls of this step.
        self._open: dict[tuple[WriteQuorum, bool], SharedPutCall] = {}

    def send(
        self, write: ClientWrite, quorum: WriteQuorum, writer: Writer, part: Part | None, base_digest: bytes
    ) -> None:
        """Store a write on its other replicas; `writer` answers the client. `Write` describes `part` and `base_digest`.

        This node's store must hold the entry unless it is tentative. A large one, or one with a fallback replica, gets
        a call of its own.
        """
        if part is not None or quorum.has_fallbacks or write.entry.size >= MESSAGE_BYTES:
            PutCall(self._kernel, self._replica, self._local, write, quorum, writer).start(part)
            return
        for target in () if write.is_tentative else quorum.own.targets:
            self._local.add_hint_ref(write.key, target)
        kind = (quorum, write.is_tentative)
        call = self._open.get(kind)
        if call is None or call.is_sent:
            call = self._open[kind] = SharedPutCall(self._kernel, self._replica, self._local, quorum, writer)
        call.add(write, base_digest)
        if call.size >= MESSAGE_BYTES:
            del self._open[kind]
            call.begin()

    def next_timer(self) -> float | None:
        """Return None: the deadlines are in the table of calls."""
        return None

    def run_due(self) -> None:
        """Send the writes of this step."""
        if self._open:
            calls, self._open = self._open, {}
            for call in calls.values():
                call.begin()


class SharedPutCall(Call):
    """The writes of one message in flight."""

    counts_replicas: ClassVar[bool] = True
    is_shared: ClassVar[bool] = True

    def __init__(self, kernel: Kernel, replica: Replica, local: LocalCopy, quorum: WriteQuorum, writer: Writer) -> None:
        super().__init__(kernel)
        self._kernel = kernel
        self._replica = replica
        self._local = local
        self._node = kernel.cluster.node
        self._quorum = quorum
        self._writer = writer
        self._numbers: list[int] = []
        self._writes: list[ClientWrite] = []
        self._rows: list[object] = []
        #: The approximate size of the message in bytes.
        self.size = SMALL
        self._tally = tally_of(quorum.counted, quorum.required, quorum.joint)
        self._waiting = {responsible.node for responsible in quorum.responsibles}
        self.is_sent = False
        #: Whether the message waits until the writes are durable here.
        self._is_held = False
        self._is_settled = False
        #: Whether the writes are tentative, and no replica has stored them yet.
        self._is_offered = False
        #: Whether answers matter after the clients were answered: a replica reports if it drops older versions.
        self._is_awaited = False
        self._started_s = kernel.step.now.monotonic_s
        self._waits: list[Wait] = []

    @property
    def storage_keys(self) -> Collection[bytes]:
        """The storage keys of all writes."""
        return [write.key.storage_key for write in self._writes]

    def add(self, write: ClientWrite, base_digest: bytes) -> None:
        """Add a write to the message."""
        number = self._calls.add(self)
        identity, entry = write.key.identity, write.entry.to_bytes()
        self._numbers.append(number)
        self._writes.append(write)
        newest = write.entry.state.newest()
        append_write(self._rows, number, identity, entry, write.supersede_before, write.record, base_digest, newest)
        self._is_awaited = self._is_awaited or write.supersede_before > 0
        self._is_held = self._is_held or not write.may_precede_fsync(self._kernel.cluster)
        self.size += SMALL + len(identity) + len(entry)

    def begin(self) -> None:
        """Send the message to the other replicas, unless it was sent."""
        if self.is_sent:
            return
        self.is_sent = True
        messages, effects = [WriteReplicas(self._rows)], self._step.effects
        send = effects.send_all_when_durable if self._is_held else effects.send_all
        for responsible in self._quorum.responsibles:
            if responsible.node != self._node:
                send(responsible.node, messages, self.size)
        self._rows = []
        self._calls.set_timer(self._numbers[0], min([write.deadline_s for write in self._writes]), SHARED)
        self._waiting.discard(self._node)
        self._is_offered = self._writes[0].is_tentative
        if not self._is_offered:
            self._tally.ok(self._node)
        self._progress()

    def answered(self, replica: str, message: Message) -> None:
        """Count a replica that has stored all writes; if it names only some, divide the call."""
        if not isinstance(message, ReplicaWritten):
            return
        if replica == self._node:
            self._tally.ok(replica)
            self._progress()
        if replica not in self._waiting:
            return
        if message.ids != self._numbers:
            stored = {number for number in message.ids if type(number) is int}
            if not stored.issuperset(self._numbers):
                for number in self.divide():
                    call = self._calls.get(number) if number in stored else None
                    if call is not None:
                        call.answered(replica, message)
                return
        now_s = self._step.now.monotonic_s
        self._step.stats.replica_rpc("write", now_s - self._started_s, len(self._numbers))
        self._waits.append(Wait("write", replica, self._started_s, now_s))
        self._waiting.discard(replica)
        self._tally.ok(replica)
        if self._is_offered:
            # If this node cannot store them, the other replicas decide; if they cannot, the deadline does.
            self._is_offered = False
            self._writer.accepted(self._writes, self._numbers, self._quorum.own.targets)
        self._progress()

    def lost(self, replica: str) -> None:
        """Divide the call: each write needs a hint."""
        self.begin()  # the replica may be lost in the step of the writes
        if replica in self._waiting:
            for number in self.divide():
                call = self._calls.get(number)
                if call is not None:
                    call.lost(replica)

    def timer(self, purpose: str) -> None:
        """Divide the call at the first deadline: each write has one of its own."""
        self.divide()

    def divide(self) -> Sequence[int]:
        """Continue each write as a call of its own; return their numbers."""
        self._describe()
        stored = [name for name in self._quorum.counted if not self._tally.is_open(name)]
        for number, write in zip(self._numbers, self._writes, strict=True):
            if self._is_settled and not write.supersede_before:
                self._calls.end(number)
            else:
                call = PutCall(self._kernel, self._replica, self._local, write, self._quorum, self._writer)
                self._calls.replace(number, call)
                call.resume(number, stored, self._waiting, self._is_settled, self._is_offered, self._started_s)
        return self._numbers

    def _progress(self) -> None:
        if self._tally.outcome is Outcome.REACHED and not self._is_settled:
            self._is_settled = True
            self._describe()
            self._writer.stored(self._writes)
        if self._is_settled and not (self._waiting and self._is_awaited):
            self._calls.end_all(self._numbers)
        elif self._is_settled:
            self._calls.linger(self._numbers[0], self.size + WRITE_BYTES * len(self._numbers))

    def _describe(self) -> None:
        """Add the answers of replicas so far to what each client has waited for."""
        if self._waits:
            for write in self._writes:
                write.requester.waits.extend(self._waits)
            self._waits = []
