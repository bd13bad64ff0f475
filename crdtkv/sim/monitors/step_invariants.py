"""What holds at every step of a node, apart from what other monitors check.

- `unique-dots`: a node takes a new incarnation only when its disk has lost data.
- `monotonic-context`: a replica's context for a key never shrinks, unless its tombstone is collected.
- `outbox`: a write is in the same batch as its outbox row, and the row is deleted only when a majority in every other
  data center has the write durably, or the data center is marked for a comparison; the mark is cleared only when a
  majority there has all writes durably.
- `bounds`: the outbox, the hints and the table of calls stay within their limits; a disk whose reserve is spent stores
  no entry; no timestamp moves a clock farther ahead than allowed.
- Placement: a node stores an entry only if it is a home replica of the key.
- `hint-delivery`: a hint is deleted only when its target has the entry of the hint durably.

`outbox` and `hint-delivery` exempt a collected tombstone, which a replica does not store again. They end for a node
when the bucket is dropped or leaves its data center, and a write is not owed to a data center that the bucket has left
or reached since. `handover` checks those moves (`collecting`).
"""

from typing import NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.node.attempts import settling
from crdtkv.node.handoff.hint_delivery import BATCH_HINTS
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import DiskSpace, Event
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.writes import MadeOperation
from crdtkv.ring.catalog import NONE
from crdtkv.ring.topology import Topology
from crdtkv.sim.monitors.collecting import Collecting
from crdtkv.sim.monitors.home_replicas import HomeReplicas
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.generations import Key, emptied_by, stored_topology, topology_in, topology_of
from crdtkv.sim.world.stored import Stored, descends, has, parse, violated
from crdtkv.sim.world.stream import UNFINISHED_MAX
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows
from crdtkv.storage.memory import Batch
from crdtkv.storage.patching import MARK


class _Write(NamedTuple):
    """The last write that a node has made of a key.

    `owed_by` is the incarnation that owes it an outbox row, None for a fallback replica. `owed_to` are the data centers
    that have held its bucket ever since.
    """

    dot: Dot
    owed_by: int | None
    owed_to: set[str]


