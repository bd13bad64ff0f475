"""`Refusing`: checks the buckets that are being restored.

`restore`: a write of an application that arrives and ends while its bucket refuses gets an error.
"""

from crdtkv.node.kernel.events import Event, Peer, Received
from crdtkv.ring.restores import Restores
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.stored import violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from crdtkv.wire.messages import Message


class Refusing(Monitor):
    """The writes of clients, by node, client and id, with the state in which the first copy of each arrived."""

    def __init__(self, world: WorldView) -> None:
        super().__init__(world)
        self._prefix = f"{world.plan.bucket}\0".encode()
        self._arrived: dict[tuple[str, Peer, int], Restores] = {}

    def stepping(self, node: NodeView, events: list[Event]) -> None:
        """Note the writes to the shared bucket."""
        assert node.core is not None
        for event in events:
            if isinstance(event, Received) and isinstance(event.peer, int):
                for one in event.messages:
                    if isinstance(one, MutateRequest) and one.identity.startswith(self._prefix):
                        self._arrived.setdefault((node.place.node, event.peer, one.id), node.core.topology.restores)

    def sent(self, node: NodeView, peer: Peer, messages: list[Message]) -> None:
        """Check the acknowledgments."""
        if node.core is not None and (restores := node.core.topology.restores).refuses(self._world.plan.bucket):
            for one in messages:
                if isinstance(one, MutateReply) and self._arrived.get((node.place.node, peer, one.id)) == restores:
                    violated("restore", f"{node.place.node} acknowledges a write to a bucket that is being restored")
