"""`Move`: the bytes that a ring change takes to each node, whether they fit, and how long that takes. Pure.

Keys are spread evenly over the partitions, so the sizes of the stores give the size of one partition. A node drops
nothing until the change is complete, so it needs room for all that it gains.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from crdtkv.admin.node_status import Nodes, NodeStatus
from crdtkv.config.memory import MIB
from crdtkv.ring.changes import ring_after
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.topology import Topology
from crdtkv.storage.blob_policy import COLLECTED_SHARE

#: About what one core copies (`python benchmarks ceilings`). Beside clients, nodes pause half of the time.
KEYS_PER_S, BESIDE_CLIENTS = 10_000, 2


class Move(NamedTuple):
    """The bytes that each node has `gained` and `shed` in the end, and the `keys` of the one that gains most."""

    gained: dict[str, int]
    shed: dict[str, int]
    keys: int

    def seconds(self, max_mib_per_s: float) -> float:
        """Estimate how long the copying takes beside clients."""
        most = max(self.gained.values(), default=0)
        return BESIDE_CLIENTS * max(most / (max_mib_per_s * MIB), self.keys / KEYS_PER_S)

    def shortages(self, nodes: Nodes, growth: float = 0.0) -> Iterator[str]:
        """Describe each disk that is known to lack room, also for so much `growth` of what it will hold."""
        volumes: dict[str, dict[str, NodeStatus]] = {}
        for name, node in nodes.items():
            if node is not None and room_of(node) is not None and self.gained.get(name):
                volumes.setdefault(node.disk_volume or name, {})[name] = node
        for sharing in volumes.values():
            gained, stored = sum(self.gained[name] for name in sharing), sum(map(stored_by, sharing.values()))
            needed = (gained + growth * (gained + stored)) * (1 + COLLECTED_SHARE)  # with the compaction reserve
            room = min(room_of(node) or 0 for node in sharing.values())
            if needed > room:
                yield f"the disk of {', '.join(sharing)} needs {needed / MIB:,.0f} MiB, and has {room / MIB:,.0f} MiB"


def move_to(wanted: Topology, nodes: Nodes) -> Move:
    """Estimate the change that a topology begins, from the nodes that answer."""
    before, after = HashRing(wanted), ring_after(wanted)
    members = {name: node for name, node in nodes.items() if node is not None and node.standing == "member"}
    held, gained, shed = Counter[str](), Counter[str](), Counter[str]()
    for factor, weight in _bytes_by_factor(members).items():
        for partition in range(before.partitions):
            old, new = {*before.replicas_of(partition, factor)}, {*(after or before).replicas_of(partition, factor)}
            for counts, names in ((held, old), (gained, new - old), (shed, old - new)):
                counts.update(dict.fromkeys(names, weight))
    holders = [node for name, node in members.items() if held[name]]
    units, size = sum(held[name] for name in members) or 1, sum(map(stored_by, holders))
    keys = sum(bucket.keys for node in holders for bucket in node.bucket_figures.values())
    return Move(
        {name: size * count // units for name, count in gained.items()},
        {name: size * count // units for name, count in shed.items()},
        keys * max(gained.values(), default=0) // units,
    )


def stored_by(node: NodeStatus) -> int:
    """Return the bytes of a node's store, without blob garbage."""
    figures = node.figures
    blob_bytes = figures.storage_blob_bytes - figures.storage_blob_garbage_bytes
    return int(figures.storage_sst_bytes + blob_bytes + figures.storage_memtable_bytes)


def room_of(node: NodeStatus) -> int | None:
    """Return the bytes that a node can still take; None if it has not measured that."""
    return max(0, int(node.figures.disk_headroom_bytes)) if node.figures.disk_headroom_bytes else None


def _bytes_by_factor(nodes: Mapping[str, NodeStatus]) -> Counter[int]:
    """Return the relative sizes of the buckets with each replication factor; 0 is that of the data center."""
    sizes = Counter({0: 1})
    for node in nodes.values():
        for name, figures in node.bucket_figures.items():
            if figures.share and name in node.buckets and (options := node.buckets[name].options):
                sizes[options.replication_factor or 0] += int(figures.bytes / figures.share)
    return sizes
