"""`OldCopy`: asks the other nodes what was collected, and refuses a disk that would bring it back.

A restored snapshot may hold values whose tombstones are gone. So a disk records when it was last in use, and after each
start its node asks for the horizons (`replica.horizons`). If a horizon of one of its buckets is later than that time,
and there is evidence that the disk is outdated, the node stops and its host sets the store aside. The evidence is a new
incarnation or, if a whole data center went back with its witnesses, a fence that has fallen behind.

A node that was merely down passes, because no horizon advances without it. So does a cluster whose disks were all
restored: none knows of a later horizon.

A disk that was out of use for the shortest possible grace period is *suspect* until an informed node has answered, or
all nodes have: the periods that it knows may have been shortened since. Meanwhile it is not informed, and does not
enroll under a new incarnation, take a fence, or take part in collection. A stray (`stability`) may be far older than
its disk's time, so a disk with strays counts as one grace period older.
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
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.collection_messages import HorizonsReply, HorizonsRequest

#: The pause before silent nodes are asked again doubles from the first to the last of these.
PAUSE_MIN_S: Final = 0.25
PAUSE_MAX_S: Final = 4.0


class OldCopy(Scheduled):
    """What one node finds out about its disk; `has_entries` and `has_strays` are as of the start."""

    def __init__(
        self,
        kernel: Kernel,
        store: Store,
        replica: Replica,
        horizons: Horizons,
        fence: CollectionFence,
        nodes: AllNodes,
        has_entries: bool,
        has_strays: bool,
    ) -> None:
        self._cluster = cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._horizons = horizons
        self._fence = fence
        self._nodes = nodes
        self._has_strays = has_strays
        self._alive_ms = int.from_bytes(store.get(rows.ALIVE_AT) or b"", "big")
        cluster.note(Condition.LONG_UNUSED, kernel.step.now.wall_ms - self._alive_ms > 1000 * horizons.settle_s)
        self._first_fence = fence.number
        self._first_horizons = dict(horizons.by_bucket)
        names = [*cluster.buckets] if has_strays or has_entries else []
        names = [name for name in names if has_strays or may_have_entries(store, name.encode())]
        #: The buckets of which this disk may bring something back, with their generations.
        self._stored = {name: cluster.generation_of(name.encode()) for name in names}
        self._is_checked = False
        #: A bucket that was collected after this disk's time, and whether the fence has risen without this disk.
        self._overtaken = ""
        self._has_old_fence = False
        #: Random, so that a late reply to an earlier process is ignored.
        self._id = kernel.calls.last_number
        self._heard: set[str] = set()
        self._moves = cluster.moved_in
        self._ask_at: float | None = 0.0
        self._pause_s = PAUSE_MIN_S
        self._note_at = kernel.step.now.monotonic_s + horizons.settle_s / 3

    @property
    def is_suspect(self) -> bool:
        """Whether keys may have been collected without this disk, for all that this node knows."""
        return Condition.LONG_UNUSED in self._cluster.conditions and self._cluster.features.barriers

    def note_alive(self) -> None:
        """Record that the disk is in use, unless it may be an old copy, which must keep showing its age."""
        self._note_at = self._step.now.monotonic_s + self._horizons.settle_s / 3
        if self._cluster.may.note_alive:
            self._cluster.note(Condition.LONG_UNUSED, False)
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
        elif message.id == self._id and node not in self._heard:
            self._hear(node, message)
            self._check()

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
        return HorizonsReply(request.id, flat_horizons(told), fence, is_informed)

    def follow(self) -> None:
        """Ask again when a bucket has moved: it may be new here."""
        if self._moves != self._cluster.moved_in:
            self._moves, self._heard, self._ask_at = self._cluster.moved_in, set(), 0.0

    def next_timer(self) -> float | None:
        """Return when silent nodes are asked again."""
        return self._ask_at if self._cluster.features.barriers else None

    def run_due(self) -> None:
        """Go on with the inquiry; called before the node may enroll.

        Raises:
            DamagedStore: the store is outdated, and could bring back deleted keys.
        """
        now_s = self._step.now.monotonic_s
        if self._ask_at is not None and now_s >= self._ask_at and self._cluster.features.barriers:
            self._ask_at = now_s + self._pause_s
            self._pause_s = min(2 * self._pause_s, PAUSE_MAX_S)
            self._ask()
        self._check()
        if now_s >= self._note_at:
            self.note_alive()

    def _ask(self) -> None:
        cluster, unreachable = self._cluster, self._nodes.unreachable
        topologies = [cluster.ring.topology, *cluster.peer_topologies.values()]
        lost = [node.name for topology in topologies for node in topology.nodes if node.is_lost]
        silent = [node for node in self._nodes.others if node not in self._heard and node not in lost]
        for node in silent:
            if cluster.peer_of.get(node, node) not in unreachable:
                self._nodes.send(node, HorizonsRequest(self._id))
        if not silent:
            self._ask_at = None
            self._conclude()
            self._horizons.adopt({}, completes=True)

    def _hear(self, node: str, reply: HorizonsReply) -> None:
        told = horizons_from(reply.horizons)
        self._heard.add(node)
        for bucket, at_ms in told.items():
            is_news = not self._is_checked and at_ms > self._first_horizons.get(bucket, 0)
            if is_news and self._is_overtaken(bucket, at_ms):
                self._overtaken = bucket
                self._has_old_fence = self._has_old_fence or reply.fence > self._first_fence + 1
        if self.is_suspect and any(at_ms > self._horizons.of(bucket) for bucket, at_ms in told.items()):
            self._fence.heard(reply.fence)  # a node that learns these horizons from this one needs that evidence too
        if reply.is_informed:
            self._conclude()
        self._horizons.adopt(told, completes=reply.is_informed)

    def _conclude(self) -> None:
        self._is_checked = True
        self._cluster.note(Condition.LONG_UNUSED, False)

    def _is_overtaken(self, bucket: str, horizon_ms: int) -> bool:
        if self._cluster.generation_of(bucket.encode()) != self._stored.get(bucket):
            return False  # the disk has no entries of it, or they are purged in any case
        return horizon_ms > max(0, self._alive_ms - (self._horizons.grace_ms(bucket) if self._has_strays else 0))

    def _check(self) -> None:
        cluster = self._cluster
        if cluster.node in cluster.ring.topology.life.joining:  # that cluster has never had the entries of this disk
            self._stored, self._overtaken = {}, ""
        if not self._overtaken:
            return
        if not cluster.strangers.isdisjoint(cluster.holders(cluster.shards.first_of(self._overtaken.encode()))):
            return  # this data center may be about to join
        mine = self._cluster.ring.topology.node(self._cluster.node)
        is_member = mine is not None and not mine.is_learner and mine.incarnation == f"{self._replica.incarnation:016x}"
        if self._has_old_fence or not is_member:
            raise DamagedStore(
                f"the store is an older copy, and tombstones of bucket {self._overtaken!r} were collected since it was "
                "made: it could bring back deleted keys"
            )
