"""`Refusing`: checks the buckets that are being restored.

`restore`: a write of an application that arrives and ends while its bucket refuses gets an error. With
`await_restore`, a generation that was lost with its only holder takes no write anywhere until the operator allows it.
"""

from crdtkv.node.kernel.events import Event, Peer, Received
from crdtkv.ring.catalog import NONE, Definition, definition_in
from crdtkv.ring.restores import Restores
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.stored import violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import DatacenterRequest, MutateReply, MutateRequest
from crdtkv.wire.messages import Message


class Refusing(Monitor):
    """The writes of clients, by node, client and id, with the state in which the first copy of each arrived."""

    def __init__(self, world: WorldView) -> None:
        super().__init__(world)
        self._prefix = f"{world.plan.bucket}\0".encode()
        self._arrived: dict[tuple[str, Peer, int], Restores] = {}
        #: The data center with which the bucket was lost, the generation, and the writes that have arrived since.
        self._lost_with = ""
        self._generation = 0
        self._late: set[tuple[str, Peer, int]] = set()

    def lost_datacenter(self, datacenter: str) -> None:
        """Note whether the others know it as the only holder of the bucket."""
        plan, known = self._world.plan, self._definitions()
        if plan.awaits_restore and len(known) == 1 and (definition := known.pop()) and not definition.is_dropped:
            holders = [name for name in plan.datacenters if definition.holding(name).role != NONE]
            if holders == [datacenter]:
                self._lost_with, self._generation = datacenter, definition.generation
                self._world.count("buckets_lost_with_their_holder")

    def _definitions(self) -> set[Definition | None]:
        cores = [node.core for node in self._world.nodes.values() if node.core is not None]
        return {definition_in(core.topology.buckets, self._world.plan.bucket) for core in cores}

    def stepping(self, node: NodeView, events: list[Event]) -> None:
        """Note the writes to the shared bucket."""
        assert node.core is not None
        for event in events:
            if isinstance(event, Received) and isinstance(event.peer, int):
                for one in event.messages:
                    if isinstance(one, MutateRequest) and one.identity.startswith(self._prefix):
                        write = node.place.node, event.peer, one.id
                        if self._lost_with and write not in self._arrived:
                            self._late.add(write)
                        self._arrived.setdefault(write, node.core.topology.restores)
                    elif _gives_up(one, self._lost_with):
                        self._lost_with = ""

    def sent(self, node: NodeView, peer: Peer, messages: list[Message]) -> None:
        """Check the acknowledgments."""
        for one in messages if self._lost_with else ():
            is_late = isinstance(one, MutateReply) and (node.place.node, peer, one.id) in self._late
            if is_late and all(known.generation <= self._generation for known in self._definitions() if known):
                violated("restore", f"{node.place.node} acknowledges a write to a bucket lost with {self._lost_with}")
        if node.core is not None and (restores := node.core.topology.restores).refuses(self._world.plan.bucket):
            for one in messages:
                if isinstance(one, MutateReply) and self._arrived.get((node.place.node, peer, one.id)) == restores:
                    violated("restore", f"{node.place.node} acknowledges a write to a bucket that is being restored")


def _gives_up(request: Message, holder: str) -> bool:
    """Return whether the operator changes what waits, or removes the data center with which the bucket was lost."""
    match request:
        case BucketRequest(_, "restores"):
            return True
        case DatacenterRequest(_, "remove", name):
            return name == holder
    return False
