"""`AskEach`: one request to every node of the first data center, for example `status`. `AskAny`: to any node."""

from collections.abc import Callable
from typing import Any

from crdtkv.client.core.calls import Call
from crdtkv.client.core.failures import LinkLost, NoAnswer
from crdtkv.client.core.node_link import NodeLink
from crdtkv.client.core.parts import ClientParts
from crdtkv.errors import CrdtkvError
from crdtkv.wire.messages import Message

#: A node that has no link after so long is taken to be down.
LINKED_WITHIN_S = 2.0
#: How long `AskAny` waits for one node before it also asks the next.
NEXT_AFTER_S = 0.1


class AskEach(Call):
    """A request to each node. The result has the answers by node name, without nodes that did not answer.

    `request` returns the message for a request id. If a node refuses the request, the call ends with that error. A
    client that has just connected may still be connecting to some nodes: these are asked when they are linked.
    """

    waits_for_links = True

    def __init__(self, request: Callable[[int], Message], timeout_s: float, only: str = "") -> None:
        super().__init__()
        #: If set, the one node that is asked.
        self._only = only
        self._request = request
        self._timeout_s = timeout_s
        self._waiting = 0
        self._deadline_s = 0.0
        #: By the number of a link that was neither opened nor refused yet: its node.
        self._dialed: dict[int, str] = {}
        self._answers: dict[str, Any] = {}
        self._error: CrdtkvError | None = None

    def begin(self, parts: ClientParts) -> None:
        """Send the request to all nodes at once."""
        self.parts = parts
        view = parts.routing.views[0]
        linked = view.linked
        self._deadline_s = parts.step.now + self._timeout_s
        self._dialed = {
            link.number: node for node, link in view.links.items() if not link.was_opened and node not in linked
        }
        if self._only:
            linked = {node: link for node, link in linked.items() if node == self._only}
            self._dialed = {number: node for number, node in self._dialed.items() if node == self._only}
        self._waiting = len(linked) + len(self._dialed) + 1
        for node, link in linked.items():
            self._ask(node, link)
        if self._dialed:
            parts.timers.at(min(self._deadline_s, parts.step.now + LINKED_WITHIN_S), self._give_up)
        self._part_ended()

    def linked(self, link: NodeLink) -> None:
        """Ask a node that is linked now."""
        node = self._dialed.pop(link.number, None)
        if node is not None and link.is_open:
            self._ask(node, link)
        elif node is not None:
            self._part_ended()

    def _ask(self, node: str, link: NodeLink) -> None:
        left_s = max(0.001, self._deadline_s - self.parts.step.now)
        link.ask(self._request(link.next_id()), _NodeRequest(self, node), left_s)

    def _give_up(self) -> None:
        """Wait no longer for nodes that are not linked."""
        dialed, self._dialed = self._dialed, {}
        for _ in dialed:
            self._part_ended()

    def part_answered(self, node: str, answer: Any) -> None:
        """Handle the answer of a node; of `inspect` it is None if the node stores nothing."""
        self._answers[node] = answer
        self._part_ended()

    def part_failed(self, node: str, error: CrdtkvError) -> None:
        """Handle a failure: the call ends with the first refusal; a lost link or a timeout counts as no answer."""
        if not isinstance(error, (LinkLost, NoAnswer)):
            self._error = self._error or error
        self._part_ended()

    def _part_ended(self) -> None:
        """End the call after the last node."""
        self._waiting -= 1
        if not self._waiting:
            self.end(self._answers, self._error)


class AskAny(Call):
    """A request to one linked node after another, until one answers; the result says whether one did.

    The nodes of the data center in use are asked first, then those that the client may fail over to.
    """

    def __init__(self, request: Callable[[int], Message], timeout_s: float) -> None:
        super().__init__()
        self._request = request
        self._timeout_s = timeout_s
        self._deadline_s = 0.0
        self._unasked: list[NodeLink] = []
        self._waiting = 0

    def begin(self, parts: ClientParts) -> None:
        """Ask the first node."""
        self.parts = parts
        self._deadline_s = parts.step.now + self._timeout_s
        current = parts.routing.current
        views = [current, *[view for view in parts.routing.views if view is not current]]
        self._unasked = [link for view in views for link in view.linked.values()]
        self._ask_next()

    def answered(self, reply: Any) -> None:
        """End the call."""
        self.end(True)

    def failed(self, error: CrdtkvError) -> None:
        """Continue with the next node."""
        self._waiting -= 1
        self._ask_next()

    def _ask_next(self) -> None:
        if self.is_over:
            return
        now = self.parts.step.now
        self._unasked = [link for link in self._unasked if link.is_open]
        if self._unasked and now < self._deadline_s:
            link = self._unasked.pop(0)
            self._waiting += 1
            self.parts.timers.at(now + NEXT_AFTER_S, self._ask_next)
            link.ask(self._request(link.next_id()), self, self._deadline_s - now)
        elif not self._waiting:
            self.end(False)


class _NodeRequest:
    """The request to one node."""

    def __init__(self, asking: AskEach, node: str) -> None:
        self._asking = asking
        self._node = node

    def answered(self, reply: Any) -> None:
        self._asking.part_answered(self._node, reply)

    def failed(self, error: CrdtkvError) -> None:
        self._asking.part_failed(self._node, error)
