"""`Removals`: a node removes an expired entry only when that is certain to destroy nothing (`expiry`).

- Readers at that node see nothing of it.
- If that node made the write that lasts longest, its time to live has passed in virtual time, whatever the clocks did.
- The node has seen all that any home replica, in any data center, had on its disk when that time to live ended.

And pruning changes nothing that readers see, and takes a removal only if every home replica has seen it. A node
voids a value only when a time to live that it has set has passed in virtual time. For other values than its increments
and `lww` fields, that is the time that was left when it stored the write, and the third rule holds too.

A search for erasure (`upkeep.leftovers`) may find values of any node. The first and third rule hold for these, and
their times to live have passed unless a clock is off by more than the search waits.

A sole node that has restarted may also rely on the time that an earlier process has reached.
"""

from collections.abc import Iterator

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms, wall_ms_of
from crdtkv.crdt.cutoffs import covered_by, cutoff_of
from crdtkv.crdt.deltas import PRUNE, VOID
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.traces import expiring_writes, lasting_removals
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.writes import MadeOperation
from crdtkv.sim.monitors.collecting import Collecting
from crdtkv.sim.monitors.home_replicas import HomeReplicas
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.generations import Key
from crdtkv.sim.world.stored import Stored, descends, has, parse, violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows
from crdtkv.storage.memory import Batch


