"""`Cleanup`: gives away, and drops, the entries of shards of which this node is no home replica any more.

While the ring changes, or this node does not count, nothing is dropped: the change may be taken back. Then it goes
through the shards, page by page. It gives its rights of bounded counters to a home replica, because it will not be
asked for them any more; hands over what home replicas lack (`HandoverCall`); and drops what all of them hold. Entries
that other data centers have not confirmed yet stay until they have. Whoever drops an entry forgets how far it has
counted, so new keys are written under a new actor from then on (`replica.write_actor`).

A node that leaves the ring removes itself from the topology document when it has nothing left.
"""

from collections.abc import Callable, Sequence
from typing import Any

from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.errors import InsufficientStorage, ProtocolError
from crdtkv.merkle.forest import LEAVES
from crdtkv.node.handoff.hints import Hints
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.pace import Job
from crdtkv.node.repair.exchange import ListeningCall
from crdtkv.node.repair.tree_comparison import Digests, TreeComparison, in_messages
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.replica import Replica
from crdtkv.node.rights.rights import Rights
from crdtkv.ring.changes import left
from crdtkv.ring.shards import is_undeclared
from crdtkv.ring.token import identity_in
from crdtkv.wire.bulk_messages import CheckHeld
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import DigestReply, EntriesTaken, GiveEntries, LeafReply, LeafRequest


class HandoverCall(ListeningCall):
    """Gives the home replicas what they lack of one page of entries.

    It goes to all home replicas at once: first the digests (`repair.shard_pages`), then the entries that each lacks. A
    page counts as handed over when every home replica has all of it on disk. Before cluster version 3 the digests
    travel with their keys, as in anti-entropy (`repair.exchange`).

    One page in flight. `ended` is called once, with whether all home replicas hold it.
    """

    def __init__(self, kernel: Kernel, comparison: TreeComparison, shard: int, ended: Callable[[bool], None]) -> None:
        super().__init__(kernel)
        self._comparison = comparison
        self._shard = shard
        self._ended = ended
        self._is_bulk = kernel.cluster.features.bulk_pages
        self._digests: list[Any] = []
        #: By home replica: how many answers it owes.
        self._owed: dict[str, int] = {}

    def start(self, homes: Sequence[str], after: bytes, end: bytes | None, digests: Digests) -> None:
        """Send the digests of the entries after a storage key, up to `end`."""
        self.listen()
        self._owed = dict.fromkeys(homes, 1)
        self._digests = [*digests]
        request: Message
        if self._is_bulk:
            request = CheckHeld(self.number, self._shard, after, end, b"".join([row[1] for row in self._digests]))
        else:
            request = LeafRequest(self.number, self._shard, 0, LEAVES - 1, after, end, [*digests], only_gives=True)
        for name in homes:
            self._step.effects.send_when_durable(name, request)

    def answered(self, replica: str, message: Message) -> None:
        """Send the entries that a home replica wants; end when all are stored."""
        if replica not in self._owed:
            return
        self._heard_at = self._step.now.monotonic_s
        if isinstance(message, LeafReply):
            self._give(replica, message.wanted)
        elif isinstance(message, DigestReply):
            self._give(replica, [self._storage_key_at(position) for position in message.different])
        elif not isinstance(message, EntriesTaken):
            return
        elif not message.is_whole:
            self._end(is_whole=False)
            return
        self._owed[replica] -= 1
        if not any(self._owed.values()):
            self._end(is_whole=True)

    def lost(self, replica: str) -> None:
        """Fail if a home replica is lost, or refuses."""
        if self._owed.get(replica):
            self._end(is_whole=False)

    def fail(self) -> None:
        """End the handover: the page is not handed over."""
        self._end(is_whole=False)

    def _storage_key_at(self, position: object) -> object:
        if type(position) is not int or not 0 <= position < len(self._digests):
            raise ProtocolError(f"a page of {len(self._digests)} entries has no position {position!r:.40}")
        return self._digests[position][0]

    def _give(self, replica: str, wishes: Sequence[object]) -> None:
        """Send the entries that a home replica wants."""
        for entries in in_messages(filter(None, map(self._comparison.wished, wishes))):
            self._owed[replica] += 1
            self._step.effects.send_when_durable(replica, GiveEntries(self.number, self._shard, entries))

    def _end(self, is_whole: bool) -> None:
        self._owed = {}
        self.end()
        self._ended(is_whole)


