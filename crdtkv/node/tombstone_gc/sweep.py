"""`Sweep`: works through the lanes (`replica.tombstone_queue`) that one node collects in one placement.

The *collector* of a shard is its first home replica in one of its data centers, which take turns by partition. A
*survey* counts the tombstones that are due in its lanes. With a clearance, the lanes then take turns at beginning a
batch, until they are empty. A lane whose batch achieves nothing rests until the next clearance, and continues behind
that batch. So tombstones that lack consent cost little, and do not hold up the others.

Nothing limits the rate but the batches in flight. Beside clients, a backlog is spread over the settle time
(`kernel.pace`).
"""

from collections import deque
from typing import Final

from crdtkv.node.geo_rpc.bus_link import AllNodes
from crdtkv.node.kernel.pace import Job
from crdtkv.node.replica.tombstone_queue import Lane
from crdtkv.node.tombstone_gc.batch import Batch, Clearance, CollectorParts

BATCHES_IN_FLIGHT: Final = 8
#: What collecting a key costs each node. Counting one costs `1 / COUNTED` of that.
KEY_S: Final = 60e-6
COUNTED: Final = 32
#: One step surveys at most so many lanes, and counts so many rows in each.
SURVEY_LANES: Final = 16
SURVEY_ROWS: Final = 128