class StepInvariants(Monitor):
    """Checks every step and every batch of every node."""

    def __init__(self, world: WorldView, homes: HomeReplicas, collecting: Collecting) -> None:
        super().__init__(world)
        self._homes = homes
        self._collecting = collecting
        self._made: dict[str, dict[Key, _Write]] = {name: {} for name in world.nodes}
        self._highest_wall_ms: dict[str, int] = {}
        #: The nodes whose disk is full throughout their present step.
        self._full: set[str] = set()
        limits, geo = world.config.limits, world.config.geo
        peers = len(world.config.datacenters) - 1
        keys = len(world.plan.keys)
        # Besides clients' requests these are calls: an anti-entropy exchange, a collection round, a batch of hints,
        # unsettled offers, and the entries of other data centers, of which a node fetches a bounded number.
        self._calls_max = limits.calls_in_flight_max + 2 + BATCH_HINTS + min(keys, settling.CALLS_MAX)
        self._calls_max += UNFINISHED_MAX * min(geo.batch_max, keys) * peers
        self._hints_max = world.config.handoff.hints_max
        self._outbox_max = geo.outbox_max

    def lost_data(self, node: NodeView, reason: str) -> None:
        """Check that a disk has lost data."""
        if not self._loses_data:
            violated("unique-dots", f"{node.place.node} took a new incarnation for no reason: {reason}")

    def made(self, node: NodeView, key: PlacedKey, operation: MadeOperation) -> None:
        """Note an operation of a client."""
        self._wrote(node, key, operation.event.dot)

    def superseded(self, node: NodeView, key: PlacedKey, before: HybridTimestamp, dot: Dot, _: CausalContext) -> None:
        """Note an operation that has dropped older versions."""
        self._wrote(node, key, dot)

    def dropping(self, node: NodeView, storage_key: bytes) -> None:
        """Forget the writes of a key whose tombstone a node drops."""
        self._made[node.place.node].pop(Key.stored(node, rows.data_row(storage_key)), None)

    def _wrote(self, node: NodeView, key: PlacedKey, dot: Dot) -> None:
        assert node.core is not None
        parts, written = node.core.parts, Key.at(node, key.identity)
        owed_by = parts.replica.incarnation if parts.kernel.cluster.is_home(key.shard) else None
        holders = self._homes.holders(node.core.topology, written.bucket)
        self._made[node.place.node][written] = _Write(dot, owed_by, holders)

    def stepping(self, node: NodeView, events: list[Event]) -> None:
        """Note whether the disk is full throughout this step."""
        assert node.core is not None
        if node.core.parts.replica.entries.takes_removals or any(type(event) is DiskSpace for event in events):
            self._full.discard(node.place.node)
        else:
            self._full.add(node.place.node)

    def stepped(self, node: NodeView, events: list[Event], effects: Effects) -> None:
        """Check the limits and the clock of a node after a step."""
        core, name = node.core, node.place.node
        assert core is not None
        if len(core.parts.outbox) > self._outbox_max:
            violated("bounds", f"{name} has {len(core.parts.outbox)} outbox rows of {self._outbox_max}")
        if len(core.parts.kernel.calls) > self._calls_max:
            violated("bounds", f"{name} has {len(core.parts.kernel.calls)} calls in flight of {self._calls_max}")
        # After a change of the ring, the hint of one node is replaced by one for each new home replica.
        topology = core.topology
        hints_max = self._hints_max * (len(topology.nodes) if topology.ring_version else 1)
        if len(core.parts.hints) > hints_max:
            violated("bounds", f"{name} keeps {len(core.parts.hints)} hints of {hints_max}")
        highest = max(self._highest_wall_ms.get(name, 0), core.parts.kernel.step.now.wall_ms)
        self._highest_wall_ms[name] = highest
        if core.parts.replica.clock.last >> 16 > highest + core.parts.replica.clock.max_drift_ms:
            violated("bounds", f"the clock of {name} followed a timestamp from the far future")
        if core.parts.kernel.step.stats.counters.get("junk_messages"):
            violated("wire", f"{name} cannot read what another node sent: {effects.notes}")
        if core.parts.kernel.step.stats.counters.get("refusals_unanswered"):
            violated("progress", f"{name} has refused a request without answering it: {effects.notes}")

    def committing(self, node: NodeView, batch: Batch) -> None:
        """Check the rows of a batch before it is applied."""
        if document := batch.get(rows.TOPOLOGY):
            self._follow(node, topology_in(document))
        for row, value in batch.items():
            if row[:1] == b"d" and value is not None:
                if node.place.node in self._full:
                    violated("bounds", f"{node.place.node} stores {row!r} on a full disk")
                is_low = node.core is not None and not node.core.parts.replica.entries.has_disk_space
                if is_low and value[:1] != MARK and not parse(value).live(0):
                    self._world.count("deletes_on_full_disks")
                self._entry(node, batch, row, value)
            elif row[:1] == b"o" and value is None:
                self._outbox_row_deleted(node, batch, row)
            elif row[:1] == b"h" and value is None:
                self._hint_deleted(node, row)
            elif row.startswith(rows.COMPARE_RANGE[0]):
                self._mark_changed(node, batch, row, value)

    def _follow(self, node: NodeView, topology: Topology) -> None:
        """Release a node from what it owes of buckets that were dropped or have moved."""
        before = stored_topology(node)
        for key, write in self._made[node.place.node].items():
            is_given_up = emptied_by(topology, key.bucket) > emptied_by(before, key.bucket)
            write.owed_to.intersection_update(() if is_given_up else self._homes.holders(topology, key.bucket))

    def _entry(self, node: NodeView, batch: Batch, row: bytes, value: bytes) -> None:
        key, stored = Key.stored(node, row, batch), parse(value)
        before_bytes = node.disk.visible(row)
        before = parse(before_bytes) if before_bytes is not None else None
        if before is not None and not descends(stored, before) and not self._collecting.drops(node, row):
            violated("monotonic-context", f"{node.place.node} {row!r}: {stored.vector} after {before.vector}")
        if before is None and not self._is_home(node, key):
            violated("placement", f"{node.place.node} stores {key}, and is no home replica of it")
        write = self._made[node.place.node].get(key)
        if write is None or node.core is None or write.owed_by != node.core.parts.replica.incarnation:
            return
        if has(stored, write.dot) and (before is None or not has(before, write.dot)):
            is_given_up = all(_is_marked(node, batch, peer) for peer in self._receivers(node, key))
            if not is_given_up and not self._is_in_outbox(node, batch, row):
                violated("outbox", f"{node.place.node} wrote {key} {write.dot} without an outbox row")

    def _is_home(self, node: NodeView, key: Key) -> bool:
        """Tell whether a node is a home replica, and knew its data center to hold the bucket in this step.

        A change of the ring does not wait for a node that has no part in it, so that node's document may be any number
        of steps behind. It then goes by its own.
        """
        known = [one for one in (stored_topology(node), topology_of(node)) if one is not None]
        is_here = any(self._homes.holding(topology, key.bucket).role != NONE for topology in known)
        if is_here and node.place.node in self._homes.of(node.place.datacenter, key):
            return True
        in_use = topology_of(node)
        return in_use is not None and self._homes.is_home_by(in_use, key, node.place.node)

    def _outbox_row_deleted(self, node: NodeView, batch: Batch, outbox_row: bytes) -> None:
        """Check the deletion of an outbox row: all other data centers must have the write of the row."""
        storage_key = node.disk.visible(outbox_row)
        if self._loses_data or node.core is None or storage_key is None:
            return
        row = rows.data_row(storage_key)
        key = Key.stored(node, row)
        if self._is_in_outbox(node, batch, row):
            return
        own = self._own(node, key, batch.get(row) or node.disk.visible(row))
        if own is None:
            return
        for peer in self._receivers(node, key):
            if _is_marked(node, batch, peer) or not self._collecting.lacks(peer, key, own):
                continue
            if not self._successor_is_marked(node, key, peer):
                violated("outbox", f"{node.place.node} drops the outbox row of {key} {own.vector}, which {peer} lacks")

    def _successor_is_marked(self, node: NodeView, key: Key, peer: str) -> bool:
        """Tell whether a node is no replica any more, and one that is has still to compare with a data center."""
        assert node.core is not None
        cluster = node.core.parts.kernel.cluster
        homes = cluster.replicas(cluster.shards.shard_of(key.storage_key))
        return cluster.node not in homes and any(_is_marked(self._world.nodes[name], {}, peer) for name in homes)

    def _mark_changed(self, node: NodeView, batch: Batch, mark: bytes, value: bytes | None) -> None:
        """Check that a mark is cleared only when the data center has all writes of this node without an outbox row."""
        if value is not None:
            self._world.count("comparisons_marked")
            return
        if self._loses_data or node.core is None:
            return
        self._world.count("comparisons_done")
        peer = rows.compared_in(mark)
        for row, _ in node.disk.committed(*rows.DATA_RANGE):
            key, stored = Key.stored(node, row), node.disk.visible(row)
            if stored is None or row in batch or self._is_in_outbox(node, batch, row):
                continue
            own = self._own(node, key, stored)
            if own is None:
                continue  # a write of another node, which has it in its outbox
            cluster = node.core.parts.kernel.cluster
            if not cluster.is_home(cluster.shards.shard_of(rows.storage_key_in(row))):
                continue  # the node that took the shard over has set a mark of its own
            if peer in self._receivers(node, key) and self._collecting.lacks(peer, key, own):
                violated("outbox", f"{node.place.node} has compared all with {peer}, which lacks {key} {own.vector}")

    def _own(self, node: NodeView, key: Key, value: bytes | None) -> Stored | None:
        """Return an entry that has seen all writes of a node that its entry has seen; None if it has written none."""
        write = self._made[node.place.node].get(key)
        if write is None or value is None:
            return None
        actor = write.dot.actor
        return Stored({actor: parse(value).vector.get(actor, 0)}, frozenset(), b"", [])

    def _receivers(self, node: NodeView, key: Key) -> list[str]:
        """Return the other data centers to which a node owes its last write of a key, as far as it knows them."""
        assert node.core is not None
        return [name for name in node.core.peers if name in self._made[node.place.node][key].owed_to]

    def _hint_deleted(self, node: NodeView, row: bytes) -> None:
        """Check the deletion of a hint: its target must have the entry of the hint."""
        value = node.disk.visible(row)
        if self._loses_data or value is None:
            return
        storage_key, target = rows.hint_in(row)
        key = Key.stored(node, rows.data_row(storage_key))
        if self._homes.must_purge(node, key.bucket):
            return
        wanted = value[1:] or node.disk.visible(key.row)
        held = key.durable_on(self._world.nodes[target])
        if target not in self._homes.newest(node.place.datacenter, key):
            return  # the ring has changed, and the hint is stored for the present home replicas
        if wanted is not None and not value[1:]:
            return  # a reference is to the present entry, which may have grown since it was sent
        if wanted is None or self._collecting.is_gone(key, parse(wanted)):
            return  # a target ignores a tombstone that it has just dropped
        if held is None or not descends(parse(held), parse(wanted)):
            violated("hint-delivery", f"{node.place.node} drops a hint for {target}, which lacks {key}")

    def _is_in_outbox(self, node: NodeView, batch: Batch, row: bytes) -> bool:
        """Tell whether a key is in the outbox after this batch."""
        key = rows.storage_key_in(row)
        if any(value == key for outbox_row, value in batch.items() if outbox_row[:1] == b"o"):
            return True
        stored = node.disk.committed(*rows.OUTBOX_RANGE)
        return any(value == key and batch.get(outbox_row, b"") is not None for outbox_row, value in stored)


def _is_marked(node: NodeView, batch: Batch, datacenter: str) -> bool:
    """Tell whether a node has still to compare its entries with a data center after this batch."""
    row = rows.compare_row(datacenter)
    return batch[row] is not None if row in batch else node.disk.visible(row) is not None