#: The pause before a page is tried again, a shard is read again, or a proposal is repeated.
RETRY_S = 1.0
#: The cost of reading and dropping an entry.
ROW_S = 30e-6
#: What the storage key of every bounded counter contains.
BOUNDED_COUNTER = f"\0{BoundedCounter.type_tag}\0".encode()


class Cleanup(Scheduled):
    """The cleanup of one node."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        comparison: TreeComparison,
        held: HeldShards,
        rights: Rights,
        outbox: Outbox,
        hints: Hints,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._comparison = comparison
        self._held = held
        self._rights = rights
        self._outbox = outbox
        self._hints = hints
        self._job = Job(kernel.step.pace, ROW_S)
        self._is_handing_over = False
        #: The step of the ring and the shard that are being read, how far, and whether entries were kept on the way.
        self._of = (0, 0)
        self._after = b""
        self._has_kept = False

    @property
    def is_due(self) -> bool:
        """Whether this node has entries to give away, or is to leave the ring."""
        cluster = self._cluster
        return (bool(self._held.leftover) or cluster.is_leaving) and cluster.may.hand_over

    @property
    def shards_left(self) -> int:
        """The number of shards whose entries this node has still to give away."""
        return len(self._held.leftover)

    @property
    def placements_left(self) -> set[int]:
        """The first shard of each placement of which this node has still to give entries away."""
        return {shard - self._cluster.shards.partition_of(shard) for shard in self._held.leftover}

    def next_timer(self) -> float | None:
        """Return when to go on; the end of a handover is an event."""
        return self._job.due_at_s if not self._is_handing_over and self.is_due else None

    def run_due(self) -> None:
        """Take the next step, if it is time."""
        if self._is_handing_over or not self.is_due or not self._job.takes_turn():
            return
        if self._held.leftover:
            self._hand_over(self._held.leftover[0])
        elif not len(self._outbox) and not len(self._hints):
            self._job.rest(RETRY_S)
            known = self._cluster.ring.topology
            self._step.effects.held_proposal = Proposal(known, left(known, self._cluster.node))

    def _hand_over(self, shard: int) -> None:
        """Hand over the next page of a shard, then drop it."""
        ring_version = self._cluster.ring_version
        if self._of != (ring_version, shard):
            self._of, self._after, self._has_kept = (ring_version, shard), b"", False
        after = self._after
        digests, end, _ = self._comparison.digests(shard, range(LEAVES), after, job=self._job)
        try:
            if self._give_rights(digests):
                digests, end, _ = self._comparison.digests(shard, range(LEAVES), after, job=self._job)
        except InsufficientStorage:
            self._job.rest(RETRY_S)
            return
        if not digests:
            self._read_up_to(shard, end)
            return

        def ended(is_whole: bool) -> None:
            self._is_handing_over = False
            if not is_whole:
                self._job.rest(RETRY_S)
            elif self.is_due and self._cluster.ring_version == ring_version:
                self._drop(self._comparison.pages.release(shard, digests, self._outbox.waits_with))
                self._read_up_to(shard, end)

        self._is_handing_over = True
        HandoverCall(self._kernel, self._comparison, shard, ended).start(
            self._cluster.replicas(shard), after, end, digests
        )

    def _give_rights(self, digests: Digests) -> bool:
        """Give away the rights of the bounded counters of a page; return whether there are any."""
        names = [key for key, *_ in digests if isinstance(key, bytes) and BOUNDED_COUNTER in key]
        for storage_key in names:
            self._rights.give_up(self._comparison.keys.from_peer(identity_in(storage_key)))
        return bool(names)

    def _drop(self, digests: Digests) -> None:
        """Drop the entries that all home replicas hold as they are."""
        for storage_key, digest, *_ in digests:
            assert isinstance(storage_key, bytes)
            assert isinstance(digest, bytes)
            if is_undeclared(self._cluster.shards.shard_of(storage_key)):
                self._outbox.abandon(storage_key)  # it cannot be sent; see `ownership.bucket_follower`
            if self._outbox.waits_with(storage_key) or not self._replica.release(storage_key, digest):
                self._has_kept = True

    def _read_up_to(self, shard: int, end: bytes | None) -> None:
        """Continue after a page, or with the next shard; one with entries that were kept is read again later."""
        self._after = end or b""
        if end is not None:
            return
        if self._has_kept:
            self._has_kept = False
            self._job.rest(RETRY_S / len(self._held.leftover))
            self._held.postpone(shard)
        elif self._held.release(shard):
            self._step.stats.count("shards_released")
