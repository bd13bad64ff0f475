"""`HomeReplicas`: where a key belongs now, by the topology documents that the nodes have adopted, and who holds it.

While a ring or a bucket changes (`ring.changes`, `ring.moves`), the nodes of a quorum may still use the document before
the last step, so a quorum counts if it is one by either of the last two placements of the key's generation. A node that
has no part in the change can be further behind. A data center that does not hold the bucket has no home replicas.

An acknowledgment may arrive after its sender has purged the bucket. So a node counts as holding the entries that it has
purged after a move (`collecting` checks that another data center has them), and anything of a generation that it knows
to be dropped.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from crdtkv.ring.catalog import NONE, SERVING, Holding, definition_in
from crdtkv.ring.changes import ring_after
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.token import partition_in
from crdtkv.ring.topology import JOINT, Topology
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.generations import Key, emptied_by, emptied_on, is_purging, topology_in
from crdtkv.sim.world.stored import Stored, descends, parse
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows
from crdtkv.storage.memory import Batch

Replicas = tuple[str, ...]
#: Tells whether an entry has what is looked for.
IsThere = Callable[[Stored], bool]


class _Placement(NamedTuple):
    """The replicas of each partition: before a change of the ring, and after it, if one is under way."""

    phase: str
    rings: list[list[Replicas]]

    def groups(self, key: Key) -> list[Replicas]:
        return [ring[partition_in(key.storage_key, len(ring))] for ring in self.rings]


class HomeReplicas(Monitor):
    """The placements of all buckets in all data centers."""

    def __init__(self, world: WorldView) -> None:
        super().__init__(world)
        self._buckets = {*world.config.buckets, *([world.plan.bucket] if world.plan.shape.users else [])}
        #: By data center: its newest document.
        self._newest: dict[str, Topology] = {}
        #: By data center, bucket and generation: all placements so far, the newest first.
        self._placements: dict[tuple[str, str, int], list[_Placement]] = {}
        self._purged: dict[tuple[str, Key], list[bytes]] = {}
        for datacenter in world.config.datacenters:
            self._follow(world.config.first_topology(datacenter))

    def committing(self, node: NodeView, batch: Batch) -> None:
        """Note a document that a node stores; the other rows of the batch may rely on it."""
        if document := batch.get(rows.TOPOLOGY):
            topology, newest = topology_in(document), self._newest[node.place.datacenter]
            if (topology.ring_version, topology.epoch) > (newest.ring_version, newest.epoch):
                self._follow(topology)

    def cleaning(self, node: NodeView, storage_key: bytes) -> None:
        """Note an entry that a node purges."""
        key = Key.stored(node, rows.data_row(storage_key))
        if is_purging(node, key.bucket) and (entry := node.disk.visible(key.row)) is not None:
            self._purged.setdefault((node.place.node, key), []).append(entry)

    def lost_datacenter(self, datacenter: str) -> None:
        """Return to the ring of the configuration."""
        self._follow(self._world.config.first_topology(datacenter))

    def rolled_back(self, node: NodeView) -> None:
        """Return to the ring of a snapshot."""
        if document := node.disk.durable(rows.TOPOLOGY):
            self._follow(topology_in(document))

    # By the document of one node.

    def holding(self, topology: Topology, bucket: str) -> Holding:
        """Return the role of a document's data center for a bucket, and its replication factor."""
        here = topology.datacenter
        if (definition := definition_in(topology.buckets, bucket)) is not None:
            return Holding(here, 0, NONE) if definition.is_dropped else definition.holding(here)
        configured = self._world.config.buckets.get(bucket)
        if configured is None or not configured.placement.includes(here):
            return Holding(here, 0, NONE)
        return Holding(here, 0, SERVING, factor=configured.replication_factor or 0)

    def holders(self, topology: Topology, bucket: str) -> set[str]:
        """Return the data centers that should hold a bucket, or still do, as far as a document knows."""
        names = self._world.config.datacenters
        if (definition := definition_in(topology.buckets, bucket)) is None:
            configured = self._world.config.buckets.get(bucket)
            return set() if configured is None else set(configured.datacenters or names)
        if definition.is_dropped:
            return set()
        still = {one.datacenter for one in definition.holdings if one.role != NONE}
        return still.union(definition.placement.datacenters or names)

    def is_home_by(self, topology: Topology, key: Key, node: str) -> bool:
        """Tell whether a document makes a node a home replica of a key, or fills it as one."""
        placement = _placement_of(self.holding(topology, key.bucket), HashRing(topology), ring_after(topology))
        is_of_generation = emptied_by(topology, key.bucket).generation == key.generation
        return is_of_generation and any(node in group for group in placement.groups(key))

    # By the newest documents of a data center.

    def of(self, datacenter: str, key: Key) -> Replicas:
        """Return all nodes that may be home replicas of a key now, also those that are being filled."""
        groups = [group for placement in self._history(datacenter, key)[:2] for group in placement.groups(key)]
        return tuple(dict.fromkeys(name for group in groups for name in group))

    def was(self, datacenter: str, key: Key, node: str) -> bool:
        """Return whether a node has ever been a home replica of a key, or was being filled as one."""
        return any(node in group for placement in self._history(datacenter, key) for group in placement.groups(key))

    def newest(self, datacenter: str, key: Key) -> Replicas:
        """Return the home replicas of a key by the newest document, without those that are being filled."""
        if emptied_by(self._newest[datacenter], key.bucket).generation != key.generation:
            return ()
        return next(iter(self._history(datacenter, key)[0].groups(key)), ())

    def factor(self, datacenter: str, key: Key) -> int:
        """Return the least number of home replicas that a node may assume for a key now."""
        return min((len(groups[0]) for groups in self._quorums(datacenter, key)), default=0)

    def must_purge(self, node: NodeView, bucket: str) -> bool:
        """Tell whether a data center has given up what a disk has of a bucket; the node may not know that yet."""
        newest = self._newest[node.place.datacenter]  # lacks a document that is adopted in the present step
        return is_purging(node, bucket) or emptied_on(node, bucket) < emptied_by(newest, bucket)

    # On the disks.

    def holds(self, node: NodeView, key: Key, is_there: IsThere) -> bool:
        """Tell whether a node has something of a key durably, or has given it up with its bucket."""
        entries = (key.durable_on(node), *self._purged.get((node.place.node, key), ()))
        return any(entry is not None and is_there(parse(entry)) for entry in entries) or key.is_dropped_at(node)

    def has_quorum(
        self, datacenter: str, key: Key, holds: Callable[[NodeView], bool], required: Callable[[int], int]
    ) -> bool:
        """Tell whether as many of the home replicas hold something as `required` returns for their number."""

        def is_enough(group: Replicas) -> bool:
            return sum(holds(self._world.nodes[name]) for name in group) >= required(len(group))

        return any(all(map(is_enough, groups)) for groups in self._quorums(datacenter, key))

    def majority_has(self, datacenter: str, key: Key, wanted: Stored) -> bool:
        """Tell whether a majority of the home replicas holds all that `wanted` has seen."""
        holds = partial(self.holds, key=key, is_there=lambda held: descends(held, wanted))
        return self.has_quorum(datacenter, key, holds, majority_of)

    def _quorums(self, datacenter: str, key: Key) -> list[list[Replicas]]:
        """Return, by each of the last placements, the replicas of which a quorum is necessary: one group, or two."""
        last = [one for one in self._history(datacenter, key)[:2] if one.rings]
        return [one.groups(key)[: 2 if one.phase == JOINT else 1] for one in last]

    def _history(self, datacenter: str, key: Key) -> list[_Placement]:
        return self._placements.get((datacenter, key.bucket, key.generation), [])

    def _follow(self, topology: Topology) -> None:
        self._newest[topology.datacenter] = topology
        before, after = HashRing(topology), ring_after(topology)
        for bucket in self._buckets:
            placement = _placement_of(self.holding(topology, bucket), before, after)
            generation = emptied_by(topology, bucket).generation
            history = self._placements.setdefault((topology.datacenter, bucket, generation), [])
            if history[:1] != [placement]:
                history.insert(0, placement)


def majority_of(replicas: int) -> int:
    """Return how many of so many replicas are a majority."""
    return replicas // 2 + 1


def _placement_of(holding: Holding, before: HashRing, after: HashRing | None) -> _Placement:
    if holding.role == NONE:
        return _Placement("", [])
    rings = [(before, holding.factor)]
    if after is not None:
        rings.append((after, holding.next_factor if holding.next_factor >= 0 else holding.factor))
    replicas = [[ring.replicas_of(partition, factor) for partition in range(ring.partitions)] for ring, factor in rings]
    return _Placement(before.topology.phase, replicas)
