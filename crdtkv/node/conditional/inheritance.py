"""`Inheritance`: passes this node's promises and open proposals to a node that replaces a disk or gains shards.

Such a node counts only after it has compared its entries with every other replica. A replica answers that comparison
only when it has passed them on, in the same epoch. So whatever a majority of the former replicas has promised or
accepted has reached the new one first: as a proposal, or in the entry if it was committed meanwhile.
"""

from collections.abc import Callable
from typing import ClassVar, Final

from crdtkv.node.conditional.acceptor import MESSAGE_BYTES, Acceptor
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.wire.conditional_messages import Acknowledged, Inherit
from crdtkv.wire.messages import Message

PAGE_KEYS: Final = 1_000
PAGE_S: Final = 2.0


class Inheritance:
    """What one node passes on."""

    def __init__(self, kernel: Kernel, acceptor: Acceptor) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._acceptor = acceptor
        #: By node: its last call.
        self._calls: dict[str, _InheritCall] = {}

    def defers(self, node: str, then: Callable[[], None]) -> bool:
        """Return whether a node's comparison must wait; if so, `then` is called when it has been told all."""
        cluster = self._cluster
        if not self._acceptor.highest or (node not in cluster.ring.learners and node not in cluster.movers):
            return False
        call = self._calls.get(node)
        if call is None or call.epoch != cluster.epoch or call.has_failed:
            call = self._calls[node] = _InheritCall(self._kernel, self._acceptor, node, then)
            call.send()
        call.then = then
        return not call.is_done


class _InheritCall(Call):
    """One inheritance, page by page."""

    is_background: ClassVar[bool] = True

    def __init__(self, kernel: Kernel, acceptor: Acceptor, node: str, then: Callable[[], None]) -> None:
        super().__init__(kernel)
        self._acceptor = acceptor
        self._node = node
        self.then = then
        self.epoch = kernel.cluster.epoch
        self.is_done = False
        self.has_failed = False
        acceptor.follow()
        self._left = [key for key, held in acceptor.open.items() if node in kernel.cluster.replicas(held.key.shard)]

    def send(self) -> None:
        """Send the next page."""
        proposals: list[object] = []
        size = 0
        while self._left and size < MESSAGE_BYTES and len(proposals) < 2 * PAGE_KEYS:
            held = self._acceptor.open.get(self._left.pop())
            if held is not None:
                proposals += (held.key.identity, held.proposal.encoded)
                size += len(held.proposal.encoded)
        self.enter()
        self.set_timer(self._step.now.monotonic_s + PAGE_S, "page")
        self._step.stats.count("proposals_handed_over", len(proposals) // 2)
        self._step.effects.send_when_durable(self._node, Inherit(self.number, self._acceptor.highest, proposals))

    def answered(self, replica: str, message: Message) -> None:
        """Go on after a page."""
        if replica != self._node or not isinstance(message, Acknowledged):
            return
        self.end()
        if self._left:
            self.send()
        else:
            self.is_done = True
            self.then()

    def lost(self, replica: str) -> None:
        """Fail with the receiver."""
        if replica == self._node:
            self.timer("page")

    def timer(self, purpose: str) -> None:
        """Fail; the receiver repeats its comparison."""
        self.end()
        self.has_failed = True
