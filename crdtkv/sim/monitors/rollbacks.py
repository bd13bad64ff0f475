"""`Rollbacks`: follows the nodes of a data center that was rolled back, until they enroll under a new incarnation.

Until then they may hold collected values, and a key that a client writes there may keep them for good. So may a
bucket that no other data center serves. These are the only exemptions from `no-resurrection` (`collecting`).

`no-lost-write`: such a write stays on its coordinator.
"""

import math

from crdtkv.checking.history import Operation
from crdtkv.crdt.deltas import OF_NODES
from crdtkv.ids import DEFAULT_BUCKET, identity_of
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import Event, Received
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.writes import MadeOperation
from crdtkv.ring.catalog import SERVING
from crdtkv.ring.token import storage_key_of
from crdtkv.sim.monitors.home_replicas import HomeReplicas
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.generations import Key, is_purging, stored_topology
from crdtkv.sim.world.stored import violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows
from crdtkv.wire.conditional_messages import ConditionalRequest


class Rollbacks(Monitor):
    """The old disks, and the keys that were written on them."""

    def __init__(self, world: WorldView, homes: HomeReplicas) -> None:
        super().__init__(world)
        self._homes = homes
        self._lost_bucket = ""
        #: When there were old disks.
        self._from_s = self._until_s = math.inf
        #: By node: the incarnation of its snapshot, and the rows that its present process has written.
        self._old: dict[str, str] = {}
        self._coordinated: dict[str, set[bytes]] = {}
        self._written: set[bytes] = set()

    def excuses(self, node: NodeView, key: Key) -> bool:
        """Tell whether a node may store collected values of a key."""
        return node.place.node in self._old or key.row in self._written or key.bucket == self._lost_bucket

    def may_show_collected(self, operation: Operation) -> bool:
        """Tell whether an operation may have met an old disk, or a key that was written on one."""
        if operation.ended < self._from_s:
            return False
        row = rows.data_row(storage_key_of(identity_of(DEFAULT_BUCKET, operation.type, operation.key)))
        return operation.began <= self._until_s or row in self._written

    def rolled_back(self, node: NodeView) -> None:
        """Note an old disk."""
        self._from_s = min(self._from_s, self._world.now)
        self._old[node.place.node] = (node.disk.durable(rows.IDENTITY) or b"").hex()
        bucket, nodes = self._world.plan.bucket, self._world.nodes.values()
        others = [stored_topology(one) for one in nodes if one.place.datacenter != node.place.datacenter]
        if not any(self._homes.holding(one, bucket).role == SERVING for one in others if one is not None):
            self._lost_bucket = bucket

    def stopping(self, node: NodeView) -> None:
        """Forget the writes that may be lost with the process."""
        self._coordinated.pop(node.place.node, None)

    def stepped(self, node: NodeView, events: list[Event], effects: Effects) -> None:
        """Note conditional writes, and a new enrollment."""
        name = node.place.node
        if name not in self._old or node.core is None:
            return
        self._until_s = self._world.now
        messages = [one for event in events if isinstance(event, Received) for one in event.messages]
        self._written.update(Key.at(node, one.identity).row for one in messages if isinstance(one, ConditionalRequest))
        mine = node.core.topology.node(name)
        if mine is not None and mine.incarnation not in ("", self._old[name]):
            del self._old[name]
            self._coordinated.pop(name, None)

    def made(self, node: NodeView, key: PlacedKey, operation: MadeOperation) -> None:
        """Note a client's write on an old disk."""
        if node.place.node in self._old and operation.operation not in OF_NODES:
            self._written.add(rows.data_row(key.storage_key))
            self._coordinated.setdefault(node.place.node, set()).add(rows.data_row(key.storage_key))

    def cleaning(self, node: NodeView, storage_key: bytes) -> None:
        """Check an entry that a quarantined node discards."""
        assert node.core is not None
        key = Key.stored(node, rows.data_row(storage_key))
        is_discarded = node.core.parts.kernel.cluster.is_quarantined and not is_purging(node, key.bucket)
        if is_discarded and key.row in self._coordinated.get(node.place.node, ()):
            violated("no-lost-write", f"{node.place.node} discards {key}, which it has written since its rollback")
