"""`OldCopy`: asks the other nodes what was collected, and rids a restored disk of what would bring it back.

A restored snapshot may hold values whose tombstones are gone. So a disk records when it was last in use, and after each
start its node asks for the horizons (`replica.horizons`). A bucket whose horizon is later than that time is
*overtaken*. That counts only with evidence that the disk is outdated: a new incarnation or, if a whole data center went
back with its witnesses, a fence that has fallen behind. A node that was merely down passes, because no horizon advances
without it. A stray (`stability`) may be far older than its disk's time, so it counts as one grace period older.

The node then stays quarantined while it deletes (`discarding`) each shard of these buckets of which another node has a
newer whole copy (`whole_copies`). It keeps a shard if all nodes that could have one have said that they do not. It
adopts the horizons last, so a restart comes to the same verdict. Before cluster version 6, it stops instead, and its
host sets the store aside.

A disk that was out of use for the shortest possible grace period is *suspect*: the periods that it knows may have been
shortened since. It stays so until every bucket is *checked*, by an informed node or by all nodes that store it.
Meanwhile it does not enroll under a new incarnation, take part in collection, or fill anybody: learners distrust it,
and other data centers get no fence from it. It takes no fence before the buckets that it shares with them are checked.
"""

from typing import Final

from crdtkv.errors import DamagedStore
from crdtkv.node.geo_rpc.bus_link import AllNodes
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.standing import Condition
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.replica.horizons import Horizons, flat_horizons, horizons_from
from crdtkv.node.replica.key_index import may_have_entries
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.discarding import Discarding, Outdated
from crdtkv.node.tombstone_gc.whole_copies import WholeCopies
from crdtkv.ring.partition_set import mask_of
from crdtkv.storage import rows
from crdtkv.wire.collection_messages import HorizonsReply, HorizonsRequest
from crdtkv.wire.flat_rows import rows_of

#: The pause before silent nodes are asked again doubles from the first to the last of these.
PAUSE_MIN_S: Final = 0.25
PAUSE_MAX_S: Final = 4.0


