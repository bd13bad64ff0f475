"""`Cleanup`: gives away, and drops, the entries of shards of which this node is no home replica any more.

While the ring changes, or this node does not count, nothing is dropped: the change may be taken back. Then it goes
through the shards, page by page. It gives its rights of bounded counters to a home replica, because it will not be
asked for them any more; hands over what home replicas lack (`handover`); and drops what all of them hold. Entries that
other data centers have not confirmed yet stay until they have. Whoever drops an entry forgets how far it has counted,
so new keys are written under a new actor from then on (`replica.write_actor`).

A node that leaves the ring removes itself from the topology document when it has nothing left.
"""

from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.merkle.forest import LEAVES
from crdtkv.node.handoff.hints import Hints
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.ownership.handover import HandoverCall
from crdtkv.node.repair.tree_comparison import Digests, TreeComparison
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.replica import Replica
from crdtkv.node.rights.rights import Rights
from crdtkv.ring.changes import left
from crdtkv.ring.shards import is_undeclared
from crdtkv.ring.token import identity_in

#: The pause between pages; and before a page is tried again, a shard is read again, or a proposal is repeated.
PAUSE_S = 0.01
RETRY_S = 1.0
#: The pause after a page while clients have many requests, in times of what its handover took: nothing is in a hurry.
YIELD = 6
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
        self._next_at = 0.0
        self._is_handing_over = False
        #: The step of the ring for which the present shard is read, how far, and whether entries were kept on the way.
        self._of = 0
        self._after = b""
        self._has_kept = False

    @property
    def is_due(self) -> bool:
        """Whether this node has entries to give away, or is to leave the ring."""
        cluster = self._cluster
        return (bool(self._held.leftover) or cluster.is_leaving) and not cluster.is_changing and cluster.counts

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
        return self._next_at if not self._is_handing_over and self.is_due else None

    def run_due(self) -> None:
        """Take the next step, if it is time."""
        now_s = self._step.now.monotonic_s
        if self._is_handing_over or now_s < self._next_at or not self.is_due:
            return
        self._next_at = now_s + PAUSE_S
        ring_version = self._cluster.ring_version
        if self._of != ring_version:
            self._of, self._after, self._has_kept = ring_version, b"", False
        if self._held.leftover:
            self._hand_over(self._held.leftover[0])
        elif not len(self._outbox) and not len(self._hints):
            self._next_at = now_s + RETRY_S
            known = self._cluster.ring.topology
            self._step.effects.held_proposal = Proposal(known, left(known, self._cluster.node))

    def _hand_over(self, shard: int) -> None:
        """Hand over the next page of a shard, then drop it."""
        after = self._after
        digests, end, _ = self._comparison.digests(shard, range(LEAVES), after)
        if self._give_rights(digests):
            digests, end, _ = self._comparison.digests(shard, range(LEAVES), after)
        if not digests:
            self._read_up_to(shard, end)
            return
        ring_version, began_at = self._of, self._step.now.monotonic_s

        def ended(is_whole: bool) -> None:
            self._is_handing_over = False
            now_s = self._step.now.monotonic_s
            if self._cluster.node in self._cluster.busy:
                self._next_at = max(self._next_at, now_s + (now_s - began_at) * YIELD)
            if not is_whole:
                self._next_at = now_s + RETRY_S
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
                self._outbox.abandon(storage_key)  # it cannot be sent; see `replica.declarations`
            if self._outbox.waits_with(storage_key) or not self._replica.release(storage_key, digest):
                self._has_kept = True

    def _read_up_to(self, shard: int, end: bytes | None) -> None:
        """Continue after a page, or with the next shard; one with entries that were kept is read again later."""
        self._after = end or b""
        if end is not None:
            return
        if self._has_kept:
            self._has_kept = False
            self._next_at = self._step.now.monotonic_s + max(PAUSE_S, RETRY_S / len(self._held.leftover))
            self._held.postpone(shard)
        elif self._held.release(shard):
            self._step.stats.count("shards_released")
