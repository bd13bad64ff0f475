"""`Replication`: sends the writes of clients to the other responsible replicas of their keys.

Most writes of a step that go to the same replicas end together: each replica stores all of them, and says so in one
message. So they share one message and one call, with one tally and one deadline (`SharedPutCall`). If a replica refuses
a write, drops older versions on its own, is lost, or does not answer in time, the call is *divided*: each write
continues under its number as a `PutCall`, from where it stands. Only that repeats messages and reports errors. A large
write, a partial or combined one, or one with a fallback replica is a `PutCall` from the start. A home replica that is
absent, or lost on the way, gets a hint (`node.kernel.responsible` defines at which node).

A shared message leaves at the end of the step, while this node still syncs the writes; their clients are answered only
when they are durable here, too. So a power loss may take writes that other replicas have (`enrollment.power_loss`).
Only an exclusive write waits for the fsync (`ClientWrite`).

Tentative writes share calls of their own. This node stores them at the first answer, and counts once it has synced
them, unless the other replicas have formed the quorum by then.

A call stays in the table until all replicas have answered or the deadline has passed, even after its client was
answered: a replica may still refuse the write, or report that it superseded older versions on its own. The deadline
comes early if too many linger (`CallTable.linger`), so that a silent replica does not make calls accumulate.

Only the changed part of a large entry is sent. A replica that has not seen the basis of the part refuses it, and gets
the join of the recent changes; if it has not seen the basis of that either, it gets the whole entry. One write
does that for all that are in flight (`catch_ups`).

Source: Ongaro, "Consensus: Bridging Theory and Practice" (2014), section 10.2.1, for writing to all disks in parallel.
"""

from collections.abc import Collection, Sequence
from typing import ClassVar, NamedTuple

from crdtkv.crdt.entry import Entry
from crdtkv.errors import CrdtkvError, InsufficientStorage, ProtocolError
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import BEHIND, WRITE_BYTES
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.responsible import WriteQuorum
from crdtkv.node.quorum_calls.replicating import ReplicateCall
from crdtkv.node.replica.recent_deltas import Change
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.writes import Part
from crdtkv.node.write.catch_ups import CatchUps
from crdtkv.node.write.mutation import ClientWrite, Writer
from crdtkv.quorum.tally import Outcome, tally_of
from crdtkv.safety_windows import OFFERED_FOR_S
from crdtkv.wire.flat_rows import append_write
from crdtkv.wire.frames import TARGET_FRAME_BYTES
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import KeepHint, ReplicaSuperseded, ReplicaWritten, WriteReplica, WriteReplicas
from crdtkv.wire.sizes import SMALL

#: The bytes from which on a message takes no more writes. So one frame takes it nearly always, and one answer counts
#: for all its writes.
MESSAGE_BYTES = TARGET_FRAME_BYTES // 2
#: The purpose of the timer of a shared call.
SHARED = "shared"
_SENT = WriteReplicas([])


class _Parts(NamedTuple):
    """The parts of the node that all its calls use."""

    kernel: Kernel
    replica: Replica
    local: LocalCopy
    catch_ups: CatchUps


class Replication(Scheduled):
    """Begins the calls for the writes that one node coordinates."""

    def __init__(self, kernel: Kernel, replica: Replica, local: LocalCopy) -> None:
        self._parts = _Parts(kernel, replica, local, CatchUps())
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
        if part is not None or write.combined or quorum.has_fallbacks or write.entry.size >= MESSAGE_BYTES:
            PutCall(self._parts, write, quorum, writer).start(part)
            return
        if not write.is_tentative:
            for target in quorum.own.targets:
                self._local.add_hint_ref(write.key, target)
        kind = (quorum, write.is_tentative)
        call = self._open.get(kind)
        if call is None or call.is_sent:
            call = self._open[kind] = SharedPutCall(self._parts, quorum, writer)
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


