"""`Collector`: obtains the consent of all nodes for the tombstones that one node collects in one placement.

Every interval it surveys its lanes (`sweep`). If any tombstone is due, it calls the roll of all nodes in the
placement's data centers; not only of the replicas, because any node may store a hint. Complete roll calls advance its
`barriers`, and one that has passed lets the sweep go ahead. So consent costs the same for any number of tombstones.

While a barrier waits for a fence (`replica.fence`), the collector raises its own by one whenever all nodes have had the
present one for a third of the settle time. Messages that take longer are refused, and sent again.

A node that is down is never left out, and `waiting_for` names it. Time alone never removes a tombstone.
"""

from functools import partial
from typing import Any, Final

from crdtkv.config.model import CollectionConfig
from crdtkv.node.geo_rpc.bus_link import AllNodes
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.replica.horizons import flat_horizons
from crdtkv.node.tombstone_gc.barriers import Barriers
from crdtkv.node.tombstone_gc.batch import Clearance, CollectorParts, Voter
from crdtkv.node.tombstone_gc.canvass import Canvass
from crdtkv.node.tombstone_gc.sweep import Sweep
from crdtkv.wire.collection_messages import RollCall, RollCallReply

#: A sole node needs no links first, and may be an embedded store that is open only for a moment.
SOLE_FIRST_PAUSE_S: Final = 0.1


class Collector:
    """The collector of one node for the placement with the `first` shard, whose data centers have these `nodes`."""

    def __init__(
        self, parts: CollectorParts, fence: CollectionFence, nodes: AllNodes, first: int, config: CollectionConfig
    ) -> None:
        self._parts = parts
        self._node = parts.kernel.cluster.node
        self._step = parts.kernel.step
        self._fence = fence
        self._nodes = nodes
        self._first = first
        self.sweep = Sweep(parts, nodes, first, config.batch_max)
        self._barriers = Barriers(parts.replica.entries.store, first, parts.horizons.settle_s)
        self._interval_s = min(config.interval_s, self._barriers.spacing_s)
        self._survey_at = self._step.now.monotonic_s + (self._interval_s if nodes.others else SOLE_FIRST_PAUSE_S)
        self._is_surveying = False
        self.is_calling = False
        #: The nodes and data centers that the last roll call lacked, and when the last complete one ended.
        self._absent: list[str] = []
        self._complete_at: float | None = None
        #: The lowest fence in the last complete roll call, and since when it has been the lowest.
        self._common_fence = -1
        self._common_since_s = 0.0

    @property
    def waiting_for(self) -> list[dict[str, int]]:
        """Numbers of tombstones that wait, by the node or data center for which they do."""
        return [dict.fromkeys(self._absent, self.sweep.due)] if self._absent else self.sweep.refusals

    def next_timer(self) -> float | None:
        """Return when the next work is due."""
        at_s = self.sweep.next_timer()
        if self.is_calling or self._is_surveying:
            return at_s
        return self._survey_at if at_s is None else min(at_s, self._survey_at)

    def run_due(self) -> None:
        """Survey, call the roll and sweep, as far as it is time; called at the end of every step."""
        now_s = self._step.now.monotonic_s
        if now_s >= self._survey_at and not (self.is_calling or self._is_surveying):
            self._survey_at = now_s + self._interval_s
            self._is_surveying = True
            self.sweep.begin_survey()
        self.sweep.run_due()
        if self._is_surveying and not self.sweep.is_surveying:
            self._is_surveying = False
            self._call_roll()

    def close(self) -> None:
        """Stop for good, in the store's current batch: the placement is gone."""
        self.sweep.close()
        self._barriers.clear()

    def _call_roll(self) -> None:
        if not self.sweep.due:
            self._barriers.clear()
            self._pause([])
        elif self._nodes.unreachable:
            self._pause(self._nodes.unreachable)
        else:
            self._step.stats.count("collection_rounds")
            self._raise_fence()
            others = self._nodes.others
            request = partial(self._request, [self._node, *others], flat_horizons(self._barriers.horizons))
            own = self._parts.stability.answer(request(self._node, 0))
            self.is_calling = True
            ended = partial(self._called, others, own, self._step.now.monotonic_s)
            Canvass(self._parts.kernel, self._nodes, RollCallReply, ended).ask(others, request)

    def _request(self, nodes: list[object], horizons: list[object], name: str, number: int) -> RollCall:
        return RollCall(number, self._first, nodes, self._fence.number, horizons, self._barriers.oldest_era(name))

    def _called(self, others: list[str], own: RollCallReply, began_s: float, answers: dict[str, Any]) -> None:
        self.is_calling = False
        replies: dict[str, RollCallReply] = {self._node: own, **answers}
        for reply in replies.values():
            self._fence.heard(reply.fence)
        absent = [name for name in (self._node, *others) if name not in replies or not replies[name].basis]
        if absent or not self.sweep.due or others != self._nodes.others:
            self._pause(self._nodes.grouped(absent))
            return
        now_s, lowest = self._step.now.monotonic_s, min([reply.fence for reply in replies.values()])
        if lowest != self._common_fence:
            self._common_fence, self._common_since_s = lowest, now_s
        elapsed_s = 0.0 if self._complete_at is None else began_s - self._complete_at
        self._absent, self._complete_at = [], now_s
        wall_ms, grace_ms = min([reply.wall_ms for reply in replies.values()]), self._parts.horizons.grace_ms
        horizons = {bucket: max(0, wall_ms - grace_ms(bucket)) for bucket in self.sweep.due_buckets}
        self._barriers.advance(replies, elapsed_s, horizons, is_fenced=bool(self._nodes.elsewhere))
        self.sweep.allow(self._clearance(replies))

    def _clearance(self, replies: dict[str, RollCallReply]) -> Clearance | None:
        barrier = self._barriers.passed
        if barrier is None:
            return None
        voters = {
            name: Voter(replies[name].basis, era, int.from_bytes(replies[name].partitions, "little"))
            for name, era in sorted(barrier.eras.items())
        }
        return Clearance(self._first, self._nodes, voters, barrier.horizons)

    def _pause(self, absent: list[str]) -> None:
        self._absent = absent
        self.sweep.allow(None)

    def _raise_fence(self) -> None:
        fence = self._fence
        is_time = self._step.now.monotonic_s - self._common_since_s >= self._barriers.spacing_s
        if is_time and fence.is_known and self._common_fence == fence.number < self._barriers.needed_fence:
            fence.set(fence.number + 1)
            self._step.stats.count("fences_raised")
