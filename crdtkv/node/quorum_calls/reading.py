"""`GetCall`: a quorum read over the links, with blocking read repair.

`AskingCall` decides which replicas are asked, and `quorum.ReadCall` the result. `GetCall` sends the messages, and reads
this node's own entry without one. Phases: asking, then (only if answers differed) repairing (`RepairCall`), then done.
Most reads of small entries end before it begins, by digests (`digest_reading`).

A replica sends only the part of a large entry that this node has not seen (`LargeRead`). A read before an operation
(`is_for_write`) returns only that part, and repairs nothing: no client sees its result, and the write that follows
includes all of it.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import ClassVar, Final

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.entry import Entry
from crdtkv.errors import CrdtkvError, InsufficientStorage, Overloaded, ReadTimeout, Unavailable
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import AGAIN_S, BEHIND, TRANSIENT_REFUSALS, Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.responsible import Responsible
from crdtkv.node.quorum_calls.asking import AskingCall, Hedging, overload_of
from crdtkv.node.quorum_calls.replica_selector import ReplicaSelector
from crdtkv.node.replica.recent_deltas import CHANGES_MAX, Change
from crdtkv.quorum.read_call import ReadCall
from crdtkv.quorum.tally import Joint, Outcome, Tally
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import (
    KeepHint,
    ReadReplica,
    ReplicaEntry,
    ReplicaSuperseded,
    ReplicaWritten,
    WriteReplica,
)


class RepairCall(Call):
    """Writes the merged result of one read back to the replicas that lack some of it.

    The write-back is a call of its own, so that an acknowledgement belongs to certain bytes: when a read gives up a
    replica, asks another one and writes back a larger result, acknowledgements of the first write-back must not count.
    A fallback replica that lacks something gets a hint.

    One write-back in flight. `then` is called when as many replicas hold the result as the tally requires.

    `repaired` is called for each replica that holds the result now, `refused_by` for one that refused or is lost; the
    caller ends the call then, or at the deadline of the read.
    """

    counts_replicas: ClassVar[bool] = True

    def __init__(
        self,
        kernel: Kernel,
        local: LocalCopy,
        key: PlacedKey,
        responsibles: Mapping[str, Responsible],
        tally: Tally,
        repaired: Callable[[str], None],
        refused_by: Callable[[str], None],
        then: Callable[[], None],
    ) -> None:
        super().__init__(kernel)
        self._local = local
        self._key = key
        self._responsibles = responsibles
        self._tally = tally
        self._repaired = repaired
        self._refused_by = refused_by
        self._then = then
        #: Whether a replica has refused for lack of space.
        self.has_met_full_disk = False
        self.enter()

    @property
    def storage_keys(self) -> Collection[bytes]:
        """The storage key."""
        return (self._key.storage_key,)

    @property
    def received(self) -> int:
        """The number of replicas that hold the result."""
        return self._tally.received

    def start(self, stale: Sequence[str], merged: bytes, is_durable: bool, is_needed: bool = False) -> None:
        """Send the result to the replicas that lack it; `is_durable` says whether this node's part is durable."""
        step = self._step
        step.stats.count("read_repairs", len(stale))
        if self._cluster.node in stale:
            try:
                self._local.merge_local(
                    self._key, Entry.from_bytes(merged), [self._responsibles[self._cluster.node]], is_needed
                )
            except (InsufficientStorage, Overloaded) as error:
                self.has_met_full_disk = isinstance(error, InsufficientStorage)
                self._refused_by(self._cluster.node)
                return
            self._holds(self._cluster.node)
        # If no home replica is responsible, no outbox may have the writes of the fallback replicas yet.
        is_unsent = not any(responsible.is_home for responsible in self._responsibles.values())
        for replica in stale:
            responsible = self._responsibles[replica]
            if replica == self._cluster.node:
                continue
            if responsible.is_home:
                write = WriteReplica(self.number, self._key.identity, merged, 0, is_needed=is_needed or None)
                step.answer(replica, write, is_durable)
            else:
                hint = KeepHint(self.number, responsible.targets[0], self._key.identity, merged, is_unsent)
                step.answer(replica, hint, is_durable)
        self._progress()

    def answered(self, replica: str, message: Message) -> None:
        """Count the acknowledgement of a replica."""
        if isinstance(message, (ReplicaWritten, ReplicaSuperseded)):
            self._holds(replica)
            self._progress()

    def refused(self, replica: str, code: str) -> None:
        """Treat a refusal as a loss."""
        self.has_met_full_disk = self.has_met_full_disk or code == InsufficientStorage.code
        self.lost(replica)

    def lost(self, replica: str) -> None:
        """Report a replica that refused or is lost, if it still counts."""
        if self._tally.is_open(replica):
            self._refused_by(replica)

    def _holds(self, replica: str) -> None:
        self._tally.ok(replica)
        self._repaired(replica)

    def _progress(self) -> None:
        if self._tally.outcome is Outcome.REACHED:
            self._then()