class Removals(Monitor):
    """The writes with a time to live of one run, and their removals."""

    def __init__(self, world: WorldView, homes: HomeReplicas, collecting: Collecting) -> None:
        super().__init__(world)
        self._homes = homes
        self._collecting = collecting
        #: By node, key and expiry: when the time to live of a write ends in virtual time.
        self._ends_s: dict[tuple[str, Key, int], float] = {}
        #: By key: when which node has made which entry durable.
        self._durable: dict[Key, list[tuple[float, NodeView, bytes]]] = {}
        #: By node and key: when, and at which agreed time, it has replaced which entry by which.
        self._stored: dict[tuple[str, Key], list[tuple[float, int, bytes | None, bytes | None]]] = {}
        #: By process: the latest agreed time at which it has committed.
        self._reached_ms: dict[NodeCore, int] = {}
        #: By process and counter: its number of removals. A node counts one just before it makes it.
        self._counted: dict[tuple[NodeCore, str], int] = {}

    def durable(self, node: NodeView, batch: Batch) -> None:
        """Note the entries of a batch."""
        for row, value in batch.items():
            if rows.is_data(row) and value is not None:
                self._durable.setdefault(Key.synced(node, row, batch), []).append((self._world.now, node, value))

    def committing(self, node: NodeView, batch: Batch) -> None:
        """Note the clock by which a node has stored a batch."""
        if node.core is not None:
            wall_ms = node.core.parts.kernel.step.now.wall_ms
            self._reached_ms[node.core] = max(wall_ms, self._reached_ms.get(node.core, 0))
            for row, value in batch.items():
                if rows.is_data(row):
                    at = node.place.node, Key.stored(node, row)
                    self._stored.setdefault(at, []).append((self._world.now, wall_ms, node.disk.visible(row), value))

    def made(self, node: NodeView, key: PlacedKey, operation: MadeOperation) -> None:
        """Note a write with a time to live, or check a removal."""
        self._made(node, Key.at(node, key.identity), operation)

    def _made(self, node: NodeView, key: Key, operation: MadeOperation) -> None:
        name, is_leftover = node.place.node, self._has_counted(node, "leftovers_removed")
        if operation.operation in (PRUNE, VOID):
            self._check_pruning(name, key, operation)
        if is_leftover:
            self._check_leftovers(name, key, operation)
        elif operation.operation == VOID and operation.seen is not None:
            for dot in operation.seen.dots():
                self._check_voiding(name, key, operation, dot)
        if operation.ttl_ms:
            self._note_ends(name, key, operation)
        if not self._has_counted(node, "expired_values_dropped"):
            return
        stored = parse(operation.stored.to_bytes())
        if stored.live(operation.now):
            violated("expiry", f"{name} removes {key}, of which readers see {stored.live(operation.now)}")
        end_s = self._ends_s.get((name, key, operation.stored.expires_at or 0))
        if end_s is None or is_leftover or self._was_reached_alone(name, operation.stored.expires_at or 0):
            return
        if self._world.now < end_s - 0.25:  # clocks drift by up to 5% of at most 5 s
            violated("expiry", f"{name} removes {key} {end_s - self._world.now:.3f} s before its time")
        if not self._loses_data:
            self._has_seen_all(name, key, stored, end_s - 0.25)

    def _note_ends(self, name: str, key: Key, operation: MadeOperation) -> None:
        expires_at = operation.now + from_wall_ms(operation.ttl_ms)
        self._ends_s[name, key, expires_at] = self._world.now + operation.ttl_ms / 1000
        if operation.operation == "set" or "set" in operation.arguments:  # an extreme takes over a later expiry
            for at in operation.stored.own_expiries.values():
                if at > expires_at:
                    self._ends_s.setdefault((name, key, at), self._world.now + wall_ms_of(at - operation.now) / 1000)

    def _has_counted(self, node: NodeView, counter: str) -> bool:
        """Return whether a counter has risen for the operation that a node makes now; ask once for each."""
        assert node.core is not None
        before = self._counted.get((node.core, counter), 0)
        self._counted[node.core, counter] = node.core.stats.counters.get(counter, 0)
        return self._counted[node.core, counter] != before

    def _check_leftovers(self, name: str, key: Key, operation: MadeOperation) -> None:
        before, plan = operation.stored, self._world.plan
        if plan.has_jumping_clocks or 2 * plan.weather.clock_offset_s > plan.shape.gc_grace_s:
            return
        expiries = {at for dot, at in before.expiries.items() if operation.seen is None or dot in operation.seen}
        ends_s = [end_s for (_, of, at), end_s in self._ends_s.items() if of == key and at in expiries]
        end_s = max(ends_s, default=0.0) - 0.25
        if self._world.now < end_s:
            violated("expiry", f"{name} removes leftovers of {key} {end_s - self._world.now:.3f} s before their time")
        if not self._loses_data:
            self._has_seen_all(name, key, parse(before.to_bytes()), end_s)

    def _check_pruning(self, name: str, key: Key, operation: MadeOperation) -> None:
        before, pruned = operation.stored, operation.seen
        assert pruned is not None
        stored = parse(before.to_bytes())
        after = parse(before.delta(operation.operation, [], operation.event, pruned, now=operation.now).to_bytes())
        if stored.live(operation.now) != after.live(operation.now):
            violated("expiry", f"{name} prunes {key}, and readers see {after.live(operation.now)} afterwards")
        if operation.operation == VOID or self._loses_data:
            return
        removals = [dot for dots in lasting_removals(before) for dot in dots if dot in pruned]
        for _, other, theirs in self._held_at_home(name, key):
            if not descends(stored, theirs) and not all(has(theirs, dot) for dot in removals):
                violated("expiry", f"{name} prunes removals of {key} without having seen a concurrent write at {other}")

    def _check_voiding(self, name: str, key: Key, operation: MadeOperation, dot: Dot) -> None:
        before = operation.stored
        own = before.own_expiries.get(dot)
        cutoff = cutoff_of(before.cutoffs) if dot in covered_by(before.cutoffs) else None
        is_traced = dot in expiring_writes(before, operation.event.dot.actor)
        expiries = [at for at in (own, cutoff) if at is not None and (name, key, at) in self._ends_s]
        if not expiries:
            violated("expiry", f"{name} voids a value of {key} whose expiry it has not set")
        if self._was_reached_alone(name, min(expiries)):
            return
        end_s = min(
            self._ends_s[name, key, at] if is_traced and at == own else self._stored_end_s(name, key, at)
            for at in expiries
        )
        if self._world.now < end_s - 0.25:
            violated("expiry", f"{name} voids a value of {key} {end_s - self._world.now:.3f} s before its time")
        if not is_traced and not self._loses_data:
            self._has_seen_all(name, key, parse(before.to_bytes()), end_s - 0.25)

    def _stored_end_s(self, name: str, key: Key, expires_at: int) -> float:
        """Return when a time to live ends; sooner if its node's time has jumped between the write and its commit."""
        end_s = self._ends_s[name, key, expires_at]
        for at_s, wall_ms, before, after in self._stored[name, key]:
            if _has_expiry(after, expires_at) and not _has_expiry(before, expires_at):
                end_s = min(end_s, at_s + (wall_ms_of(expires_at) - wall_ms) / 1000)
        return end_s

    def _was_reached_alone(self, name: str, expires_at: int) -> bool:
        """Return whether a node has no others, and an expiry had passed for one of its earlier processes."""
        core = self._world.nodes[name].core
        assert core is not None
        earlier = [one for one in self._reached_ms if one is not core and one.parts.kernel.cluster.node == name]
        is_sole = len(core.topology.nodes) == 1 and not core.peers
        return is_sole and any(self._reached_ms[one] >= wall_ms_of(expires_at) for one in earlier)

    def _has_seen_all(self, name: str, key: Key, stored: Stored, until_s: float) -> None:
        for at_s, other, theirs in self._held_at_home(name, key):
            if at_s < until_s and not descends(stored, theirs):
                violated("expiry", f"{name} removes {key} without having seen what {other} had before it expired")

    def _held_at_home(self, name: str, key: Key) -> Iterator[tuple[float, str, Stored]]:
        """Yield when which home replica that a node knows of has made which entry durable, less what was collected."""
        core = self._world.nodes[name].core
        assert core is not None
        for at_s, holder, entry in self._durable.get(key, ()):
            datacenter, other = holder.place.datacenter, holder.place.node
            is_known = datacenter in core.peers or datacenter == core.topology.datacenter
            if is_known and other in self._homes.newest(datacenter, key):
                yield at_s, other, self._collecting.remainder(key, parse(entry))


def _has_expiry(encoded: bytes | None, expires_at: int) -> bool:
    if encoded is None:
        return False
    entry = Entry.from_bytes(encoded)
    return expires_at in entry.own_expiries.values() or any(one.at == expires_at for one in entry.cutoffs.values())
