"""`RemoteWitnesses`: announces a node's position to the other data centers, which survive a rollback of its own.

As within a data center (`continuity`), a witness is first asked what it remembers. Each then learns of the new run at
once. After that they take turns, so the cost does not grow with the cluster. A witness also remembers earlier
incarnations, because a topology document that goes back forgets that they were replaced.
"""

from typing import Final

from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.storage.positions import POSITION_BYTES
from crdtkv.wire.node_messages import PositionNotice, PositionRemembered

#: The pause between two rounds doubles from the first to the last of these.
PAUSE_MIN_S: Final = 0.1
PAUSE_MAX_S: Final = 4.0


class RemoteWitnesses:
    """The messages of one node."""

    def __init__(self, kernel: Kernel, bus: BusLink) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._bus = bus
        #: The nodes whose memory has been checked, the next in turn first; and those to tell in this step.
        self._checked: list[str] = []
        self._due: list[str] = []
        self._next_at = 0.0
        self._pause_s = PAUSE_MIN_S

    def answer(self, node: str, remembered: bytes) -> None:
        """Tell a node the last positions that it announced here."""
        self._bus.send(node, PositionRemembered(remembered[:POSITION_BYTES], None, remembered[POSITION_BYTES:]))

    def checked(self, node: str) -> None:
        """Note that what a node remembers may be overwritten."""
        if node not in self._checked:
            self._checked.append(node)
            self._due.append(node)

    def next_timer(self) -> float | None:
        """Return when the next round is due."""
        return self._next_at if self._cluster.peers and self._bus.is_up and self._cluster.features.rollbacks else None

    def announce(self, position: bytes) -> None:
        """Send what is due, once the step with this position is durable."""
        at_s, now_s = self.next_timer(), self._step.now.monotonic_s
        if at_s is not None and now_s >= at_s:
            self._next_at, self._pause_s = now_s + self._pause_s, min(2 * self._pause_s, PAUSE_MAX_S)
            for node in sorted(set(self._cluster.peer_of).difference(self._checked)):
                self._bus.send(node, PositionNotice(b""))
            if self._checked and (turn := self._checked.pop(0)) in self._cluster.peer_of:
                self.checked(turn)
        while self._due:
            self._bus.send(self._due.pop(), PositionNotice(position))
