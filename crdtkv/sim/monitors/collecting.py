"""The collection of tombstones, checked from outside the nodes.

- `safe-collection`: a node deletes an entry only if readers see nothing of it. When the first replica deletes it, every
  home replica of every data center has exactly these bytes durably, or nothing, or an entry that has seen all of it (a
  write that arrived between the last answer and the deletion), and no node holds a hint for the key, unless that refers
  to such a newer entry. From then on the tombstone counts as *collected*. It has no cutoff, which a later life of the
  key could prolong, and the node has stored none since its horizon, after which a snapshot is accepted.
- `no-resurrection`: no replica shows anything again that a collected tombstone had seen, unless every node has
  lost its disk: then nobody knows the fence, and a stream that has survived is applied from its beginning.
- `handover`: a former replica deletes an entry only after all current home replicas have stored it durably. A data
  center that a bucket has left purges an entry only after a majority in another one has, except for the upkeep
  that its nodes did while it was draining, which changes no value. A write of another data center that arrived only
  then was never served here, and may have needed no majority there: one replica must keep it. A drop needs neither.

The checks read disks and the `dropping` and `cleaning` events, and know nothing of how nodes reach their agreement.

A later read lacks the context of the tombstone, which breaks no promise. So before a history is checked, `completed`
adds to each read the contexts that were collected before it ended. The result must be what the read would have returned
with the tombstone in place; the checkers make no exception.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from crdtkv.checking.history import Context, Dot, Operation, dots_of
from crdtkv.crdt import intents
from crdtkv.crdt.cutoffs import COVER
from crdtkv.crdt.deltas import CLEAR, PRUNE, VOID
from crdtkv.ids import DEFAULT_BUCKET, identity_of
from crdtkv.node.handoff.hints import REFERENCE
from crdtkv.node.kernel.events import Event
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.writes import MadeOperation
from crdtkv.ring.catalog import DRAINING, SERVING, definition_in
from crdtkv.ring.token import storage_key_of
from crdtkv.ring.topology import Topology
from crdtkv.safety_windows import SETTLE_MAX_S
from crdtkv.sim.monitors.home_replicas import HomeReplicas, majority_of
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.generations import Key, is_purging, stored_topology, topology_in
from crdtkv.sim.world.stored import Stored, descends, has, parse, violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows
from crdtkv.storage.memory import Batch


class _Collected(NamedTuple):
    """A tombstone, with the virtual time and the hybrid time at which the first replica deleted it."""

    at_s: float
    now: int
    stored: Stored


class Collecting(Monitor):
    """Checks every entry that is deleted, and every entry that is stored after a deletion."""

    def __init__(self, world: WorldView, homes: HomeReplicas) -> None:
        super().__init__(world)
        self._homes = homes
        self._collected: dict[Key, dict[bytes, _Collected]] = {}
        #: By node: the rows that it drops in this step; a later write of the step may store them again.
        self._dropping: dict[str, set[bytes]] = {}
        #: By node: the rows that it deletes in this step because other nodes hold them.
        self._cleaned: dict[str, set[bytes]] = {}
        #: By node and key: the agreed time at which it last replaced an entry with cutoffs.
        self._had_cutoffs_ms: dict[tuple[str, Key], int] = {}
        self.excuses: Callable[[NodeView, Key], bool] = lambda _node, _key: False
        self._forgetful: set[str] = set()
        #: The operations that nodes of a draining data center have made by themselves.
        self._late_upkeep: set[tuple[Key, Dot]] = set()
        #: By node and key, if it was last written while draining: the version vector that it had before.
        self._served: dict[tuple[str, Key], dict[str, int]] = {}

    def lost_data(self, node: NodeView, reason: str) -> None:
        """Note a node that has forgotten what was collected."""
        self._forgetful.add(node.place.node)

    def lost_datacenter(self, datacenter: str) -> None:
        """Note that its nodes have forgotten it too, although they may start as if for the first time."""
        self._forgetful.update(name for name, node in self._world.nodes.items() if node.place.datacenter == datacenter)

    def stepping(self, node: NodeView, events: list[Event]) -> None:
        """Forget what the last step has dropped."""
        self._dropping.pop(node.place.node, None)
        self._cleaned.pop(node.place.node, None)

    def made(self, node: NodeView, key: PlacedKey, operation: MadeOperation) -> None:
        """Note upkeep that may come after a data center has given its entries for the last time."""
        assert node.core is not None
        removes = operation.operation in ("delete", "expire")
        removes_expired = removes and not parse(operation.stored.to_bytes()).live(operation.now)
        if removes_expired or operation.operation in (CLEAR, COVER, PRUNE, VOID):
            written, dot = Key.at(node, key.identity), operation.event.dot
            if self._homes.holding(node.core.topology, written.bucket).role == DRAINING:
                self._late_upkeep.add((written, (dot.actor, dot.counter)))

    def dropping(self, node: NodeView, storage_key: bytes) -> None:
        """Note that a node drops a tombstone, and check the grace period that it knows for the bucket."""
        assert node.core is not None
        parts, key = node.core.parts, Key.stored(node, rows.data_row(storage_key))
        options, noted = parts.kernel.cluster.buckets.get(key.bucket), parts.replica.entries.tombstones.get(storage_key)
        if options is not None and options.gc_grace_s is not None and noted is not None:
            self._world.count("collected_after_own_grace")
            dead_s = (parts.kernel.step.now.wall_ms - noted.ended_ms) / 1000
            if dead_s < options.gc_grace_s * min(1.0, self._world.plan.shape.gc_grace_s / SETTLE_MAX_S):
                violated("safe-collection", f"{node.place.node} drops {key} after {dead_s} s, within its grace period")
        had_cutoffs_ms = self._had_cutoffs_ms.pop((node.place.node, key), 0)
        self._world.count("collected_after_cutoff", had_cutoffs_ms > 0)
        if had_cutoffs_ms > parts.horizons.of(key.bucket) and self._world.plan.has_good_clocks and not self._loses_data:
            violated("safe-collection", f"{node.place.node} drops {key}, which had a cutoff after the horizon")
        self._dropping.setdefault(node.place.node, set()).add(rows.data_row(storage_key))

    def cleaning(self, node: NodeView, storage_key: bytes) -> None:
        """Check that the home replicas hold an entry that a former one deletes."""
        key = Key.stored(node, rows.data_row(storage_key))
        self._cleaned.setdefault(node.place.node, set()).add(key.row)
        self._had_cutoffs_ms.pop((node.place.node, key), None)
        value = node.disk.visible(key.row)
        if value is None or self._loses_data or key.is_dropped_at(node) or self.is_gone(key, parse(value)):
            return
        if is_purging(node, key.bucket):
            self._moved_away(node, key, self._before_late_upkeep(key, parse(value)))
            return
        for name in self._homes.newest(node.place.datacenter, key):
            held = key.durable_on(self._world.nodes[name])
            if name == node.place.node or held is None or not descends(parse(held), parse(value)):
                violated("handover", f"{node.place.node} deletes {key}, which {name} does not hold")

    def _before_late_upkeep(self, key: Key, stored: Stored) -> Stored:
        vector = dict(stored.vector)
        for actor in stored.vector:
            while (key, (actor, vector[actor])) in self._late_upkeep:
                vector[actor] -= 1
        return stored._replace(vector=vector)

    def _moved_away(self, node: NodeView, key: Key, stored: Stored) -> None:
        self._world.count("moved_entries_checked")
        if any(map(key.is_dropped_at, self._world.nodes.values())):
            return
        owed = self._without_late_arrivals(node, key, stored)
        if not any(
            self._keeps(datacenter, key, owed, majority_of) and self._keeps(datacenter, key, stored, lambda _: 1)
            for datacenter in self._world.config.datacenters
        ):
            violated("handover", f"{node.place.node} purges {key} {stored.vector}, which no other data center holds")

    def _without_late_arrivals(self, node: NodeView, key: Key, stored: Stored) -> Stored:
        served = self._served.get((node.place.node, key), stored.vector)
        others = [one.place for one in self._world.nodes.values() if one.place.datacenter != node.place.datacenter]
        # An intent has no origin, but comes with a dot that has one.
        foreign = intents.PREFIX, *(f"{name}." for place in others for name in (place.node, place.datacenter))
        before = {
            actor: min(last, served.get(actor, 0)) for actor, last in stored.vector.items() if actor.startswith(foreign)
        }
        return stored._replace(vector=stored.vector | before)

    def _note_arrival(self, node: NodeView, key: Key) -> None:
        topology, place = stored_topology(node), (node.place.node, key)
        if topology is None or self._homes.holding(topology, key.bucket).role != DRAINING:
            self._served.pop(place, None)
        elif place not in self._served:
            value = node.disk.visible(key.row)
            self._served[place] = {} if value is None else parse(value).vector

    def _keeps(self, datacenter: str, key: Key, stored: Stored, required: Callable[[int], int]) -> bool:
        """Tell whether enough replicas of a data center have an entry durably, and are not about to purge it."""

        def keeps(node: NodeView) -> bool:
            held = key.durable_on(node)
            has_all = descends(parse(held), stored) if held else not any(stored.vector.values()) and not stored.cloud
            return has_all and not self._homes.must_purge(node, key.bucket)

        return self._homes.has_quorum(datacenter, key, keeps, required)

    def drops(self, node: NodeView, row: bytes) -> bool:
        """Tell whether a node drops a row in this step."""
        return row in self._dropping.get(node.place.node, ())

    def committing(self, node: NodeView, batch: Batch) -> None:
        """Check the data rows of a batch."""
        if document := batch.get(rows.TOPOLOGY):
            for name, key in [*self._served]:  # a move that is reverted serves what has arrived
                if name == node.place.node and self._homes.holding(topology_in(document), key.bucket).role == SERVING:
                    del self._served[name, key]
        for row in self._dropping.get(node.place.node, ()):
            if batch.get(row) is not None:
                self._deleted(node, Key.stored(node, row))
        for row, value in batch.items():
            if row[:1] == b"d" and value is None:
                if row not in self._cleaned.get(node.place.node, ()):
                    self._deleted(node, Key.stored(node, row))
            elif row[:1] == b"d" and value is not None:
                key = Key.stored(node, row, batch)
                self._note_arrival(node, key)
                if node.core is not None and (before := node.disk.visible(row)) and parse(before).has_cutoffs:
                    self._had_cutoffs_ms[node.place.node, key] = node.core.parts.kernel.step.now.wall_ms
                if self._collected:
                    self._stored(node, key, parse(value))

    def _deleted(self, node: NodeView, key: Key) -> None:
        value = node.disk.visible(key.row)
        if value is None or value in self._collected.get(key, {}):
            return
        stored = parse(value)
        assert node.core is not None
        now = node.core.parts.replica.hybrid_now
        if stored.live(now):
            violated("safe-collection", f"{node.place.node} drops {key}, which is alive: {stored.live(now)}")
        if stored.has_cutoffs:
            violated("safe-collection", f"{node.place.node} drops {key} with a cutoff")
        for other in self._world.nodes.values():
            if not self._homes.must_purge(other, key.bucket) and (older := self._older_on(other, key, value)):
                story = f"{node.place.node} drops {key} {stored.vector}, but {other.place.node} has {older} on disk"
                violated("safe-collection", story)
        self._collected.setdefault(key, {})[value] = _Collected(self._world.now, now, stored)
        self._count(node.core.topology, key)

    def _older_on(self, node: NodeView, key: Key, tombstone: bytes) -> str:
        """Describe what a disk could bring back without a tombstone; return "" if there is nothing."""
        held = key.durable_on(node)
        is_home = node.place.node in self._homes.of(node.place.datacenter, key)
        if is_home and held is not None and not descends(parse(held), parse(tombstone)):
            return str(parse(held).vector)
        # A hint that refers to a newer entry, which was written after the node had agreed, brings nothing old back.
        has_newer = held not in (None, tombstone)
        return "a hint" if any(hint != REFERENCE or not has_newer for hint in key.hints_on(node)) else ""

    def _count(self, topology: Topology, key: Key) -> None:
        definition = definition_in(topology.buckets, key.bucket)
        self._world.count("collected_in_shared_bucket", key.bucket != DEFAULT_BUCKET)
        self._world.count("collected_after_drop", key.generation > 0)
        self._world.count("collected_after_change", definition is not None and definition.is_moved)

    def _stored(self, node: NodeView, key: Key, stored: Stored) -> None:
        for collected in self._collected.get(key, {}).values():
            # Values that had expired by then may return: readers do not see them, and they are collected again.
            back = [dot for dot in stored.live(collected.now) if has(collected.stored, dot)]
            if back and not self._forgetful.issuperset(self._world.nodes) and not self.excuses(node, key):
                violated(
                    "no-resurrection", f"{node.place.node} {key}: {back} came back after its tombstone was collected"
                )

    def lacks(self, datacenter: str, key: Key, wanted: Stored) -> bool:
        """Tell whether no majority of a data center has an entry. Nobody needs a collected tombstone."""
        return not self.is_gone(key, wanted) and not self._homes.majority_has(datacenter, key, wanted)

    def is_gone(self, key: Key, stored: Stored) -> bool:
        """Tell whether all that an entry has seen was collected, so that no disk needs to hold it."""
        collected = self._collected.get(key, {}).values()
        return any(descends(one.stored, stored) for one in collected)

    def are_gone(self, key: Key, dots: list[Dot]) -> bool:
        """Tell whether some dots of a key have all been collected."""
        collected = self._collected.get(key, {}).values()
        return all(any(has(one.stored, dot) for one in collected) for dot in dots)

    def remainder(self, key: Key, stored: Stored) -> Stored:
        """Return an entry without the parts of its context that were collected, which other entries may lack."""
        if key not in self._collected:
            return stored
        vector = {actor: last for actor, last in stored.vector.items() if not self.are_gone(key, [(actor, last)])}
        return stored._replace(
            vector=vector, cloud=frozenset(dot for dot in stored.cloud if not self.are_gone(key, [dot]))
        )

    def dots_gone(self, node: NodeView, key: Key) -> frozenset[Dot]:
        """Return all dots of a key that have been collected, or that a node collects in this step."""
        gone = [one.stored for one in self._collected.get(key, {}).values()]
        if self.drops(node, key.row) and (value := node.disk.visible(key.row)) is not None:
            gone.append(parse(value))
        return frozenset(dot for stored in gone for dot in dots_of(_union({}, stored)))

    def completed(self, operation: Operation) -> Operation:
        """Return a read with the contexts of collected tombstones added, any other operation as it is."""
        if operation.context is None or operation.outcome != "ok":
            return operation
        row = rows.data_row(storage_key_of(identity_of("default", operation.type, operation.key)))
        for at_s, _, stored in self._collected.get(Key(row, 0), {}).values():
            if at_s <= operation.ended:
                timestamp = operation.timestamp
                if not operation.values:
                    timestamp = max(timestamp, stored.newest)
                operation = replace(operation, context=_union(operation.context or {}, stored), timestamp=timestamp)
        return operation


def _union(context: Context, stored: Stored) -> Context:
    """Return the union of a reader's context and the context of an entry."""
    runs = {actor: max(run[0], stored.vector.get(actor, 0)) for actor, run in context.items()}
    runs |= {actor: counter for actor, counter in stored.vector.items() if actor not in runs}
    more = {(actor, counter) for actor, run in context.items() for counter in run[1:]} | stored.cloud
    union: Context = {}
    for actor in sorted({*runs, *(actor for actor, _ in more)}):
        run = runs.get(actor, 0)
        beyond = sorted(counter for other, counter in more if other == actor and counter > run)
        while beyond and beyond[0] == run + 1:
            run = beyond.pop(0)
        union[actor] = [run, *beyond]
    return union
