"""`Withdrawals`: the requests whose callers have gone during this step.

A client withdraws a request when its caller cancels, and all of them when it disconnects. Before a step begins any
waiting work, each queue passes its requests through `drops` or `ends`. Nothing is remembered beyond the step: a request
that is in no queue has begun, and runs to its end.
"""

from typing import Final

from crdtkv.errors import ClosedError
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.requester import Requester
from crdtkv.node.kernel.step import Step
from crdtkv.wire.client_messages import ErrorReply

WITHDRAWN_TEXT: Final = "the request was withdrawn"


class Withdrawals:
    """The `clients` that have disconnected, and the ids of single `requests` by client."""

    def __init__(self, step: Step) -> None:
        self._step = step
        self.clients: set[Peer] = set()
        self.requests: dict[Peer, set[int]] = {}

    def drops(self, peer: Peer, numbers: range) -> bool:
        """Refuse a message that has not begun and return True, if all requests in it are withdrawn."""
        if peer in self.clients:
            return True
        withdrawn = self.requests.get(peer)
        if withdrawn is None or not numbers or not withdrawn.issuperset(numbers):
            return False
        for number in numbers:
            self._step.effects.send(peer, ErrorReply.of(number, ClosedError(WITHDRAWN_TEXT)))
            self._step.times.traces.pop((peer, number), None)
        return True

    def ends(self, requester: Requester) -> bool:
        """Refuse a write that is not made yet and return True, if it is withdrawn."""
        if requester.peer not in self.clients and requester.id not in self.requests.get(requester.peer, ()):
            return False
        requester.refuse(self._step, ClosedError(WITHDRAWN_TEXT))
        return True

    def clear(self) -> None:
        """Forget them all."""
        self.clients.clear()
        self.requests.clear()