# The quorum read of a large entry, which neither encodes nor parses the whole unless a replica is far behind.
#
# The coordinator sends the context of its own entry. Replicas answer with the part that it lacks, and are compared by
# their contexts. The result is the coordinator's entry merged with those parts. Replicas that lack some of the result
# get the last change, more of them each time that they have not seen the basis, and finally the whole entry.

#: How many changes a stale replica is sent, try by try. It usually lacks one write that is on its way.
_CHANGES_BY_TRY: Final = (1, 8, CHANGES_MAX)


class LargeRead(ReadCall):
    """The bookkeeping of such a read. `own` is the coordinator's entry when the read began."""

    def __init__(self, replicas: Sequence[str], required: int, joint: Joint | None, own: Entry) -> None:
        super().__init__(replicas, required, joint)
        self.own = own
        #: What the replicas have sent, and `own` merged with all of it.
        self.news: list[Entry] = []
        self.merged = own
        #: What each replica that answered has seen; None if it lacks an unknown part of `own`.
        self.seen: dict[str, CausalContext | None] = {}

    def take(self, replica: str, message: ReplicaEntry) -> None:
        """Count a replica's answer.

        Raises:
            ProtocolError: its entry is malformed.
        """
        sent = None if message.entry is None else Entry.from_replica(message.entry, self.own.type_tag)
        if not self.count(replica):
            return
        self._answers[replica] = None
        if sent is None:
            self.seen[replica] = self.own.context if message.is_same else None
            return
        self.news.append(sent)
        self.merged = self.merged.merge(sent)
        if message.is_part:
            self.seen[replica] = None if message.is_older else self.own.context.merge(sent.context)
        else:
            self.seen[replica] = sent.context

    def has_answered(self, replica: str) -> bool:
        """Return whether the answer of a replica counts."""
        return replica in self._answers

    def stale(self) -> list[str]:
        """Return the replicas that have answered and lack some of `merged`."""
        return sorted([replica for replica in self._answers if self.seen[replica] != self.merged.context])


class LargeRepairCall(RepairCall):
    """The write-back of a `LargeRead`."""

    _result: Entry
    _is_durable: bool
    #: How often each replica was sent changes; one that was sent the whole entry is left out.
    _tries: dict[str, int]

    def start_with(self, stale: Sequence[str], read: LargeRead, is_durable: bool) -> None:
        """Send each stale replica what it lacks; `is_durable` says whether this node's part is durable."""
        self._result, self._is_durable, self._tries = read.merged, is_durable, {}
        me, key, local = self._cluster.node, self._key, self._local
        are_homes = all(self._responsibles[replica].is_home for replica in (me, *stale))
        # The parts are relative to `own`, which this node may have dropped since.
        if not (are_homes and read.has_answered(me) and local.has_seen(key, read.own.context)):
            self.start(stale, read.merged.to_bytes(), is_durable)
            return
        self._step.stats.count("read_repairs", len(stale))
        if me in stale:
            try:
                for sent in read.news:
                    if not local.has_seen(key, sent.context):
                        local.merge_local(key, sent, [self._responsibles[me]])
            except InsufficientStorage:
                self.has_met_full_disk = True
                self._refused_by(me)
                return
            self._holds(me)
        for replica in stale:
            if replica != me:
                self._send_changes(replica, 0, read.seen[replica])
        self._progress()

    def refused(self, replica: str, code: str) -> None:
        """Send more to a replica that has not seen the basis of the changes."""
        if code == BEHIND and replica in self._tries:
            self._send_changes(replica, self._tries.pop(replica), None)
        else:
            super().refused(replica, code)

    def _send_changes(self, replica: str, tries: int, seen: CausalContext | None) -> None:
        """Send changes that lead to the result, or else the whole result; `seen` is the replica's context, if known."""
        key, local = self._key, self._local
        change: Change | None = None
        if seen is not None:
            lacking = local.lacking(key, seen)
            change = None if lacking is None else Change(seen, lacking)
        elif tries < len(_CHANGES_BY_TRY):
            change = local.changed_lately(key, _CHANGES_BY_TRY[tries])
        if change is None or not change.makes_up(self._result.context):
            whole = WriteReplica(self.number, key.identity, self._result.to_bytes(), 0)
            self._step.answer(replica, whole, self._is_durable)
            return
        self._tries[replica] = tries + 1
        message = WriteReplica(self.number, key.identity, change.delta.to_bytes(), 0, [*change.basis.to_wire()])
        self._step.answer(replica, message, local.entry(key)[1])