class SharedPutCall(ReplicateCall):
    """The writes of one message in flight; it is in the table under the number of each."""

    is_shared: ClassVar[bool] = True

    def __init__(self, parts: _Parts, quorum: WriteQuorum, writer: Writer) -> None:
        tally = tally_of(quorum.counted, quorum.required, quorum.joint)
        super().__init__(parts.kernel, parts.local, tally, quorum.own.is_home)
        self._parts = parts
        self._quorum = quorum
        self._writer = writer
        self._numbers: list[int] = []
        self._writes: list[ClientWrite] = []
        self._message = WriteReplicas([])
        #: The approximate size of the message in bytes.
        self.size = SMALL
        self.is_sent = False
        #: Whether the message waits until the writes are durable here.
        self._awaits_fsync = False
        #: Whether the writes are tentative, and no replica has stored them yet.
        self._is_offered = False

    def keys(self) -> list[PlacedKey]:
        """Return the keys of all writes."""
        return [write.key for write in self._writes]

    def add(self, write: ClientWrite, base_digest: bytes) -> None:
        """Add a write to the message."""
        number = self._calls.add(self)
        identity, entry = write.key.identity, write.entry.to_bytes()
        self._numbers.append(number)
        self._writes.append(write)
        rows, newest = self._message.rows, write.entry.state.newest()
        append_write(rows, number, identity, entry, write.supersede_before, write.record, base_digest, newest)
        self._may_be_answered = self._may_be_answered or write.supersede_before > 0
        self._awaits_fsync = self._awaits_fsync or not write.may_precede_fsync(self._cluster)
        self.size += SMALL + len(identity) + len(entry)

    def begin(self) -> None:
        """Send the message to the other replicas, unless it was sent."""
        if self.is_sent:
            return
        self.is_sent, self.number = True, self._numbers[0]
        for responsible in self._quorum.responsibles:
            if responsible.node != self._cluster.node:
                self._waiting.add(responsible.node)
                self.send_to(responsible.node)
        self._message = _SENT
        self.set_timer(min([write.deadline_s for write in self._writes]), SHARED)
        self._is_offered = self._writes[0].is_tentative
        if not self._is_offered:
            self._tally.ok(self._cluster.node)
        self.progress()

    def send_to(self, replica: str) -> None:
        """Send all writes; that happens once, because a refusal divides the call."""
        if self._awaits_fsync:
            self._step.effects.send_all_when_durable(replica, [self._message], self.size)
        else:
            self._step.effects.send_all(replica, [self._message], self.size)

    def answered(self, replica: str, message: Message) -> None:
        """Count a replica that has stored all writes; if it names only some, divide the call."""
        if not isinstance(message, ReplicaWritten):
            return
        if replica == self._cluster.node:
            self._tally.ok(replica)
            self.progress()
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
        if self._is_offered:
            # If this node cannot store them, the other replicas decide; if they cannot, the deadline does.
            self._is_offered = False
            self._writer.accepted(self._writes, self._numbers, self._quorum.own.targets)
        self.stored(replica, len(self._numbers))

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
            if self._tally.outcome is Outcome.IMPOSSIBLE and not write.supersede_before:
                self._calls.end(number)
            else:
                call = PutCall(self._parts, write, self._quorum, self._writer)
                self._calls.replace(number, call)
                call.resume(number, stored, self._waiting, self._is_settled, self._is_offered, self._started_s)
        return self._numbers

    def succeeded(self) -> None:
        """Answer the clients."""
        self._describe()
        self._writer.stored(self._writes)

    def failed(self, error: CrdtkvError) -> None:
        """Fail all writes. The call is divided before a replica fails, so only an impossible quorum leads here."""
        for write in self._writes:
            self._writer.failed(write, error)

    def held_bytes(self) -> int:
        """Return the size of the message and its writes."""
        return self.size + WRITE_BYTES * len(self._numbers)

    def end(self) -> None:
        """Leave the table under all numbers."""
        self._calls.end_all(self._numbers)

    def _describe(self) -> None:
        """Add the answers of replicas so far to what each client has waited for."""
        if self.waits:
            for write in self._writes:
                write.requester.waits.extend(self.waits)
            self.waits = []


