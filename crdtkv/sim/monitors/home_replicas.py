"""`HomeReplicas`: the home replicas of a row, by the topology documents that the nodes of a data center have adopted.

While a ring changes (`ring.changes`), some nodes still use the document before the last step. So a quorum counts if it
is one by either of the last two documents. All rows are of one bucket; a data center that does not hold it has no home
replicas.
"""

from collections.abc import Callable
from typing import NamedTuple

from crdtkv.ids import DEFAULT_BUCKET
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import Event
from crdtkv.ring.changes import ring_after
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.token import partition_in
from crdtkv.ring.topology import JOINT, Topology
from crdtkv.sim.world.observer import WorldObserver
from crdtkv.sim.world.stored import Stored, descends, parse
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows


class _Rings(NamedTuple):
    """The rings of one document: the one before a change, and the one after it, if a change is under way."""

    phase: str
    rings: tuple[HashRing, ...]


class HomeReplicas(WorldObserver):
    """The rings of all data centers."""

    def __init__(self, world: WorldView) -> None:
        self._world = world
        #: By data center: the version of its ring, and the rings of the last two documents, the newest first.
        self._versions = dict.fromkeys(world.config.datacenters, 0)
        self._rings: dict[str, list[_Rings]] = {
            dc: [_rings_of(world.config.first_topology(dc))] for dc in world.config.datacenters
        }
        #: By data center: the rings of all documents so far.
        self._earlier: dict[str, list[HashRing]] = {dc: [*rings[0].rings] for dc, rings in self._rings.items()}

    def stepped(self, node: NodeView, events: list[Event], effects: Effects) -> None:
        """Note the rings of a document that a node has adopted."""
        dc, topology = node.place.datacenter, effects.topology
        if topology is not None and topology.ring_version > self._versions[dc]:
            self._versions[dc] = topology.ring_version
            self._rings[dc] = [_rings_of(topology), *self._rings[dc][:1]]
            self._earlier[dc] += self._rings[dc][0].rings

    def lost_datacenter(self, datacenter: str) -> None:
        """Return to the ring of the configuration."""
        self._versions[datacenter] = 0
        self._rings[datacenter] = [_rings_of(self._world.config.first_topology(datacenter))]

    def of(self, datacenter: str, row: bytes) -> tuple[str, ...]:
        """Return all nodes that may be home replicas of a data row now, also those that are being filled."""
        found = [self._replicas(ring, row) for _, rings in self._rings[datacenter] for ring in rings]
        return tuple(dict.fromkeys(name for group in found for name in group)) if self._has_bucket(datacenter) else ()

    def was(self, datacenter: str, row: bytes, node: str) -> bool:
        """Return whether a node has ever been a home replica of a data row, or was being filled as one."""
        return self._has_bucket(datacenter) and any(
            node in self._replicas(ring, row) for ring in self._earlier[datacenter]
        )

    def newest(self, datacenter: str, row: bytes) -> tuple[str, ...]:
        """Return the home replicas of a data row by the newest document, without those that are being filled."""
        return self._replicas(self._rings[datacenter][0].rings[0], row)

    def has_quorum(
        self, datacenter: str, row: bytes, holds: Callable[[str], bool], required: Callable[[int], int]
    ) -> bool:
        """Tell whether as many of the home replicas hold something as `required` returns for their number."""
        return any(
            all(sum(map(holds, group)) >= required(len(group)) for group in groups)
            for groups in self._groups(datacenter, row)
        )

    def majority_has(self, datacenter: str, row: bytes, wanted: Stored) -> bool:
        """Tell whether a majority of the home replicas has all that `wanted` has seen, durably."""

        def holds(name: str) -> bool:
            value = self._world.nodes[name].disk.durable(row)
            return value is not None and descends(parse(value), wanted)

        return self.has_quorum(datacenter, row, holds, lambda replicas: replicas // 2 + 1)

    def _groups(self, datacenter: str, row: bytes) -> list[list[tuple[str, ...]]]:
        """Return, by each of the last documents, the replicas of which a quorum is necessary: one group, or two."""
        if not self._has_bucket(datacenter):
            return []
        return [
            [self._replicas(ring, row) for ring in (rings if phase == JOINT else rings[:1])]
            for phase, rings in self._rings[datacenter]
        ]

    def _replicas(self, ring: HashRing, row: bytes) -> tuple[str, ...]:
        partition = partition_in(rows.storage_key_in(row), ring.partitions)
        return ring.replicas_of(partition, self._world.config.buckets[DEFAULT_BUCKET].replication_factor or 0)

    def _has_bucket(self, datacenter: str) -> bool:
        holders = self._world.config.buckets[DEFAULT_BUCKET].datacenters
        return holders is None or datacenter in holders


def _rings_of(topology: Topology) -> _Rings:
    after = ring_after(topology)
    return _Rings(topology.phase, (HashRing(topology),) if after is None else (HashRing(topology), after))
