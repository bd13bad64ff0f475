"""`Collection`: the collection of tombstones at one node: its own collectors, and its answers to those of others.

Buckets may be in different data centers (`ring.shards`), and a tombstone concerns only those that hold its key. So
there is a `Collector` for each set of data centers. One that is away stops the collection of its own tombstones only.
"""

from collections.abc import Callable

from crdtkv.config.model import CollectionConfig
from crdtkv.errors import ProtocolError
from crdtkv.node.geo_rpc.bus_link import AllNodes, BusLink
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.collector import CollectionRound, Collector
from crdtkv.node.tombstone_gc.stability import NO_TOMBSTONE, Question, Stability, parsed_questions
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import DropTombstones, TombstonesDropped, TombstonesReply, TombstonesRequest


class Collection(Scheduled):
    """The collectors of one node, and its answers to the rounds of others."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        stability: Stability,
        fence: CollectionFence,
        keys: KeyCheck,
        bus: BusLink,
        config: CollectionConfig,
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._replica = replica
        self._stability = stability
        self._fence = fence
        self._nodes = AllNodes(kernel, bus)
        self._config = config
        self._next_at = kernel.step.now.monotonic_s + config.interval_s
        self._note_alive_at = 0.0
        #: By their data centers, none for all.
        self._collectors: dict[frozenset[str], tuple[AllNodes, Collector]] = {}
        self._parts = kernel, keys, bus
        self.follow()

    def follow(self) -> None:
        """Have a collector for the data centers of each placement."""
        kernel, keys, bus = self._parts
        replica, stability, fence, config = self._replica, self._stability, self._fence, self._config
        for placement in kernel.cluster.placements.values():
            datacenters = frozenset(placement.datacenters)
            if datacenters not in self._collectors:
                nodes = AllNodes(kernel, bus, datacenters)
                self._collectors[datacenters] = nodes, Collector(kernel, replica, stability, fence, keys, nodes, config)

    @property
    def snapshot(self) -> dict[str, object]:
        """The number of tombstones here, how many wait for whom, and the fence; for `status`.

        Only the collector of a tombstone knows for whom it waits.
        """
        waiting: dict[str, int] = {}
        for _, collector in self._collectors.values():
            for name, count in collector.waiting_for.items():
                waiting[name] = waiting.get(name, 0) + count
        return {
            "rows": len(self._replica.entries.tombstones),
            "waiting_for": dict(sorted(waiting.items())),
            "fence": self._fence.number if self._fence.is_known else None,
        }

    @property
    def in_flight(self) -> int:
        """The number of rounds in flight."""
        return sum(collector.is_asking for _, collector in self._collectors.values())

    def next_timer(self) -> float | None:
        """Return when the next work is due."""
        earliest_s = self._next_at
        for _, collector in self._collectors.values():
            at_s = collector.next_timer()
            if at_s is not None and at_s < earliest_s:
                earliest_s = at_s
        return earliest_s

    def run_due(self) -> None:
        """Begin rounds, if it is time; called at the end of every step."""
        now_s = self._step.now.monotonic_s
        if now_s >= self._next_at:
            self._next_at = now_s + self._config.interval_s
            # A disk that may be an old copy must keep showing its age.
            if now_s >= self._note_alive_at and not self._replica.unconfirmed_by:
                self._note_alive_at = now_s + max(self._config.interval_s, self._config.gc_grace_s / 4)
                self._replica.note_alive()
            self._renew_actor()
            # A collector asks about a candidate at least once in the longer of these periods.
            self._stability.forget_unasked(4 * (self._stability.settle_s + self._config.interval_s))
        for _, collector in self._collectors.values():
            collector.run_due()

    def find_unhinted(self, storage_keys: list[bytes], found: Callable[[frozenset[bytes]], None]) -> None:
        """Ask all nodes about keys; call `found` with those for which none keeps a hint, once for each round."""
        shards = self._cluster.shards
        for nodes, _ in self._collectors.values():
            asked = [Question(key, NO_TOMBSTONE, 0) for key in storage_keys if nodes.hold(shards.shard_of(key))]
            if asked and not nodes.unreachable:
                one = CollectionRound(
                    self._parts[0], nodes, self._fence, asked, lambda _: False, lambda _, end: found(end.agreed)
                )
                one.start(*self._stability.judge(asked))

    def received(self, sender: str, message: Message) -> bool:
        """Handle a message of a node of another data center; return False if it is none of a collection.

        Raises:
            ProtocolError: it is malformed.
        """
        if isinstance(message, TombstonesReply | TombstonesDropped):
            call = self._calls.get(message.id)
            if call is not None:
                call.answered(sender, message)
        elif not isinstance(message, TombstonesRequest | DropTombstones):
            return False
        elif self._cluster.is_quarantined or not self._step.effects.has_room_for(sender):
            pass  # the other node asks again
        elif isinstance(message, TombstonesRequest):
            self.asked(sender, message)
        else:
            self.drop(sender, message)
        return True

    def asked(self, node: str, request: TombstonesRequest) -> None:
        """Answer with the tombstones to which this node agrees, when all that it has written is durable.

        Raises:
            ProtocolError: the request is malformed.
        """
        questions = parsed_questions(request.tombstones)
        self._fence.heard(request.fence)
        settled: list[object] = []
        agreed: list[object] = []
        if questions:
            concerned = self._concerned(questions)
            if concerned is None:
                return
            nodes, _ = concerned
            # Nobody may be left out, also not by a collector with an older configuration or ring.
            if {name for name in request.nodes if isinstance(name, str)}.issuperset(nodes.others):
                now_settled, now_agreed = self._stability.judge(questions)
                settled, agreed = list(now_settled), list(now_agreed)
        fence = self._fence.number if self._fence.is_known else None
        self._nodes.send(node, TombstonesReply(request.id, fence, settled, agreed))

    def drop(self, node: str, request: DropTombstones) -> None:
        """Drop the tombstones that this node still judges as settled, and answer with their keys.

        Raises:
            ProtocolError: the request is malformed.
        """
        questions = parsed_questions(request.tombstones)
        settled, _ = self._stability.judge(questions)
        if settled:
            concerned = self._concerned(questions)
            if concerned is None:
                return
            for storage_key in settled:
                if self._replica.entries.get(storage_key) is not None:
                    self._replica.drop(storage_key)
                    concerned[1].dropped(storage_key)
        self._nodes.send(node, TombstonesDropped(request.id, list(settled)))

    def _concerned(self, questions: list[Question]) -> tuple[AllNodes, Collector] | None:
        """Return the nodes of the data centers that hold the keys of one request, and their collector here.

        Return None if a move explains that there are none: nodes follow it at different times, and ask again.

        Raises:
            ProtocolError: not the same data centers hold all of them, or not this one.
        """
        shards = self._cluster.shards
        found = {shards.placement_of(shards.shard_of(question.storage_key)) for question in questions}
        datacenters = {frozenset(placement.datacenters) for placement in found if placement is not None}
        concerned = self._collectors.get(datacenters.pop()) if len(datacenters) == 1 else None
        if concerned is None and not self._cluster.ring.topology.buckets:
            raise ProtocolError("tombstones of one request are held by the same data centers, and by this one")
        return concerned

    def _renew_actor(self) -> None:
        """Write under a new actor if tombstones wait for that, at most once per grace period."""
        renewed_ms = self._replica.actor_renewed_ms
        if not self._stability.needs_new_actor:
            return
        if renewed_ms > self._step.now.wall_ms or self._stability.has_passed_since(renewed_ms):
            self._stability.needs_new_actor = False
            self._replica.renew_actor()