class PutCall(ReplicateCall):
    """One write in flight."""

    def __init__(self, parts: _Parts, write: ClientWrite, quorum: WriteQuorum, writer: Writer) -> None:
        tally = tally_of(quorum.counted, quorum.required, quorum.joint)
        super().__init__(parts.kernel, parts.local, tally, quorum.own.is_home)
        self.waits = write.requester.waits
        self._replica = parts.replica
        self._write = write
        self._key = write.key
        self._quorum = quorum
        self._writer = writer
        #: Whether the write is tentative and no replica has stored it yet; the replicas that need a hint if one does.
        self._is_offered = write.is_tentative
        self._missed = [*quorum.own.targets]
        self._may_be_answered = write.supersede_before > 0
        #: By replica: what it was sent, if that was no row of `WriteReplicas`.
        self._messages: dict[str, WriteReplica | KeepHint] = {}
        self._sent_recent: set[str] = set()
        self._catch_ups = parts.catch_ups
        #: By replica: the count of catch-ups when its message left.
        self._sent_at: dict[str, int] = {}

    def keys(self) -> list[PlacedKey]:
        """Return the key."""
        return [self._key]

    def start(self, part: Part | None) -> None:
        """Send the entry to all responsible replicas; this node's store must hold it, unless it is tentative.

        Home replicas that have seen the basis of `part` need only `part`.
        """
        write, quorum = self._write, self._quorum
        self.enter(write.deadline_s)
        self._calls.batched += len(write.combined)
        self._may_be_answered = self._may_be_answered or part is not None
        is_unsent = not any(responsible.is_home for responsible in quorum.responsibles)
        for name, is_home, _, targets in quorum.responsibles:
            if name == self._cluster.node:
                if not self._is_offered:
                    self._tally.ok(name)
                    if is_home:
                        for target in targets:
                            self._local.add_hint_ref(self._key, target)
                continue
            self._waiting.add(name)
            if not is_home:
                entry = write.entry.to_bytes()
                self._send(name, KeepHint(self.number, targets[0], write.key.identity, entry, is_unsent, write.record))
            elif part is not None:
                self._send(name, self._message(part.entry, [*part.basis]))
            else:
                self._send(name, self._whole())
        self.progress()

    def resume(
        self,
        number: int,
        stored: Sequence[str],
        waiting: Collection[str],
        is_settled: bool,
        is_offered: bool,
        started_s: float,
    ) -> None:
        """Continue a write of a shared call: some replicas have `stored` it, others were sent it and have not answered.

        `is_settled` says whether its client was answered, `is_offered` whether it is tentative and not accepted yet,
        and `started_s` when the replicas were asked.
        """
        self.number = number
        for name in stored:
            self._tally.ok(name)
        self._waiting = set(waiting)
        self._is_settled = is_settled
        self._is_offered = is_offered
        self._started_s = started_s
        self.set_timer(self._write.deadline_s, "deadline")
        if is_settled:
            self.linger()

    def succeeded(self) -> None:
        """Answer the clients."""
        self._writer.stored(self._settled())

    def failed(self, error: CrdtkvError) -> None:
        """Fail the write."""
        for write in self._settled():
            self._writer.failed(write, error)

    def held_bytes(self) -> int:
        """Return the size of the largest message and the writes."""
        sent = [len(message.entry) for message in self._messages.values()]
        return WRITE_BYTES * (1 + len(self._write.combined)) + (max(sent) if sent else self._write.entry.size)

    def answered(self, replica: str, message: Message) -> None:
        """Count the answer of a replica; merge the entry of one that superseded older versions."""
        kind = type(message)
        if replica == self._cluster.node:
            self._tally.ok(replica)
            self.progress()
        if replica not in self._waiting or (kind is not ReplicaWritten and kind is not ReplicaSuperseded):
            return
        if self._is_offered:
            self._is_offered = False
            if not self._writer.accepted([self._write], [self.number], self._missed):
                self._tally.fail(self._cluster.node)
        if isinstance(message, ReplicaSuperseded):
            self._learn(message.entry)
        self.stored(replica, 1 + len(self._write.combined))

    def refused(self, replica: str, code: str) -> None:
        """Send more to a replica that has not seen the basis; ask again after a transient refusal; else give it up."""
        if code == BEHIND and replica in self._waiting and self._has_more_for(replica):
            self.send_to(replica)
        else:
            super().refused(replica, code)

    def timer(self, purpose: str) -> None:
        """Ignore the deadline of the shared call that this write has left."""
        if purpose != SHARED:
            super().timer(purpose)

    def send_to(self, replica: str) -> None:
        """Send again what the replica was sent, or the whole entry."""
        is_futile = self._write.is_stranded or self._step.now.monotonic_s - self._started_s > OFFERED_FOR_S
        if self._is_offered and is_futile:
            self.lost(replica)
        else:
            self._send(replica, self._messages.get(replica) or self._whole())

    def remember(self, replica: str) -> None:
        """Store a hint for a home replica that may lack the entry."""
        if self._is_offered:
            self._missed.append(replica)
        elif replica in self._cluster.replicas(self._key.shard):
            super().remember(replica)

    def _settled(self) -> list[ClientWrite]:
        """Return the operations of the write, whose clients wait no longer."""
        combined = self._write.combined
        self._calls.batched -= len(combined)
        for write in combined:
            write.requester.waits.extend(self.waits)
        return [self._write, *combined]

    def _send(self, replica: str, message: WriteReplica | KeepHint) -> None:
        self._messages[replica] = message
        self._sent_at[replica] = self._catch_ups.count
        is_between_homes = self._is_held_here and isinstance(message, WriteReplica)
        is_early = self._write.may_precede_fsync(self._cluster, is_between_homes)
        self._step.answer(replica, message, is_durable=is_early)

    def _whole(self) -> WriteReplica:
        # The whole of a large entry is encoded only when a replica needs it.
        return self._message(self._write.entry.to_bytes(), None)

    def _message(self, entry: bytes, basis: list[object] | None) -> WriteReplica:
        write = self._write
        more: list[object] | None = [other.record for other in write.combined] if write.combined else None
        return WriteReplica(self.number, write.key.identity, entry, write.supersede_before, basis, write.record, more)

    def _has_more_for(self, replica: str) -> bool:
        """Extend the message for a replica that has not seen its basis: the recent changes, then the whole entry."""
        sent = self._messages.get(replica)
        if not isinstance(sent, WriteReplica) or sent.basis is None:
            return False
        if self._catch_ups.any_since(self._sent_at[replica], replica, self._key.storage_key):
            return True
        self._catch_ups.note(replica, self._key.storage_key)
        recent = (
            self._replica.entries.recent.all_of(self._key.storage_key) if replica not in self._sent_recent else None
        )
        self._sent_recent.add(replica)
        if recent is not None and self._is_offered:  # it is not among the stored changes
            recent = Change(recent.basis, recent.delta.merge(Entry.from_bytes(sent.entry)))
        is_enough = recent is not None and recent.makes_up(self._write.entry.context)
        if recent is not None and is_enough and recent.basis.to_wire() != sent.basis:
            self._messages[replica] = sent._replace(entry=recent.delta.to_bytes(), basis=list(recent.basis.to_wire()))
        else:
            self._messages[replica] = sent._replace(entry=self._write.entry.to_bytes(), basis=None)
        return True

    def _learn(self, encoded: bytes) -> None:
        """Merge the entry of a replica that superseded versions which this node did not hold."""
        if not self._is_held_here:
            return
        try:
            self._replica.merge(self._key, Entry.from_replica(encoded, self._key.type_tag))
        except ProtocolError:
            self._step.stats.count("junk_messages")
        except InsufficientStorage:
            pass  # anti-entropy brings it when there is room
