"""`Collection`: the collection of tombstones at one node: its own collectors, and the messages of others.

Buckets may be in different data centers (`ring.shards`), and a tombstone concerns only those that hold its key. So
there is a `Collector` for each placement. A data center that is away stops the collection of its own buckets only.
"""

from collections.abc import Callable
from typing import Any, Final

from crdtkv.config.model import CollectionConfig
from crdtkv.node.geo_rpc.bus_link import AllNodes, BusLink
from crdtkv.node.kernel.kernel import Scheduled
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.tombstone_gc.batch import CollectorParts
from crdtkv.node.tombstone_gc.collector import Collector
from crdtkv.node.tombstone_gc.hint_search import HintSearch
from crdtkv.node.tombstone_gc.old_copy import OldCopy
from crdtkv.ring.shards import Placement
from crdtkv.storage import rows
from crdtkv.storage.store import scan_all
from crdtkv.wire.collection_messages import (
    HorizonsReply,
    HorizonsRequest,
    RollCall,
    RollCallReply,
    TombstoneBatch,
    TombstoneVotes,
)
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import DropTombstones, TombstonesDropped, TombstonesReply, TombstonesRequest

_REQUESTS: Final = (RollCall, TombstoneBatch, TombstonesRequest, DropTombstones)


class Collection(Scheduled):
    """The collectors of one node, and its answers to those of others."""

    def __init__(
        self, parts: CollectorParts, fence: CollectionFence, old_copy: OldCopy, bus: BusLink, config: CollectionConfig
    ) -> None:
        self._parts = parts
        self._cluster = parts.kernel.cluster
        self._fence = fence
        self._old_copy = old_copy
        self._bus = bus
        self._config = config
        self._nodes = AllNodes(parts.kernel, bus)
        self.hint_search = HintSearch(parts.kernel, bus, parts.stability, fence)
        #: By the first shard of a placement.
        self._collectors: dict[int, Collector] = {}
        self._placements: dict[int, Placement] = {}
        self.follow()
        store, kept = parts.replica.entries.store, [rows.barriers_row(first) for first in self._collectors]
        for row, _ in scan_all(store, *rows.BARRIERS_RANGE):
            if row not in kept:
                store.delete(row)

    def follow(self) -> None:
        """Have a collector for each placement that this data center holds."""
        before, self._placements = self._placements, self._cluster.placements
        for first, placement in before.items():
            if self._placements.get(first) != placement:
                self._collectors.pop(first).close()
        for first, placement in self._placements.items():
            if first not in self._collectors:
                nodes = AllNodes(self._parts.kernel, self._bus, placement.datacenters)
                self._collectors[first] = Collector(self._parts, self._fence, nodes, first, self._config)

    @property
    def snapshot(self) -> dict[str, object]:
        """The state for `status`. Only the collector of a tombstone knows that it is due, and for whom it waits."""
        collectors = self._collectors.values()
        waiting: dict[str, int] = {}
        for collector in collectors:
            for counts in collector.waiting_for:
                for name, count in counts.items():
                    waiting[name] = waiting.get(name, 0) + count
        return {
            "rows": len(self._parts.replica.entries.tombstones),
            "due": sum([collector.sweep.due for collector in collectors]),
            "overdue_s": max([collector.sweep.overdue_s for collector in collectors], default=0.0),
            "waiting_for": dict(sorted(waiting.items())),
            "fence": self._fence.number if self._fence.is_known else None,
            "horizons_ms": dict(sorted(self._parts.horizons.by_bucket.items())),
        }

    @property
    def in_flight(self) -> int:
        """The number of roll calls in flight."""
        return sum([collector.is_calling for collector in self._collectors.values()])

    @property
    def handlers(self) -> dict[type, Callable[[str, Any], None]]:
        """The handlers of what nodes of this data center send, besides answers to calls."""
        notices = dict.fromkeys((HorizonsRequest, HorizonsReply), self._old_copy.received)
        return {**dict.fromkeys(_REQUESTS, self._answer), **notices}

    def next_timer(self) -> float | None:
        """Return when the next work is due."""
        earliest_s: float | None = None
        for collector in self._collectors.values():
            at_s = collector.next_timer()
            if at_s is not None and (earliest_s is None or at_s < earliest_s):
                earliest_s = at_s
        return earliest_s

    def run_due(self) -> None:
        """Run the collectors; called at the end of every step."""
        for collector in self._collectors.values():
            collector.run_due()

    def received(self, sender: str, message: Message) -> bool:
        """Handle a message of a node of another data center; return False if it is none of a collection.

        Raises:
            ProtocolError: it is malformed.
        """
        kernel = self._parts.kernel
        if isinstance(message, RollCallReply | TombstoneVotes | TombstonesReply | TombstonesDropped):
            call = kernel.calls.get(message.id)
            if call is not None:
                call.answered(sender, message)
        elif isinstance(message, HorizonsRequest | HorizonsReply):
            self._old_copy.received(sender, message)
        elif type(message) not in _REQUESTS:
            return False
        elif not self._cluster.is_quarantined and kernel.step.effects.has_room_for(sender):
            self._answer(sender, message)
        return True

    def _answer(self, node: str, request: Any) -> None:
        """Answer when all that this node has written is durable.

        Raises:
            ProtocolError: the request is malformed.
        """
        if isinstance(request, RollCall):
            self._nodes.send(node, self._parts.stability.answer(request))
        elif isinstance(request, TombstoneBatch):
            self._nodes.send(node, TombstoneVotes(request.id, [*self._parts.stability.vote(request)]))
        elif isinstance(request, TombstonesRequest):
            if self._old_copy.may_tell_fence:
                self._nodes.send(node, self.hint_search.answer(request))
        else:
            self._nodes.send(node, TombstonesDropped(request.id, []))  # of an earlier release
