"""`Move`: the bytes that a ring change takes to each node, whether they fit, and how long that takes. Pure.

It applies the rules of `node.ownership.space` to the statuses of the nodes.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from crdtkv.admin.node_status import Nodes, NodeStatus
from crdtkv.config.memory import MIB
from crdtkv.node.ownership.space import Disk, Shares, disk_in, shortages
from crdtkv.ring.topology import Topology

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
        disks = {name: _disk_of(node) for name, node in nodes.items() if node is not None}
        return shortages(self.gained, disks, growth)


def move_to(wanted: Topology, nodes: Nodes) -> Move:
    """Estimate the change that a topology begins, from the nodes that answer."""
    members = {name: node for name, node in nodes.items() if node is not None and node.standing == "member"}
    shares = Shares(wanted, {(factor, factor): size for factor, size in _bytes_by_factor(members).items()})
    stored = {name: stored_by(node) for name, node in members.items()}
    keys = {name: sum(bucket.keys for bucket in node.bucket_figures.values()) for name, node in members.items()}
    most_keys = max(shares.scaled(shares.gained, keys).values(), default=0)
    return Move(shares.scaled(shares.gained, stored), shares.scaled(shares.shed, stored), most_keys)


def stored_by(node: NodeStatus) -> int:
    """Return the bytes of a node's store, without blob garbage."""
    return _disk_of(node).stored


def room_of(node: NodeStatus) -> int | None:
    """Return the bytes that a node can still take; None if it has not measured that."""
    return _disk_of(node).room


def _disk_of(node: NodeStatus) -> Disk:
    return disk_in(vars(node.figures), node.disk_volume)


def _bytes_by_factor(nodes: Mapping[str, NodeStatus]) -> Counter[int]:
    """Return the relative sizes of the buckets with each replication factor; 0 is that of the data center."""
    sizes = Counter({0: 1})
    for node in nodes.values():
        for name, figures in node.bucket_figures.items():
            if figures.share and name in node.buckets and (options := node.buckets[name].options):
                sizes[options.replication_factor or 0] += int(figures.bytes / figures.share)
    return sizes