class Sweep:
    """The lanes of one collector, in the placement with the `first` shard."""

    def __init__(self, parts: CollectorParts, nodes: AllNodes, first: int, batch_max: int) -> None:
        self._parts = parts
        self._cluster = parts.kernel.cluster
        self._step = parts.kernel.step
        self._queue = parts.replica.entries.tombstones.queue
        self._nodes = nodes
        self._first = first
        self._batch_max = batch_max
        self._lanes: dict[tuple[str, int], Lane] = {}
        #: The lanes that the survey has not reached, and those in which it has more to count.
        self._unsurveyed: deque[Lane] = deque()
        self._uncounted: deque[Lane] = deque()
        self._clearance: Clearance | None = None
        self._turns: dict[Lane, None] = {}
        self._refused: dict[Lane, dict[str, int]] = {}
        self._in_flight = 0
        #: The largest backlog since the lanes last ran out, so that the pace does not drop toward its end.
        self._backlog = 0
        self._surveying, self._collecting = Job(self._step.pace, KEY_S), Job(self._step.pace, KEY_S)

    @property
    def is_surveying(self) -> bool:
        """Whether it is not known yet which lanes have tombstones that are due."""
        return bool(self._unsurveyed)

    @property
    def due(self) -> int:
        """The number of tombstones whose grace period is over, as far as they are counted."""
        return sum([lane.due for lane in self._lanes.values()])

    @property
    def due_buckets(self) -> list[str]:
        """The buckets of these tombstones."""
        return sorted({lane.bucket for lane in self._lanes.values() if lane.due})

    @property
    def overdue_s(self) -> float:
        """For how long the oldest of them has been due."""
        due_before_ms = self._parts.horizons.due_before_ms
        return max([0, *[due_before_ms(one.bucket) - one.oldest_ms for one in self._lanes.values() if one.due]]) / 1000

    @property
    def refusals(self) -> list[dict[str, int]]:
        """For each lane that is not empty: how many tombstones each node has refused in its last batch."""
        return [refused for lane, refused in self._refused.items() if lane.due]

    def begin_survey(self) -> None:
        """Find out which lanes this node collects now, and begin to count what is due in them."""
        cluster, known = self._cluster, {bucket for bucket, _ in self._lanes}
        buckets = [
            name
            for name in sorted(cluster.buckets)
            if cluster.shards.first_of(name.encode()) == self._first and (name in known or self._queue.has_rows(name))
        ]
        own = self._own_partitions() if buckets else []
        self._keep([(bucket, partition) for bucket in buckets for partition in own])
        before_ms = {bucket: self._parts.horizons.due_before_ms(bucket) for bucket in buckets}
        self._unsurveyed = deque([lane for lane in self._lanes.values() if lane.may_have_rows(before_ms[lane.bucket])])
        self._uncounted = deque()

    def allow(self, clearance: Clearance | None) -> None:
        """Collect what a barrier allows from now on; without one, begin no further batch."""
        self._clearance = clearance
        horizons = {} if clearance is None else clearance.horizons
        self._backlog = max(self.due, self._backlog if self._turns else 0)
        if not self._turns:
            self._collecting.end_backlog()
        lanes = [*self._turns, *self._lanes.values()]
        self._turns = dict.fromkeys([one for one in lanes if one.due and one.oldest_ms < horizons.get(one.bucket, 0)])

    def close(self) -> None:
        """Give up all lanes."""
        self._keep([])

    def next_timer(self) -> float | None:
        """Return when the survey continues, or the next batch begins."""
        if self._unsurveyed or self._uncounted:
            return self._surveying.due_at_s
        return self._collecting.due_at_s if self._can_begin else None

    def run_due(self) -> None:
        """Continue the survey, and begin batches."""
        if (self._unsurveyed or self._uncounted) and self._surveying.takes_turn():
            self._survey(self._unsurveyed or self._uncounted)
        if self._clearance is not None and self._can_begin and self._collecting.takes_turn():
            taken = self._begin_batches(self._clearance, self._collecting.rows(self._batch_max))
            self._collecting.charge(taken)
            self._collecting.spread(taken, self._backlog, self._parts.horizons.settle_s)

    @property
    def _can_begin(self) -> bool:
        return bool(self._turns) and self._in_flight < BATCHES_IN_FLIGHT

    def _survey(self, lanes: deque[Lane]) -> None:
        lane_keys = SURVEY_ROWS // COUNTED
        most = 1 if self._parts.gate.page_rows else self._surveying.rows(SURVEY_LANES * lane_keys) // lane_keys or 1
        for _ in range(min(len(lanes), most)):
            lane = lanes.popleft()
            self._surveying.charge(lane_keys)
            if not lane.survey(self._parts.horizons.due_before_ms(lane.bucket), SURVEY_ROWS):
                self._uncounted.append(lane)

    def _begin_batches(self, clearance: Clearance, size: int) -> int:
        """Begin batches until they have `size` keys together; return the number of keys."""
        taken = 0
        for _ in range(BATCHES_IN_FLIGHT - self._in_flight):
            if not self._turns or taken >= size:
                break
            lane = next(iter(self._turns))
            del self._turns[lane]
            storage_keys = lane.take(clearance.horizons.get(lane.bucket, 0), size)
            if len(storage_keys) == size:
                self._turns[lane] = None
            if storage_keys:
                taken += len(storage_keys)
                self._in_flight += 1
                Batch(self._parts, clearance, lane, self._ended).start(storage_keys)
        return taken

    def _ended(self, batch: Batch) -> None:
        self._in_flight -= 1
        lane = batch.lane
        if self._lanes.get((lane.bucket, lane.partition)) is not lane:
            return
        self._refused[lane] = batch.refused
        if not batch.has_progressed:
            self._turns.pop(lane, None)
        elif batch.is_cut_short and self._clearance is not None:
            self._turns[lane] = None

    def _own_partitions(self) -> list[int]:
        cluster, datacenters = self._cluster, self._nodes.datacenters
        turns = range(datacenters.index(cluster.datacenter), cluster.ring.partitions, len(datacenters))
        return [partition for partition in turns if cluster.replicas(self._first + partition)[:1] == (cluster.node,)]

    def _keep(self, names: list[tuple[str, int]]) -> None:
        before = self._lanes
        self._lanes = {name: before.pop(name) if name in before else self._queue.open(*name) for name in names}
        for lane in before.values():
            self._queue.close(lane)
            self._turns.pop(lane, None)
            self._refused.pop(lane, None)
