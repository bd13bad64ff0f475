"""The quorum read of a large entry, which neither encodes nor parses the whole unless a replica is far behind.

The coordinator sends the context of its own entry. Replicas answer with the part that it lacks, and are compared by
their contexts. The result is the coordinator's entry merged with those parts. Replicas that lack some of the result get
the last change, more of them each time that they have not seen the basis, and finally the whole entry.
"""

from collections.abc import Sequence
from typing import Final

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.entry import Entry
from crdtkv.errors import InsufficientStorage
from crdtkv.node.kernel.calls import BEHIND
from crdtkv.node.quorum_calls.read_repair import RepairCall
from crdtkv.node.replica.recent_deltas import CHANGES_MAX, Change
from crdtkv.quorum.read_call import ReadCall
from crdtkv.quorum.tally import Joint
from crdtkv.wire.node_messages import ReplicaEntry, WriteReplica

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
            self.lost(replica)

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
