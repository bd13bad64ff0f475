"""`AntiEntropy`: replicas of a data center find their differences in the background, and repair them.

Every interval a node begins an *exchange* (`exchange`) with the next other node, about all shards they share. Both
sides *merge*: no entry is overwritten, and a missing entry is never taken for a deleted one.

An anti-entropy session (a *full comparison*) compares every shard shared with a node once from its start on. It is
begun when entries are known to be missing: hints were dropped, this node is a learner, or an operator requests it. Its
exchanges follow each other as fast as `max_mib_per_s` allows; so do exchanges that found more than one can repair,
unless the disk of this node is full.
Entries that are being written differ for a moment; repairing them changes nothing.

Beside clients, repair takes half of the thread (`kernel.pace`); while a node is lost or a learner, it does not pause.

A node that gains shards, or has lost its disk, copies them first (`copying`), and begins no exchange meanwhile.

Missing trees are built from the disk (`tree_builder`); a shard without a tree takes no part.
"""

from collections.abc import Callable

from crdtkv.config.model import RepairConfig
from crdtkv.errors import InsufficientStorage
from crdtkv.merkle.forest import MerkleForest
from crdtkv.node.kernel.calls import MOVED
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.pace import REPAIR_SHARE, Job
from crdtkv.node.repair.copying import FIRST_PAGE_ROWS, MERGED, Copying, LocalRoute, arrivals_in
from crdtkv.node.repair.exchange import Bounds, ExchangeCall, Findings, Taken, answer
from crdtkv.node.repair.spans import NEVER_S
from crdtkv.node.repair.tree_builder import TreeBuilder
from crdtkv.node.repair.tree_comparison import Item, TreeComparison
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import identity_in
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.bulk_messages import PAGE_ROWS, FillPage
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import GiveEntries, LeafRequest, Refusal

#: The shards of one exchange, and its other bounds: between two replicas no entry is too large.
SHARDS_PER_EXCHANGE = 1024
BOUNDS = Bounds(trees=8, entries=2_000, size_bytes=4 * 1024 * 1024, entry_bytes=1 << 62)
#: The shortest pause between exchanges, so that a full comparison that gets nowhere does not spin.
PAUSE_S = 0.01
#: The longest pause of a session that gets nowhere, whatever the interval of routine exchanges.
RETRY_S = 1.0
#: A low rate limit makes the pages of a copy smaller, so that it also holds over short times.
ROWS_PER_MIB_PER_S = 16
#: The longest that comparisons wait for the next page of another data center.
PAGES_WITHIN_MAX_S = 60.0
#: The cost of storing a row of a page.
STORED_ROW_S = 30e-6


