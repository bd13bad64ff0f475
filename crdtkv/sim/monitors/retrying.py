"""`Retrying`: an operation that its client retries is carried out once.

An operation has one durable dot, however often and wherever it is tried. Only if a disk has lost data, or if it changes
nothing when it is applied twice, and its client went to another data center, or one that forwards it, it may have
several; `completed` then records them in the history.
"""

from crdtkv.checking.history import Dot, Operation
from crdtkv.crdt.registry import REPEATABLE
from crdtkv.ids import node_of
from crdtkv.node.attempts.operations import records_in
from crdtkv.node.kernel.events import Peer
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.plan.bucket_changes import CHANGING_BUCKET, drops_in
from crdtkv.sim.world.expanded import expanded
from crdtkv.sim.world.stored import violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage.memory import Batch
from crdtkv.wire.compat.attempts import offer_in
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import KeepHint, WriteReplica


class Retrying(Monitor):
    """All writes of one run, by their operation ids."""

    def __init__(self, world: WorldView) -> None:
        super().__init__(world)
        self._operations: dict[bytes, Operation] = {}
        self._dots: dict[bytes, set[Dot]] = {}
        self._attempted_in: dict[bytes, set[str]] = {}

    def begun(self, operation_id: bytes, operation: Operation) -> None:
        """Note the operation of a client."""
        self._operations[operation_id] = operation

    def attempted(self, operation_id: bytes, datacenter: str) -> None:
        """Note where a client has tried an operation."""
        self._attempted_in.setdefault(operation_id, set()).add(datacenter)

    def sent(self, node: NodeView, peer: Peer, messages: list[Message]) -> None:
        """Take the operation records in messages, except those of tentative writes, which may come to nothing."""
        for message in expanded(messages):
            if isinstance(message, WriteReplica | KeepHint) and message.record and not offer_in(message.record):
                self._take(message.record)

    def durable(self, node: NodeView, batch: Batch) -> None:
        """Take the durable operation records."""
        for row, value in batch.items():
            if row[:1] == b"p" and value is not None:
                for record in records_in(value):
                    self._take(record)

    def dots_of(self, operation_id: bytes) -> set[Dot]:
        """Return the dots under which an operation was carried out."""
        return self._dots.get(operation_id, set())

    def completed(self) -> None:
        """Record in the history which operations were carried out more than once; their outcome becomes unknown."""
        for operation_id, dots in self._dots.items():
            if len(dots) > 1:
                operation = self._operations[operation_id]
                operation.repeated = sorted(dots)
                operation.outcome = "info"

    def _take(self, record: bytes) -> None:
        operation_id, counter, actor = record[:16], int.from_bytes(record[24:32], "big"), record[32:].decode()
        if not counter:
            return  # a forwarded request, which has no dot yet
        if operation_id not in self._operations:
            violated("retries", f"no client has begun the operation {operation_id.hex()}, which is carried out")
        dots = self._dots.setdefault(operation_id, set())
        dots.add((actor, counter))
        if len(dots) > 1 and not self._loses_data and not self._may_repeat(operation_id, dots):
            violated("retries", f"done more than once, as {sorted(dots)}: {self._operations[operation_id]}")

    def _may_repeat(self, operation_id: bytes, dots: set[Dot]) -> bool:
        """Tell whether an operation may be done again each time that its client goes to another data center, and back.

        So it may after it was forwarded to one.
        """
        operation = self._operations[operation_id]
        if operation.key.startswith(f"{CHANGING_BUCKET}/") and drops_in(self._world.plan.incidents):
            return True  # a drop may have deleted the first
        if any(node_of(actor) not in self._world.nodes for actor, _ in dots):
            return False  # a conditional write
        datacenters = {self._world.nodes[node_of(actor)].place.datacenter for actor, _ in dots}
        datacenters.update(self._attempted_in.get(operation_id, ()))
        is_harmless = operation.kind in REPEATABLE.get(operation.type, ())
        some_forward = self._world.plan.holders != self._world.plan.datacenters
        some_forward |= operation.key.startswith(f"{CHANGING_BUCKET}/") and "move" in self._world.plan.switches
        return is_harmless and (some_forward or len(datacenters) > 1)
