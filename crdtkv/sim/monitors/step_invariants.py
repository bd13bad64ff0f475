"""What holds at every step of a node, apart from what other monitors check.

- `unique-dots`: a node takes a new incarnation only when its disk has lost data.
- `monotonic-context`: a replica's context for a key never shrinks, unless its tombstone is collected.
- `outbox`: a write is in the same batch as its outbox row, and the row is deleted only when a majority in every other
  data center has the write durably, or the data center is marked for a comparison; the mark is cleared only when a
  majority there has all writes durably.
- `bounds`: the outbox, the hints and the table of calls stay within their limits; a full disk stores no entry; no
  timestamp moves a clock farther ahead than allowed.
- Placement: a node stores an entry only if it is a home replica of the key.
- `stream-ack`: a stream message is acknowledged only when a majority of the home replicas has all of it durably, or
  when it was sent under a fence that the node refuses.
- `hint-delivery`: a hint is deleted only when its target has the entry of the hint durably.

`outbox`, `stream-ack` and `hint-delivery` exempt a collected tombstone, which a replica does not store again.
"""

import cbor2

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.node.attempts import settling
from crdtkv.node.handoff.hint_delivery import BATCH_HINTS
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import DiskSpace, Event
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.writes import MadeOperation
from crdtkv.ring.token import identity_in, storage_key_of
from crdtkv.sim.monitors.collecting import Collecting
from crdtkv.sim.monitors.home_replicas import HomeReplicas
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.plan.bucket_changes import is_changing
from crdtkv.sim.world.stored import Stored, descends, has, parse, violated
from crdtkv.sim.world.stream import UNFINISHED_MAX
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows
from crdtkv.storage.memory import Batch