class OldCopy(Scheduled):
    """What one node finds out about its disk; `has_entries` and `has_strays` are as of the start."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        horizons: Horizons,
        fence: CollectionFence,
        nodes: AllNodes,
        discarding: Discarding,
        has_entries: bool,
        has_strays: bool,
    ) -> None:
        self._cluster = cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._horizons = horizons
        self._fence = fence
        self._nodes = nodes
        self._calls = kernel.calls
        self._discarding = discarding
        self._has_strays = has_strays
        store = replica.entries.store
        self._copies = WholeCopies(cluster, store)
        self._alive_ms = int.from_bytes(store.get(rows.ALIVE_AT) or b"", "big")
        #: By bucket: its horizon, and the mask of the partitions of which another node has a newer copy.
        self._overtaken: dict[str, int] = {}
        self._replaceable: dict[str, int] = {}
        self._set_suspect(kernel.step.now.wall_ms - self._alive_ms > 1000 * horizons.settle_s)
        self._first_fence = fence.number
        self._first_horizons = dict(horizons.by_bucket)
        names = [name for name in cluster.buckets if has_entries and may_have_entries(store, name.encode())]
        #: The buckets of which this disk has entries, or may get some from other suspects.
        self._held = {*names, *self._copies.by_bucket} if self.is_suspect else set(names)
        #: The buckets of which it may bring something back, with their generations.
        self._stored = {
            name: cluster.generation_of(name.encode())
            for name in cluster.buckets
            if (has_strays or name in self._held) and name.encode() not in cluster.closed
        }
        placed = [name for name, layout in cluster.layouts.items() if layout.placement.includes(cluster.datacenter)]
        self._unchecked = {*placed, *self._held}
        self._has_old_fence = False
        #: The verdict, and the last call before it, which may still carry old entries.
        self._is_outdated = False
        self._last_call = 0
        self._page_at: float | None = 0.0
        #: Random, so that a late reply to an earlier process is ignored.
        self._id = kernel.calls.last_number
        #: The nodes that have answered, and those of them that were not suspect; the others are asked again.
        self._heard: set[str] = set()
        self._trusted: set[str] = set()
        self._links = 0
        self._moves = cluster.moved_in
        self._ask_at: float | None = 0.0
        self._pause_s = PAUSE_MIN_S
        self._note_at = kernel.step.now.monotonic_s + horizons.settle_s / 3

    @property
    def is_suspect(self) -> bool:
        """Whether keys may have been collected without this disk, for all that this node knows."""
        return Condition.LONG_UNUSED in self._cluster.conditions and self._cluster.features.barriers

    @property
    def may_revive(self) -> bool:
        """Whether the disk is known to be outdated, and not yet to be free of deleted keys."""
        return self.is_suspect and not self._is_listed

    @property
    def _is_listed(self) -> bool:
        mine = self._cluster.ring.topology.node(self._cluster.node)
        return mine is not None and mine.incarnation == f"{self._replica.incarnation:016x}"

    @property
    def may_take_fence(self) -> bool:
        """Whether the other data centers may accept the entries of this disk."""
        cluster = self._cluster
        if not self.is_suspect or self._is_outdated or not cluster.features.rollbacks:
            return not self.is_suspect
        is_any_shared = any(cluster.holders(cluster.shards.first_of(name.encode())) for name in self._unchecked)
        return not is_any_shared or not any(node in cluster.peer_of for node in self._besides(self._heard))

    @property
    def may_tell_fence(self) -> bool:
        """Whether a new disk may take this one's fence, and so accept the entries of its data center."""
        return self.may_take_fence or not self._cluster.features.rollbacks

    def note_alive(self) -> None:
        """Record that the disk is in use, unless it may be an old copy, which must keep showing its age."""
        self._note_at = self._step.now.monotonic_s + self._horizons.settle_s / 3
        if self._cluster.may.note_alive:
            if self._overtaken and self._cluster.features.rollbacks:  # no evidence has turned up
                self._overtaken, self._page_at = {}, self._step.now.monotonic_s
            self._set_suspect(False)
            self._copies.refresh()
            self._alive_ms = self._step.now.wall_ms
            self._replica.note_alive()
            self._horizons.follow_clock()

    def received(self, node: str, message: HorizonsRequest | HorizonsReply) -> None:
        """Handle a message of a node of any data center.

        Raises:
            ProtocolError: it is malformed.
            DamagedStore: the store is outdated, and could bring back deleted keys.
        """
        if isinstance(message, HorizonsRequest):
            self._nodes.send(node, self._answer(node, message))
        elif message.id == self._id and node not in self._trusted:
            self._hear(node, message)

    def _answer(self, node: str, request: HorizonsRequest) -> HorizonsReply:
        """Return the horizons of the buckets that the data center of a node stores."""
        cluster, told = self._cluster, {}
        for bucket, at_ms in self._horizons.by_bucket.items():
            layout = cluster.layouts.get(bucket)
            if layout is not None and layout.placement.includes(cluster.peer_of.get(node, cluster.datacenter)):
                told[bucket] = at_ms
        # A node of another data center knows nothing of the buckets that it does not store.
        knows_all = node not in cluster.peer_of or all(
            layout.placement.includes(cluster.datacenter) for layout in cluster.layouts.values()
        )
        is_informed = knows_all and self._horizons.is_complete and not self.is_suspect
        fence = max(self._fence.number, self._fence.at_least)
        if not cluster.features.rollbacks:
            return HorizonsReply(request.id, flat_horizons(told), fence, is_informed)
        return HorizonsReply(request.id, flat_horizons(told), fence, is_informed, self._buckets(), self.is_suspect)

    def _buckets(self) -> list[object]:
        """Return `HorizonsReply.buckets`."""
        cluster = self._cluster
        if not self.is_suspect:
            self._copies.refresh()
        flat: list[object] = []
        for name, layout in sorted(cluster.layouts.items()):
            if layout.placement.includes(cluster.datacenter) and name.encode() not in cluster.closed:
                is_open = self.is_suspect and (name in self._unchecked or name in self._overtaken)
                flat += (name, self._horizons.is_complete and not is_open, self._copies.by_bucket.get(name, b""))
        return flat

    def follow(self) -> None:
        """Ask again when a bucket has moved: it may be new here."""
        if self._moves != self._cluster.moved_in:
            self._moves, self._heard, self._trusted, self._ask_at = self._cluster.moved_in, set(), set(), 0.0

    def next_timer(self) -> float | None:
        """Return when to delete the next page, or else when to ask again."""
        if self._page_at is not None:
            return max(self._page_at, self._discarding.job.due_at_s)
        return self._ask_at if self._cluster.features.barriers else None

    def run_due(self) -> None:
        """Go on with the inquiry; called before the node may enroll.

        Raises:
            DamagedStore: the store is outdated, and could bring back deleted keys.
        """
        now_s = self._step.now.monotonic_s
        if self._ask_at is not None and self._cluster.features.barriers:
            self._ask(now_s >= self._ask_at)
        self._check()
        if self._page_at is not None and now_s >= self._page_at and self._discarding.job.takes_turn():
            self._page_at = now_s if self._delete_page() else None
        if now_s >= self._note_at:
            self.note_alive()
        elif not self._copies.is_refreshed and not self.is_suspect:
            self._copies.refresh()

    def _besides(self, answered: set[str]) -> list[str]:
        """Return the other nodes that have yet to answer, and can."""
        topologies = [self._cluster.ring.topology, *self._cluster.peer_topologies.values()]
        lost = [node.name for topology in topologies for node in topology.nodes if node.is_lost]
        return [node for node in self._nodes.others if node not in answered and node not in lost]

    def _ask(self, is_due: bool) -> None:
        """Ask if it `is_due`, or if a new link leads to a node that could fill this one."""
        cluster = self._cluster
        is_filled = cluster.features.rollbacks and (not cluster.counts or cluster.fills_itself(cluster.node))
        has_new_link, self._links = len(cluster.alive) > self._links, len(cluster.alive)
        if is_due or (is_filled and has_new_link):
            asked, unreachable = self._besides(self._trusted), self._nodes.unreachable
            for node in asked:
                if cluster.peer_of.get(node, node) not in unreachable and (is_due or node in cluster.alive):
                    self._nodes.send(node, HorizonsRequest(self._id))
            if is_due:
                self._conclude()
                self._pause(bool(asked))
        if is_filled and not self.is_suspect and self._ask_at is not None:
            cluster.distrusted = frozenset(self._besides(self._trusted))
        elif cluster.distrusted:
            cluster.distrusted = frozenset()

    def _pause(self, asks_again: bool) -> None:
        self._ask_at = self._step.now.monotonic_s + self._pause_s if asks_again else None
        if self.is_suspect and self._pause_s < PAUSE_MAX_S <= 2 * self._pause_s:
            silent = ", ".join(self._nodes.grouped(self._besides(self._heard)))
            if silent:
                self._step.effects.notes.append(f"this disk may be an old copy: waiting for {silent} to check it")
        self._pause_s = min(2 * self._pause_s, PAUSE_MAX_S)

    def _hear(self, node: str, reply: HorizonsReply) -> None:
        told, buckets = horizons_from(reply.horizons), [*rows_of(reply.buckets or [], (str, bool, bytes))]
        copies = {row[0]: int.from_bytes(row[2], "little") for row in buckets}
        self._heard.add(node)
        if not reply.is_suspect:
            self._trusted.add(node)
        for bucket, at_ms in told.items():
            if self._is_overtaken(bucket, at_ms):
                self._overtake(bucket, at_ms, copies.get(bucket, 0), reply.fence)
        if self.is_suspect and any(at_ms > self._horizons.of(bucket) for bucket, at_ms in told.items()):
            self._fence.heard(reply.fence)  # a node that learns these horizons from this one needs that evidence too
        self._unchecked -= self._unchecked if reply.is_informed else {row[0] for row in buckets if row[1]}
        self._check()
        withheld = self._overtaken if self._is_outdated else {}
        self._horizons.adopt({bucket: at_ms for bucket, at_ms in told.items() if bucket not in withheld})
        self._conclude()

    def _is_overtaken(self, bucket: str, horizon_ms: int) -> bool:
        if self._cluster.generation_of(bucket.encode()) != self._stored.get(bucket):
            return False  # the disk has no entries of it, or they are purged in any case
        if bucket not in self._unchecked and bucket not in self._overtaken:
            return False
        as_of_ms = self._alive_ms - (self._horizons.grace_ms(bucket) if self._has_strays else 0)
        return horizon_ms > max(as_of_ms, self._first_horizons.get(bucket, 0))

    def _overtake(self, bucket: str, horizon_ms: int, copies: int, fence: int) -> None:
        """Note the answer of a node with a later horizon. One that overtakes only strays may be as old as this disk."""
        known_ms = self._overtaken.get(bucket, 0)
        if known_ms <= self._alive_ms < horizon_ms:
            self._replaceable[bucket] = copies
        elif not horizon_ms <= self._alive_ms < known_ms:
            self._replaceable[bucket] = self._replaceable.get(bucket, 0) | copies
        self._overtaken[bucket] = max(known_ms, horizon_ms)
        if (bucket in self._held and horizon_ms > self._alive_ms) or not self._cluster.features.rollbacks:
            self._has_old_fence = self._has_old_fence or fence > self._first_fence + 1

    def _conclude(self) -> None:
        """Check off the buckets for which nobody is left to ask; end the suspicion after the last one."""
        cluster, silent = self._cluster, self._besides(self._heard)
        open_in = {cluster.peer_of.get(node, cluster.datacenter) for node in silent}
        if not silent:
            self._unchecked = set()
        elif cluster.features.rollbacks and len(self._nodes.by_datacenter(self._heard)) == len(cluster.peers):
            # Each data center is needed once, because a restored catalog may not know that a bucket has moved there.
            placed = [(name, one.placement) for name, one in cluster.layouts.items()]
            self._unchecked &= {name for name, placement in placed if any(map(placement.includes, open_in))}
        if not self._unchecked:
            self._horizons.adopt({}, completes=True)
            self._set_suspect(self._is_outdated)
            self._page_at = self._page_at or self._step.now.monotonic_s

    def _set_suspect(self, is_suspect: bool) -> None:
        self._cluster.note(Condition.LONG_UNUSED, is_suspect)
        self._replica.notes_written = (is_suspect or bool(self._overtaken)) and self._cluster.features.rollbacks

    def _check(self) -> None:
        """Give the verdict if there is evidence, under an incarnation that the topology document does not list."""
        cluster = self._cluster
        if cluster.node in cluster.ring.topology.life.joining:  # that cluster has never had the entries of this disk
            self._stored, self._overtaken = {}, {}
        if not self._overtaken or self._is_outdated:
            return
        names = sorted(self._overtaken)
        if any(cluster.strangers.intersection(cluster.holders(cluster.shards.first_of(one.encode()))) for one in names):
            return  # this data center may be about to join
        if self._is_listed and not cluster.is_learner and not self._has_old_fence:
            return
        reason = f"the store is an older copy, and tombstones of bucket {names[0]!r} were collected since it was made"
        if not cluster.features.rollbacks:
            raise DamagedStore(f"{reason}: it could bring back deleted keys")
        self._replica.renew_incarnation(reason)
        cluster.is_quarantined = self._is_outdated = True
        self._page_at = self._step.now.monotonic_s
        self._set_suspect(True)

    def _delete_page(self) -> bool:
        """Go on with the first overtaken bucket, or with the notes that are no longer needed; return whether to."""
        if not self._is_outdated:
            return not self._replica.notes_written and not self._discarding.forget_written()
        self._last_call = self._last_call or self._calls.last_number
        if not self._overtaken:
            self._is_outdated = False
            self._conclude()
        elif self._unchecked or (outdated := self._outdated_in(bucket := min(self._overtaken))) is None:
            return False
        elif not self._calls.has_any_until(self._last_call) and self._discarding.advance(outdated):
            self._horizons.adopt({bucket: self._overtaken.pop(bucket)})
            self._step.effects.notes.append(
                f"bucket {bucket!r} is older than its horizon: discarded the shards that other nodes can replace"
            )
        return True

    def _outdated_in(self, bucket: str) -> Outdated | None:
        """Return what to discard of a bucket; None while a silent node may have a newer copy of any other part."""
        cluster, horizon_ms, replaceable = self._cluster, self._overtaken[bucket], self._replaceable[bucket]
        first, partitions = cluster.shards.first_of(bucket.encode()), range(cluster.ring.partitions)
        silent = {cluster.peer_of.get(node, node) for node in self._besides(self._heard)}
        own = mask_of([one for one in partitions if cluster.is_home(first + one)])
        for one in partitions:
            is_kept = (self._has_strays or own >> one & 1) and not replaceable >> one & 1
            if is_kept and silent.intersection([*cluster.replicas(first + one), *cluster.holders(first)]):
                return None
        if horizon_ms <= self._alive_ms:
            return Outdated(bucket.encode(), horizon_ms, replaceable & ~own, replaceable)
        self._copies.give_up(bucket)
        return Outdated(bucket.encode(), horizon_ms, replaceable, replaceable)