#: Called with the merged entry (None: never written) and whether it is durable where it was read.
Then = Callable[[bytes | None, bool], None]
ThenEntry = Callable[[Entry, bool], None]
Failed = Callable[[CrdtkvError], None]


class GetCall(AskingCall[ReadCall]):
    """One quorum read in flight."""

    def __init__(
        self,
        kernel: Kernel,
        local: LocalCopy,
        selector: ReplicaSelector,
        hedging: Hedging,
        key: PlacedKey,
        then: Then,
        failed: Failed,
        is_for_write: bool = False,
    ) -> None:
        super().__init__(kernel, selector, hedging)
        self._kernel = kernel
        self._is_for_write = is_for_write
        self._local = local
        self._key = key
        self._then = then
        self._failed = failed
        self._is_durable = True
        self._merged: bytes | None = None
        self._repair: RepairCall | None = None
        self._again: list[str] = []
        #: The error at the end, if a replica was too busy.
        self._overload: Overloaded | None = None
        self._own: Entry | None = None
        self._large: LargeRead | None = None
        self._merged_large: Entry | None = None
        #: Called in place of `then` with a large result, which is then not encoded.
        self.then_large: ThenEntry | None = None
        self._is_own_durable = True
        self._own_seen: list[object] | None = None
        self._has_met_full_disk = False
        self._needs_repairs = False
        self._until_s = 0.0
        self._of_epoch = kernel.cluster.epoch

    def start(
        self, responsibles: Sequence[Responsible], required: int, deadline_s: float, first: Sequence[str] = ()
    ) -> None:
        """Ask the first replicas; if too few are responsible, fail at once. Those in `first` are preferred."""
        self._responsibles = {responsible.node: responsible for responsible in responsibles if responsible.is_counted}
        joint = self._cluster.joint(self._key.shard, required)
        if joint is not None and any(not responsible.is_home for responsible in responsibles):
            joint = None  # a fallback replica counts in the place of any other
        if len(self._responsibles) < required or (joint is not None and not joint.is_possible(self._responsibles)):
            self._failed(Unavailable(required, len(self._responsibles)))
            return
        self.enter()
        self._until_s = deadline_s
        order = self._selector.ordered(tuple(self._responsibles), required)
        if first:
            order.sort(key=lambda name: name not in first)
        if self._is_for_write or (self._cluster.node in self._responsibles and not self._needs_repairs):
            own, self._is_own_durable = self._local.entry(self._key)
            if own is not None and self._local.is_large(own):
                self._own, self._own_seen = own, list(own.context.to_wire())
                if not self._is_for_write:
                    self._large = LargeRead(order, required, joint, own)
                    self._is_durable = self._is_own_durable
        self.begin(self._responsibles, self._large or ReadCall(order, required, joint), deadline_s)

    @property
    def storage_keys(self) -> Collection[bytes]:
        """The storage key."""
        return (self._key.storage_key,)

    @property
    def is_asking(self) -> bool:
        """Whether the read needs an answer."""
        return self._repair is None

    def answered(self, replica: str, message: Message) -> None:
        """Count the answer of a replica."""
        if not isinstance(message, ReplicaEntry):
            return
        if self._large is not None:
            self._large.take(replica, message)
        else:
            self._read.answer(replica, self._entry_in(message))
        self._counted(replica)

    def refused(self, replica: str, code: str) -> None:
        """Ask again after a transient refusal; treat another refusal as a loss."""
        if code not in TRANSIENT_REFUSALS:
            self._overload = overload_of(code) or self._overload
            self.lost(replica)
        elif replica in self._asked_at:
            if not self._again:
                self.set_timer(self._step.now.monotonic_s + AGAIN_S, "again")
            self._again.append(replica)

    def timer(self, purpose: str) -> None:
        """Ask again after a refusal, fail at the deadline, or hedge."""
        if purpose != "again":
            super().timer(purpose)
            return
        again, self._again = self._again, []
        for replica in again:
            if replica in self._asked_at:  # the read may have given it up meanwhile
                self.ask(replica)

    def ask(self, replica: str) -> None:
        """Request the entry of a replica, or read this node's own."""
        step = self._step
        if replica != self._cluster.node:
            self._asked_at[replica] = step.now.monotonic_s
            step.effects.send(replica, ReadReplica(self.number, self._key.identity, self._own_seen))
        elif self._large is not None:
            self.answered(replica, ReplicaEntry(self.number, None, True))
        else:
            entry, is_durable = self._local.entry(self._key)
            self._is_durable = self._is_durable and is_durable
            self._read.answer(replica, None if entry is None or self._is_for_write else entry.to_bytes())
            self._counted(replica)

    def resume(self, spare: str | None) -> None:
        """Continue after the failure of a replica, with `spare` in its place if there is one."""
        if self._read.outcome is Outcome.REACHED:
            self._conclude()
        elif spare is not None:
            self.ask(spare)
        elif self._read.outcome is Outcome.IMPOSSIBLE:
            may_insist = self._cluster.features.needed_repairs and self._of_epoch == self._cluster.epoch
            if may_insist and self._has_met_full_disk and not self._needs_repairs:
                self._insist()
            else:
                self.too_late()

    def _insist(self) -> None:
        """Read again, with repairs that full disks accept: a key that cannot be read could not be found and deleted."""
        self.wait_no_more()
        self._end()
        again = GetCall(self._kernel, self._local, self._selector, self._hedging, self._key, self._then, self._failed)
        again.then_large, again.waits, again._needs_repairs = self.then_large, self.waits, True
        again.start(
            [one for one in self._responsibles.values() if self._cluster.is_alive(one.node)],
            self._read.required,
            self._until_s,
        )

    def too_late(self) -> None:
        """Fail: too few replicas have answered in time, or can."""
        self.wait_no_more()
        self._end()
        received = self._repair.received if self._repair is not None else self._read.received
        self._failed(self._overload or ReadTimeout(received, self._read.required))

    def _entry_in(self, message: ReplicaEntry) -> bytes | None:
        """Return the entry of an answer; a part stays a part if this node still holds what it is relative to."""
        own, encoded = self._own, message.entry
        if own is None or encoded is None or not message.is_part:
            return encoded
        held = self._local.entry(self._key)[0]
        if held is not None and held.context.descends(own.context):
            return encoded
        # The entry of this node becomes part of the result.
        self._is_durable = self._is_durable and self._is_own_durable
        return own.merge(Entry.from_replica(encoded, self._key.type_tag)).to_bytes()

    def _counted(self, replica: str) -> None:
        self.note_answer(replica)
        # A hedged answer during a repair counts only if one of the others cannot be repaired.
        if self._read.outcome is Outcome.REACHED and self._repair is None:
            self._conclude()

    def _conclude(self) -> None:
        """Return the result, if all replicas that answered have it; else write it back first."""
        if self._asked_at:
            self.wait_no_more()
        if self._large is not None:
            self._merged_large, stale = self._large.merged, self._large.stale()
        else:
            self._merged, stale = self._read.result()
        if stale and not self._is_for_write:
            self._write_back(stale, self._merged)
        else:
            self._finish()

    def _write_back(self, stale: list[str], merged: bytes | None) -> None:
        self._note_fsyncs()
        kind = RepairCall if self._large is None else LargeRepairCall
        self._repair = repair = kind(
            self._kernel,
            self._local,
            self._key,
            self._responsibles,
            self._read.repair_tally(stale),
            self._repaired,
            self._ask_instead_of,
            self._finish,
        )
        if self._large is not None and isinstance(repair, LargeRepairCall):
            repair.start_with(stale, self._large, self._is_durable)
        else:
            assert merged is not None
            repair.start(stale, merged, self._is_durable, self._needs_repairs)

    def _repaired(self, replica: str) -> None:
        if self._large is not None and self._merged_large is not None:
            self._large.seen[replica] = self._merged_large.context
        else:
            assert self._merged is not None
            self._read.repaired(replica, self._merged)
        if replica == self._cluster.node:
            self._is_durable = False

    def _ask_instead_of(self, replica: str) -> None:
        """Continue without a replica that cannot be repaired: it is lost, or its disk is full."""
        assert self._repair is not None
        self._has_met_full_disk = self._has_met_full_disk or self._repair.has_met_full_disk
        self._repair.end()
        self._repair = None
        self._step.stats.count("read_repairs_refused")
        self.resume(self._read.retract(replica))

    def _note_fsyncs(self) -> None:
        """Wait for no further fsync if this node's part has become durable while the others answered."""
        if not self._is_durable and self._of_epoch == self._cluster.epoch:
            self._is_durable = self._local.entry(self._key)[1]

    def _finish(self) -> None:
        self._end()
        self._note_fsyncs()
        large = self._merged_large
        if large is not None and self.then_large is not None:
            self.then_large(large, self._is_durable)
        else:
            self._then(self._merged if large is None else large.to_bytes(), self._is_durable)

    def _end(self) -> None:
        self.end()
        if self._repair is not None:
            self._repair.end()