class StepInvariants(Monitor):
    """Checks every step and every batch of every node."""

    def __init__(self, world: WorldView, homes: HomeReplicas, collecting: Collecting) -> None:
        super().__init__(world)
        self._homes = homes
        self._collecting = collecting
        #: By node and data row: the last dot that the node made for the key.
        self._made: dict[tuple[str, bytes], Dot] = {}
        #: In the same way: the incarnation that owes that dot an outbox row; None if it made it as a fallback replica.
        self._owed_by: dict[tuple[str, bytes], int | None] = {}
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
        self._made.pop((node.place.node, rows.data_row(storage_key)), None)

    def _wrote(self, node: NodeView, key: PlacedKey, dot: Dot) -> None:
        assert node.core is not None
        parts, made = node.core.parts, (node.place.node, rows.data_row(key.storage_key))
        self._made[made] = dot
        self._owed_by[made] = parts.replica.incarnation if parts.kernel.cluster.is_home(key.shard) else None

    def stepping(self, node: NodeView, events: list[Event]) -> None:
        """Note whether the disk is full throughout this step."""
        assert node.core is not None
        if node.core.parts.replica.entries.has_disk_space or any(type(event) is DiskSpace for event in events):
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

    def acknowledged(self, node: NodeView, payload: bytes) -> None:
        """Check that the entries of a stream message are durable."""
        sent_under, entries = _entries_in(payload)
        row = node.disk.visible(rows.FENCE) or b""
        is_known, fence = len(row) == 8, int.from_bytes(row[-8:], "big")
        if entries and (sent_under + 1 < fence if is_known else sent_under > 0):
            self._world.count("old_batches_refused")
            return
        if self._loses_data:
            return
        for identity, entry in entries:
            self._world.count("applied_entries_checked")
            data_row = rows.data_row(storage_key_of(identity))
            if not is_changing(identity) and self._lacks(node.place.datacenter, data_row, parse(entry)):
                violated("stream-ack", f"{node.place.node} acknowledged {identity!r}, which no majority has")

    def committing(self, node: NodeView, batch: Batch) -> None:
        """Check the rows of a batch before it is applied."""
        for row, value in batch.items():
            if row[:1] == b"d" and value is not None:
                if node.place.node in self._full:
                    violated("bounds", f"{node.place.node} stores {row!r} on a full disk")
                self._entry(node, batch, row, value)
            elif row[:1] == b"o" and value is None:
                self._outbox_row_deleted(node, batch, row)
            elif row[:1] == b"h" and value is None:
                self._hint_deleted(node, row)
            elif row.startswith(rows.COMPARE_RANGE[0]):
                self._mark_changed(node, batch, row, value)

    def _entry(self, node: NodeView, batch: Batch, row: bytes, value: bytes) -> None:
        stored = parse(value)
        before_bytes = node.disk.visible(row)
        before = parse(before_bytes) if before_bytes is not None else None
        if before is not None and not descends(stored, before) and not self._collecting.drops(node, row):
            violated("monotonic-context", f"{node.place.node} {row!r}: {stored.vector} after {before.vector}")
        if node.place.node not in self._homes.of(node.place.datacenter, row) and before is None:
            violated("placement", f"{node.place.node} stores {row!r}, and is no home replica of it")
        dot = self._made.get((node.place.node, row))
        is_own = dot is not None and has(stored, dot) and (before is None or not has(before, dot))
        is_owed = (
            is_own
            and node.core is not None
            and self._owed_by[node.place.node, row] == node.core.parts.replica.incarnation
        )
        if is_owed and self._holders(node):
            is_given_up = all(_is_marked(node, batch, peer) for peer in self._holders(node))
            if not is_given_up and not self._is_in_outbox(node, batch, row):
                violated("outbox", f"{node.place.node} wrote {row!r} {dot} without an outbox row")

    def _outbox_row_deleted(self, node: NodeView, batch: Batch, outbox_row: bytes) -> None:
        """Check the deletion of an outbox row: all other data centers must have the write of the row."""
        key = node.disk.visible(outbox_row)
        if self._loses_data or node.core is None or key is None:
            return
        row = rows.data_row(key)
        if self._is_in_outbox(node, batch, row):
            return
        own = self._own(node, row, batch.get(row) or node.disk.visible(row))
        if own is None:
            return
        for peer in self._holders(node):
            if not _is_marked(node, batch, peer) and self._lacks(peer, row, own):
                violated(
                    "outbox", f"{node.place.node} drops the outbox row of {row!r} {own.vector}, which {peer} lacks"
                )

    def _mark_changed(self, node: NodeView, batch: Batch, mark: bytes, value: bytes | None) -> None:
        """Check that a mark is cleared only when the data center has all writes of this node without an outbox row."""
        if value is not None:
            self._world.count("comparisons_marked")
            return
        if self._loses_data or node.core is None:
            return
        self._world.count("comparisons_done")
        peer = rows.compared_in(mark)
        if peer not in self._holders(node):
            return
        for row, _ in node.disk.committed(*rows.DATA_RANGE):
            stored = node.disk.visible(row)
            if stored is None or row in batch or self._is_in_outbox(node, batch, row):
                continue
            own = self._own(node, row, stored)
            if own is None:
                continue  # a write of another node, which has it in its outbox
            cluster = node.core.parts.kernel.cluster
            if not cluster.is_home(cluster.shards.shard_of(rows.storage_key_in(row))):
                continue  # the node that took the shard over has set a mark of its own
            if self._lacks(peer, row, own):
                violated("outbox", f"{node.place.node} has compared all with {peer}, which lacks {row!r} {own.vector}")

    def _lacks(self, datacenter: str, row: bytes, wanted: Stored) -> bool:
        """Tell whether a data center needs an entry and no majority has it. Nobody needs a collected tombstone."""
        is_collected = self._collecting.is_gone(identity_in(rows.storage_key_in(row)), wanted)
        return not is_collected and not self._homes.majority_has(datacenter, row, wanted)

    def _own(self, node: NodeView, row: bytes, value: bytes | None) -> Stored | None:
        """Return an entry that has seen all writes of a node that its entry has seen; None if it has written none."""
        dot = self._made.get((node.place.node, row))
        if dot is None or value is None:
            return None
        return Stored({dot.actor: parse(value).vector.get(dot.actor, 0)}, frozenset(), b"", [])

    def _holders(self, node: NodeView) -> list[str]:
        """Return the other data centers that hold the keys, as far as a node knows them."""
        assert node.core is not None
        return [name for name in node.core.peers if name in self._world.plan.holders]

    def _hint_deleted(self, node: NodeView, row: bytes) -> None:
        """Check the deletion of a hint: its target must have the entry of the hint."""
        value = node.disk.visible(row)
        if self._loses_data or value is None:
            return
        storage_key, target = rows.hint_in(row)
        data_row = rows.data_row(storage_key)
        wanted = value[1:] or node.disk.visible(data_row)
        held = self._world.nodes[target].disk.durable(data_row)
        if target not in self._homes.newest(node.place.datacenter, data_row):
            return  # the ring has changed, and the hint is stored for the present home replicas
        if wanted is not None and not value[1:]:
            return  # a reference is to the present entry, which may have grown since it was sent
        if wanted is None or self._collecting.is_gone(identity_in(storage_key), parse(wanted)):
            return  # a target ignores a tombstone that it has just dropped
        if held is None or not descends(parse(held), parse(wanted)):
            violated("hint-delivery", f"{node.place.node} drops a hint for {target}, which lacks {data_row!r}")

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


def _entries_in(payload: bytes) -> tuple[int, list[tuple[bytes, bytes]]]:
    """Return the fence of a batch, its identities and entries. Junk has none; nodes acknowledge it, too."""
    try:
        _, _, [[_, _, _, batch, fence]] = cbor2.loads(payload)
        return fence, [(identity, entry) for _, identity, entry in batch]
    except (ValueError, TypeError, cbor2.CBORError):
        return 0, []
