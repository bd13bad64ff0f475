"""The bucket that users share (`plan.uses`), checked on the disks, and the definitions that nodes have had of it.

- `generation`: a disk stores only members that were written in the generation for which it was last emptied.
- `catalog`: in the end, all nodes have every definition that any of them had durably.
- `placement`: in the end, the home replicas of a key by that definition hold equal entries, and no other disk does.
"""

from collections.abc import Iterator

from crdtkv.crdt.deltas import SEQUENCE
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import Event, Received
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.writes import MadeOperation
from crdtkv.ring.catalog import FILLING, Definition, definition_in, options_of
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.moves import unfinished
from crdtkv.ring.token import partition_in
from crdtkv.ring.topology import Topology
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.plan.bucket_changes import CHANGING_BUCKET
from crdtkv.sim.plan.uses import GROWING
from crdtkv.sim.world.generations import Key, bucket_of, emptied_on, emptied_row, topology_in
from crdtkv.sim.world.shown import member_added_by, members_in
from crdtkv.sim.world.stored import parse, violated
from crdtkv.sim.world.unconfirmed_time import UnconfirmedTime
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows
from crdtkv.storage.memory import Batch
from crdtkv.wire.conditional_messages import ConditionalRequest


class ChangingBucket(Monitor):
    """What the disks hold of the bucket."""

    def __init__(self, world: WorldView) -> None:
        super().__init__(world)
        self._name = world.plan.bucket
        self._emptied = emptied_row(self._name)
        #: By member: the generations in which a node has written it; several if its client has retried.
        self.generations: dict[str, set[int]] = {}
        self.unconfirmed_time = UnconfirmedTime()
        #: By data center: when one of its nodes last forwarded requests because it was being filled.
        self.filling_s: dict[str, float] = {}
        self._filling: set[str] = set()
        #: By identity: when a conditional write last tried to supersede the decisions of two data centers at once.
        self.contested_s: dict[bytes, float] = {}
        self._adopted: dict[Definition, None] = {}
        self._in_use: dict[Definition, None] = {}
        #: By node: its topology, and the generation that it would have after a power loss.
        self._topology_of: dict[str, Topology] = {}
        self._durable_generations: dict[str, int] = {}
        configured = world.config.buckets.get(self._name)
        if configured is not None:
            options = options_of({"conditional_datacenter": configured.conditional_datacenter}, 0)
            self._in_use[Definition(self._name, 0, options)] = None

    def stepped(self, node: NodeView, events: list[Event], effects: Effects) -> None:
        """Note the definition that a node uses, and contested keys."""
        assert node.core is not None
        self.unconfirmed_time.stepped(node, self._world.now)
        for message in (one for event in events if isinstance(event, Received) for one in event.messages):
            if isinstance(message, ConditionalRequest) and len({*message.expected[:-1:2]}) > 1:
                self.contested_s[message.identity] = self._world.now
        topology, datacenter, name = node.core.topology, node.place.datacenter, node.place.node
        if name in self._filling:
            self.filling_s[datacenter] = self._world.now
        if self._topology_of.get(name) is not topology:
            self._topology_of[name] = topology
            self._filling.discard(name)
            if (definition := _definition_in(topology)) is not None:
                self._in_use[definition] = None
            held = definition_in(topology.buckets, CHANGING_BUCKET)
            if held and any((one.datacenter, one.role) == (datacenter, FILLING) for one in held.holdings):
                self._filling.add(name)

    def made(self, node: NodeView, key: PlacedKey, operation: MadeOperation) -> None:
        """Note the generation of a write, and the time that it was made by."""
        assert node.core is not None
        if _is_growing(key.identity) and operation.arguments:
            middle = operation.arguments[1] if operation.operation == SEQUENCE else None
            member = member_added_by(middle[1:] if isinstance(middle, list) else operation.arguments)
            self.generations.setdefault(member, set()).add(Key.at(node, key.identity).generation)
            self.unconfirmed_time.wrote(node, member, self._world.now)

    @property
    def generations_in_use(self) -> range:
        """The generations in which a request may be carried out now."""
        newest = max((definition.generation for definition in self._in_use), default=0)
        return range(min(self._durable_generations.values(), default=0), newest + 1)

    def definitions_of(self, generation: int) -> list[Definition]:
        """Return all definitions of a generation that any node has used so far."""
        return [one for one in self._in_use if one.generation == generation and not one.is_dropped]

    @property
    def sole_holder(self) -> str:
        """The data center that alone serves the bucket, as all nodes agree; "" if there is none."""
        found = [definition_in(topology.buckets, self._name) for topology in self._topology_of.values()]
        datacenters = self._world.plan.datacenters
        if any(one is None or one.is_dropped or unfinished(one, datacenters) for one in found):
            return ""
        holders = {name for one in found if one is not None for name in one.placement.datacenters or datacenters}
        return holders.pop() if len(holders) == 1 else ""

    def committing(self, node: NodeView, batch: Batch) -> None:
        """Check the entries of a batch, and all entries of a disk that says it was emptied."""
        generation = emptied_on(node, self._name, batch).generation
        for row, value in ({**self._entries_on(node), **batch} if self._emptied in batch else batch).items():
            # A counter may count an increment twice after a loss, which looks like another member.
            if rows.is_data(row) and _is_growing(row) and value is not None and parse(value).type_tag != "counter":
                for member in members_in(value):
                    if generation not in self.generations[member]:
                        story = f"{member} of generation {self.generations[member]} in generation {generation}"
                        violated("generation", f"{node.place.node} stores {story}")

    def durable(self, node: NodeView, batch: Batch) -> None:
        """Note the definition in a topology document."""
        document = batch.get(rows.TOPOLOGY)
        definition = _definition_in(topology_in(document)) if document else None
        if definition is not None:
            self._adopted[definition] = None
        if document:
            self._durable_generations[node.place.node] = 0 if definition is None else definition.generation

    @property
    def definition(self) -> Definition | None:
        """The generation and options that all nodes have in the end; None if the catalog never got any."""
        return _definition_in(next(iter(self._topologies().values())))

    @property
    def exists(self) -> bool:
        """Whether the bucket exists in the end."""
        definition = self.definition
        return self._world.plan.shape.is_bucket_configured if definition is None else not definition.is_dropped

    def why_not_settled(self) -> str:
        """Return how the definitions or the disks still differ from what they should be, "" if they do not."""
        return next(self._unsettled(), "")

    def check_catalog(self, drops: int) -> None:
        """Check that no change was undone, and that there are no more generations than requests to drop."""
        final = self.definition or Definition(CHANGING_BUCKET)
        if final.generation > drops:
            violated("catalog", f"generation {final.generation} after {drops} requests to drop the bucket")
        for adopted in [] if self._world.plan.lost_disks else self._adopted:
            joined = final.joined(adopted)
            if (joined.generation, joined.options) != (final.generation, final.options):
                violated("catalog", f"a node had {adopted}, but all end with {final}")

    def _unsettled(self) -> Iterator[str]:
        topologies, definition = self._topologies(), self.definition
        for name, topology in topologies.items():
            if _definition_in(topology) != definition:
                yield f"{name} defines the bucket as {_definition_in(topology)}, others as {definition}"
        for node in self._world.nodes.values():
            assert node.core is not None
            for line in node.core.status()["buckets"].get(CHANGING_BUCKET, {}).get("pending", ()):
                yield f"{node.place.node} says: {line}"
        held = {name: self._entries_on(node) for name, node in self._world.nodes.items()}
        options = definition.values if definition is not None else {}
        for row in sorted({row for entries in held.values() for row in entries}):
            homes: set[str] = set()
            for topology in topologies.values() if self.exists else ():
                if topology.datacenter in (options.get("datacenters") or [topology.datacenter]):
                    partition = partition_in(rows.storage_key_in(row), topology.partitions)
                    homes.update(HashRing(topology).replicas_of(partition, options.get("replication_factor") or 0))
            copies = {name: entries[row] for name, entries in held.items() if row in entries}
            if copies.keys() != homes:
                yield f"{row!r} is on {sorted(copies)}, and belongs on {sorted(homes)}"
            if len(set(copies.values())) > 1:
                yield f"{row!r} differs: { ({name: parse(value).vector for name, value in copies.items()}) }"

    def _entries_on(self, node: NodeView) -> dict[bytes, bytes]:
        found = [row for row, _ in node.disk.committed(*rows.DATA_RANGE) if bucket_of(row) == self._name]
        return {row: value for row in found if (value := node.disk.visible(row)) is not None}

    def _topologies(self) -> dict[str, Topology]:
        return {name: node.core.topology for name, node in self._world.nodes.items() if node.core is not None}


def _definition_in(topology: Topology) -> Definition | None:
    found = definition_in(topology.buckets, CHANGING_BUCKET)
    return found and Definition(found.name, found.generation, found.options)


def _is_growing(identity: bytes) -> bool:
    return identity.endswith(f"\0{GROWING}".encode())