class AntiEntropy(Scheduled):
    """The exchanges that one node begins, and those it answers, within its data center."""

    bounds = BOUNDS

    def __init__(
        self, kernel: Kernel, replica: Replica, store: Store, comparison: TreeComparison, config: RepairConfig
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._comparison = comparison
        self.queue = comparison.queue
        self._forest: MerkleForest = comparison.forest
        self._config = config
        self.builder = TreeBuilder(kernel, store, comparison.forest, config, replica.entries)
        self._storing = Job(kernel.step.pace, STORED_ROW_S, REPAIR_SHARE)
        self._route = LocalRoute(kernel, replica, comparison.pages, self._storing)
        rate, page_rows = config.max_mib_per_s, int(config.max_mib_per_s * ROWS_PER_MIB_PER_S)
        self._copying = Copying(kernel, store, comparison.keys, self._route, rows.COPIED_UNTIL, rate, page_rows)
        #: Until when pages of another data center are expected (`geo_replication.filling`).
        self.pages_until_s = NEVER_S
        self._exchange_at = kernel.step.now.monotonic_s + config.interval_s
        #: Until when sessions that wait for their nodes cause no exchange with others.
        self._routine_at = 0.0
        self._to_exchange: list[str] = []
        self._is_exchanging = False
        self._began_before_its_comparison = False
        self._of_epoch = 0
        self._own: list[int] = []
        self._shared: dict[str, list[int]] = {}
        self._full_comparisons: dict[str, set[int]] = {}
        #: The nodes that waited to be filled by another data center when a session with them had begun.
        self.unfilled: set[str] = set()

    @property
    def is_built(self) -> bool:
        """Whether every shard of this node has a tree."""
        self._follow_ring()
        return all(map(self._forest.is_built, self._own))

    @property
    def own(self) -> list[int]:
        """The shards of which this node is a replica."""
        self._follow_ring()
        return self._own

    @property
    def peers(self) -> list[str]:
        """The nodes this one shares shards with, sorted; without one that is lost and does not come back."""
        self._follow_ring()
        return sorted(self._shared)

    @property
    def full_comparisons(self) -> dict[str, int]:
        """The number of shards that each session still has to compare, by the other node."""
        return {peer: len(left) for peer, left in sorted(self._full_comparisons.items())}

    def roots(self) -> dict[int, int]:
        """Return the Merkle roots of this node's shards whose trees are built."""
        self._follow_ring()
        trees = {shard: self._forest.tree(shard) for shard in self._own}
        return {shard: tree.root for shard, tree in trees.items() if tree is not None}

    def begin_full_comparison(self, peer: str, partition: int | None = None) -> None:
        """Begin a session with a node: compare all shared shards from now on, or those of one partition."""
        self._follow_ring()
        shared = self._shared.get(peer, [])
        if partition is None:
            wanted = shared
        else:
            wanted = [shard for shard in shared if self._cluster.shards.partition_of(shard) == partition]
        if wanted:
            self._full_comparisons.setdefault(peer, set()).update(wanted)
            self._comparison.bookmarks.restart(peer, wanted)
            self.unfilled.discard(peer)
            self._began_before_its_comparison = self._is_exchanging
            self._exchange_at = min(self._exchange_at, self._step.now.monotonic_s + PAUSE_S)

    def regroup(self, outdated: list[int]) -> None:
        """Follow a change of buckets: build the trees of some shards again, and restart the sessions."""
        peers = [*self._full_comparisons]
        self.builder.discard(outdated)
        self._of_epoch = 0
        self._follow_ring()
        for peer in peers:
            self.begin_full_comparison(peer)

    @property
    def shards_to_copy(self) -> int:
        """The number of shards that this node has still to copy."""
        return len(self._copying)

    def copy_first(self, shards: list[int]) -> None:
        """Copy these shards before the sessions that were just begun compare them: this node may have none of them."""
        self._copying.begin(shards)

    def next_timer(self) -> float:
        """Return when the next work is due."""
        if self.queue.has_waiters:
            return self.queue.job.due_at_s
        if self._is_exchanging or self._copying.is_waiting or self._awaits_trust:
            return self.builder.due_at
        return min(self.builder.due_at, max(self._exchange_at, self._copying.due_at, self._storing.due_at_s))

    def run_due(self) -> None:
        """Build trees and begin an exchange, if it is time; called at the end of every step."""
        now_s = self._step.now.monotonic_s
        self._follow_ring()
        self.builder.run_due()
        is_due = now_s >= self._exchange_at and now_s >= self._copying.due_at and not self._is_exchanging
        if is_due and not self._awaits_trust and self._has_turn() and not self._copy(now_s):
            self._begin_exchange(now_s)
        self.queue.end_step()

    def asked(self, node: str, request: Message) -> None:
        """Answer a request of another node's exchange.

        Raises:
            CrdtkvError: it is malformed.
        """
        if isinstance(request, LeafRequest) and self._cluster.shards.placement_of(request.shard) is None:
            self._step.effects.send(node, Refusal(request.id, MOVED, []))  # its buckets have gone since the roots
            return
        if isinstance(request, FillPage):
            self.expect_pages(request.next_within_ms / 1000)
            request = GiveEntries(request.id, request.shard, request.entries)
        answer(self, self._comparison, node, request, self._copying.coming)

    def expect_pages(self, within_s: float) -> None:
        """Note that pages of another data center are on their way to the replicas of this node's shards."""
        self.pages_until_s = max(self.pages_until_s, self._step.now.monotonic_s + min(within_s, PAGES_WITHIN_MAX_S))

    # The methods of `Channel`.

    def send(self, node: str, message: Message, is_durable: bool = True) -> None:
        """Send a message over the link to a node."""
        self._step.answer(node, message, is_durable)

    def take(self, shard: int, items: list[object], then: Callable[[Taken], None]) -> None:
        """Merge entries of the other node here.

        Raises:
            CrdtkvError: one of them is no entry of its key.
        """
        if not self._cluster.is_home(shard):  # the ring has changed since the exchange began
            then(Taken(0, 0, is_whole=False))
            return
        has_space = self._replica.entries.has_disk_space
        if has_space and len(items) >= FIRST_PAGE_ROWS and self._take_page(shard, items, then):
            return
        merged = refused = size_bytes = 0
        for item in map(Item.from_wire, items):
            key = self._comparison.keys.from_peer(identity_in(item.storage_key))
            if item.basis is not None and not self._replica.has_seen(item.storage_key, item.basis):
                continue
            self._comparison.held.received(key.shard)
            try:
                self._replica.receive(key, item.entry)
            except InsufficientStorage:
                refused += 1
                continue
            merged += 1
            size_bytes += len(item.entry)
        self._storing.charge(MERGED * merged, size_bytes)
        lacks_only_space = not has_space and merged + refused == len(items)
        then(Taken(merged, size_bytes, is_whole=merged == len(items), lacks_only_space=lacks_only_space))

    def _take_page(self, shard: int, items: list[object], then: Callable[[Taken], None]) -> bool:
        """Merge many entries as one page; return False, and merge none, unless all are whole and of this shard."""
        if any([type(item) is not list or len(item) != 2 for item in items]):  # noqa: C419
            return False
        page = arrivals_in(items, self._comparison.keys)
        if {key.shard for key, _ in page} != {shard}:
            return False
        try:
            self._route.merge(shard, page)
        except InsufficientStorage:
            then(Taken(0, 0, is_whole=False))
            return True
        then(Taken(len(page), sum([len(encoded) for _, encoded in page]), is_whole=True))
        return True

    @property
    def _idle_s(self) -> float:
        """The pause when nothing can be repaired now."""
        return min(self._config.interval_s, RETRY_S) if self._full_comparisons else self._config.interval_s

    @property
    def _awaits_trust(self) -> bool:
        """Whether a node is alive whose disk may be an old copy. The end of that is an event."""
        return bool(self._cluster.distrusted) and not self._cluster.alive.isdisjoint(self._cluster.distrusted)

    @property
    def _can_continue_session(self) -> bool:
        """Whether a session with a node that is alive has shards left."""
        return not self._cluster.alive.isdisjoint(self._full_comparisons)

    def _follow_ring(self) -> None:
        """Update the shards of this node, and those it shares with each other node, if the ring has changed."""
        if self._of_epoch == self._cluster.epoch:
            return
        self._of_epoch = self._cluster.epoch
        own = self._cluster.own_shards()
        shared: dict[str, list[int]] = {}
        topology = self._cluster.ring.topology
        lost = [node.name for node in topology.nodes if node.is_lost]
        is_at_risk = any(node.is_absent or node.is_learner for node in topology.nodes)
        self._storing.hurry = self.queue.job.hurry = 1 / REPAIR_SHARE if is_at_risk else 1.0
        for shard in own:
            for name in self._cluster.replicas(shard):
                if name != self._cluster.node and name not in lost:
                    shared.setdefault(name, []).append(shard)
        self.builder.follow(own)
        self._copying.keep(own)
        self._own, self._shared = own, shared
        self._full_comparisons = {
            peer: both
            for peer, left in self._full_comparisons.items()
            if (both := left.intersection(shared.get(peer, [])))
        }

    def _has_turn(self) -> bool:
        """Return whether to go on; a page that is in flight may be joined by others, but calls for no step."""
        return self._step.pace.has_time if self._copying.is_waiting else self._storing.takes_turn()

    def _copy(self, now_s: float) -> bool:
        """Request the next pages of the shards that are copied; return whether exchanges wait for that."""
        if len(self._copying):
            if not self._full_comparisons:
                self._copying.keep(())
            elif not self.is_built or self._replica.entries.is_stalled:  # a tree's build would read the copies again
                self._exchange_at = now_s + PAUSE_S
                return True
            elif self._replica.entries.has_disk_space:
                self._route.peers = self._full_comparisons
                self._copying.request_pages(self._storing.rows(PAGE_ROWS))
        return self._copying.is_waiting

    def _begin_exchange(self, now_s: float) -> None:
        self._exchange_at = now_s + self._idle_s
        if self._full_comparisons and not self._can_continue_session and now_s < self._routine_at:
            return
        # While pages of another data center arrive, replicas differ by those that are on their way.
        is_paged = self._cluster.is_being_filled and now_s < self.pages_until_s
        peer = None if is_paged and not self._full_comparisons else self._next_peer()
        if peer is None or self._cluster.is_quarantined:  # its disk may be an old copy
            return
        wanted = sorted(self._full_comparisons[peer]) if peer in self._full_comparisons else self._shared[peer]
        built = [shard for shard in wanted if self._forest.is_built(shard)]
        if not built:
            return
        if len(built) > SHARDS_PER_EXCHANGE:
            first = int(now_s / self._config.interval_s) * SHARDS_PER_EXCHANGE % len(built)
            built = (built + built)[first : first + SHARDS_PER_EXCHANGE]
        self._step.stats.count("merkle_exchanges")
        self._is_exchanging = True
        self._began_before_its_comparison = False
        ExchangeCall(self._kernel, self._comparison, self, peer, self._exchanged).start(built)

    def _exchanged(self, findings: Findings) -> None:
        """Handle the end of an exchange: the next one begins soon if there was more to repair."""
        self._is_exchanging = False
        if findings.is_unfilled:
            self.unfilled.add(findings.peer)
        if findings.differences:
            self._step.stats.count("merkle_repaired", findings.differences)
        left = self._full_comparisons.get(findings.peer)
        if left is not None and not self._began_before_its_comparison:
            left -= findings.compared
            if not left:
                del self._full_comparisons[findings.peer]
        now_s = self._step.now.monotonic_s
        pause_s = max(PAUSE_S, findings.moved_bytes / (self._config.max_mib_per_s * 1024 * 1024))
        is_getting_on = findings.is_cut_short or (self._can_continue_session and bool(findings.compared))
        has_room = self._replica.entries.has_disk_space
        self._exchange_at = now_s + (pause_s if is_getting_on and has_room else self._idle_s)
        self._routine_at = now_s + (0.0 if is_getting_on and has_room else self._config.interval_s)

    def _next_peer(self) -> str | None:
        """Return the next node that is alive and shares shards, in turn, those in a session first."""
        for _ in range(2 * len(self._shared)):
            if not self._to_exchange:
                self._to_exchange = sorted(self._shared)
            peer = self._to_exchange.pop(0) if self._to_exchange else None
            if peer is None or peer not in self._shared or peer not in self._cluster.alive:
                continue
            if peer in self._full_comparisons:
                return peer
            # Entries that are brought to a learner would make its copy of their shard look complete.
            is_learning = self._cluster.counts and peer in self._cluster.ring.learners
            if not self._can_continue_session and not self._cluster.fills_itself(peer) and not is_learning:
                return peer
        return None


class Comparisons:
    """The full comparisons for which one part of a node waits.

    A part states in every step what it requires, and asks what is `left`; the end of a comparison is an event.
    """

    def __init__(self, anti_entropy: AntiEntropy) -> None:
        self._anti_entropy = anti_entropy
        self.peers: list[str] = []
        #: What the comparisons were begun for; None before that.
        self.since: int | None = None

    def require(self, peers: list[str], since: int = 0) -> bool:
        """Compare all shared shards with these nodes, anew if they or `since` have changed; return whether anew."""
        if (self.since, self.peers) == (since, peers):
            return False
        self.since, self.peers = since, peers
        for peer in peers:
            self._anti_entropy.begin_full_comparison(peer)
        return True

    def forget(self) -> None:
        """Let the next `require` begin anew."""
        self.since = None

    @property
    def left(self) -> list[str]:
        """The nodes with which shards are still to be compared."""
        left = self._anti_entropy.full_comparisons
        return [peer for peer in self.peers if peer in left]
