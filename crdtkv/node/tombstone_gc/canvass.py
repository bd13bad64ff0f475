"""`Canvass`: sends a request to each of several nodes, in any data centers, and gathers their answers."""

from collections.abc import Callable, Collection
from typing import Any, ClassVar, Final

from crdtkv.node.geo_rpc.bus_link import AllNodes
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.wire.messages import Message

TIMEOUT_S: Final = 5.0


class Canvass(Call):
    """Calls `ended` once, with the answers of this `kind` by node; those of lost and silent nodes are missing."""

    is_background: ClassVar[bool] = True

    def __init__(self, kernel: Kernel, nodes: AllNodes, kind: type, ended: Callable[[dict[str, Any]], None]) -> None:
        super().__init__(kernel)
        self._nodes = nodes
        self._kind = kind
        self._ended = ended
        self._waiting: set[str] = set()
        self._answers: dict[str, Any] = {}

    def ask(self, names: Collection[str], request_for: Callable[[str, int], Message]) -> None:
        """Send each node the request for its name and the number of this call."""
        self.enter(self._step.now.monotonic_s + TIMEOUT_S)
        self._waiting = set(names)
        for name in names:
            self._nodes.send(name, request_for(name, self.number))
        if not names:
            self._end()

    def answered(self, replica: str, message: Message) -> None:
        """Keep an answer."""
        if replica in self._waiting and type(message) is self._kind:
            self._answers[replica] = message
            self.lost(replica)

    def lost(self, replica: str) -> None:
        """Stop waiting for a node."""
        self._waiting.discard(replica)
        if not self._waiting:
            self._end()

    def timer(self, purpose: str) -> None:
        """End at the deadline."""
        self._end()

    def _end(self) -> None:
        self.end()
        self._ended(self._answers)
