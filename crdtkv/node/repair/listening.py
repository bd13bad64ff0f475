"""`ListeningCall`: the base of background calls that have no deadline, and end when the other nodes fall silent."""

from abc import abstractmethod
from typing import ClassVar

from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel

#: An exchange, or a handover, fails when all other nodes have been silent for so long.
SILENCE_S = 5.0


class ListeningCall(Call):
    """A call of many messages, whose end is not known; it fails when all other nodes have been silent for a while."""

    is_background: ClassVar[bool] = True

    def __init__(self, kernel: Kernel) -> None:
        super().__init__(kernel)
        self._heard_at = kernel.step.now.monotonic_s

    def listen(self) -> None:
        """Begin the call."""
        self.enter()
        self._set_timer()

    def timer(self, purpose: str) -> None:
        """Fail if no other node was heard for `SILENCE_S`."""
        if self._step.now.monotonic_s - self._heard_at >= SILENCE_S:
            self.fail()
        else:
            self._set_timer()

    @abstractmethod
    def fail(self) -> None:
        """End the call without a result."""

    def _set_timer(self) -> None:
        self.set_timer(self._heard_at + SILENCE_S, "silence")
