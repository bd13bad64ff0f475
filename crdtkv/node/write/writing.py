"""`PutCall`: sends an entry to the responsible replicas of its key.

The coordinator has put the entry into its own store, and counts as an answer; if the write is tentative, it does so
after the first answer of another replica. A home replica that is absent, or lost on the way, gets a hint
(`node.kernel.responsible` defines at which node). Entries from other data centers are carried by `applying`.

The call of a blind write stays in the table until all replicas have answered or the deadline has passed, even after
`then` was called: a replica that superseded older versions on its own reports that in its answer. So does the call of a
partial delta, which may be refused, and one that a replica has refused for now; the deadline comes early if too many
linger (`CallTable.linger`). Any other call ends when `then` or `failed` is called, so that a silent replica does not
make calls accumulate.

Only the changed part of a large entry is sent. A replica that has not seen the basis of the part refuses it, and gets
the join of the recent changes; if it has not seen the basis of that either, it gets the whole entry.
"""

from collections.abc import Collection, Sequence

from crdtkv.crdt.entry import Entry
from crdtkv.errors import InsufficientStorage, ProtocolError
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import BEHIND, WRITE_BYTES
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.write_quorum import WriteQuorum
from crdtkv.node.quorum_calls.storing import StoreCall
from crdtkv.node.replica.recent_deltas import Change
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.writes import Part
from crdtkv.node.write.client_write import ClientWrite, Writer
from crdtkv.quorum.tally import tally_of
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import KeepHint, ReplicaSuperseded, ReplicaWritten, WriteReplica

#: The purpose of the timer of a shared call (`shared_writing`).
SHARED = "shared"
#: No offer is sent again after this long, so that none outlives the fences against it.
OFFERED_FOR_S = 30.0


class PutCall(StoreCall):
    """One write in flight."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        local: LocalCopy,
        write: ClientWrite,
        quorum: WriteQuorum,
        writer: Writer,
    ) -> None:
        super().__init__(
            kernel,
            then=lambda: writer.stored([write]),
            failed=lambda error: writer.failed(write, error),
        )
        self.waits = write.requester.waits
        self._replica = replica
        self._local = local
        self._write = write
        self._key = write.key
        self._quorum = quorum
        self._writer = writer
        #: Whether the write is tentative and no replica has stored it yet; the replicas that need a hint if one does.
        self._is_offered = write.is_tentative
        self._missed = [*quorum.own.targets]
        self._is_held_here = quorum.own.is_home
        self._may_be_answered = write.supersede_before > 0
        #: By replica: what it was sent, if that was no row of `WriteReplicas`.
        self._messages: dict[str, WriteReplica | KeepHint] = {}
        self._sent_recent: set[str] = set()

    @property
    def storage_keys(self) -> Collection[bytes]:
        """The storage key."""
        return (self._key.storage_key,)

    def start(self, part: Part | None) -> None:
        """Send the entry to all responsible replicas; this node's store must hold it, unless it is tentative.

        Home replicas that have seen the basis of `part` need only `part`.
        """
        write, quorum = self._write, self._quorum
        self.begin(tally_of(quorum.counted, quorum.required, quorum.joint), write.deadline_s)
        self._may_be_answered = self._may_be_answered or part is not None
        is_unsent = not any(responsible.is_home for responsible in quorum.responsibles)
        for name, is_home, _, targets in quorum.responsibles:
            if name == self._cluster.node:
                if not self._is_offered:
                    self._tally.ok(name)
                    for target in targets if is_home else ():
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
        quorum = self._quorum
        self.number = number
        self._tally = tally_of(quorum.counted, quorum.required, quorum.joint)
        for name in stored:
            self._tally.ok(name)
        self._waiting = set(waiting)
        self._is_settled = is_settled
        self._is_offered = is_offered
        self._started_s = started_s
        self._calls.set_timer(number, self._write.deadline_s, "deadline")
        self._linger()

    def progress(self) -> None:
        """See `StoreCall.progress`."""
        super().progress()
        self._linger()

    def _linger(self) -> None:
        if self._is_settled and self._calls.get(self.number) is self:
            sent = [len(message.entry) for message in self._messages.values()]
            self._calls.linger(self.number, WRITE_BYTES + (max(sent) if sent else self._write.entry.size))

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
        self.stored(replica)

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
        elif self._is_held_here and replica in self._cluster.replicas(self._key.shard):
            self._local.add_hint_ref(self._key, replica)

    def _send(self, replica: str, message: WriteReplica | KeepHint) -> None:
        self._messages[replica] = message
        is_between_homes = self._is_held_here and isinstance(message, WriteReplica)
        is_early = self._write.may_precede_fsync(self._cluster, is_between_homes)
        self._step.answer(replica, message, is_durable=is_early)

    def _whole(self) -> WriteReplica:
        # The whole of a large entry is encoded only when a replica needs it.
        return self._message(self._write.entry.to_bytes(), None)

    def _message(self, entry: bytes, basis: list[object] | None) -> WriteReplica:
        write = self._write
        return WriteReplica(self.number, write.key.identity, entry, write.supersede_before, basis, write.record)

    def _has_more_for(self, replica: str) -> bool:
        """Extend the message for a replica that has not seen its basis: the recent changes, then the whole entry."""
        sent = self._messages.get(replica)
        if not isinstance(sent, WriteReplica) or sent.basis is None:
            return False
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
