"""`MemoryBus`: the streams and topology documents of a cluster in this process. It loses nothing that it has stored."""

import itertools
import math
from collections import defaultdict, deque
from collections.abc import Mapping
from typing import NamedTuple

from crdtkv.inprocess.driver import Driver
from crdtkv.inprocess.node import Node
from crdtkv.node.kernel.effects import AckStream, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import BusMessage, ConsumerIdle, Published, StreamMessage, TopologyChanged
from crdtkv.ring.topology import Topology
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.node_messages import LeafRequest, RootsRequest, SegmentsRequest

#: How often refused messages are delivered again, and idle consumers are reported.
POLL_S = 0.5
#: The requests of anti-entropy, which would bring over what a held stream does not.
_COMPARING = (RootsRequest, SegmentsRequest, LeafRequest)

#: The data center that has published a message, and the one that consumes it.
Route = tuple[str, str]


class _Delivered(NamedTuple):
    route: Route
    payload: bytes
    #: None if the node has refused it.
    node: Node | None


class MemoryBus:
    """All methods need the driver's lock. `cuts` are the routes on which nothing passes.

    While `is_held`, streams deliver nothing, and data centers cannot compare their entries. Requests still pass.
    """

    def __init__(self, documents: dict[str, Topology], nodes: Mapping[str, Node], driver: Driver) -> None:
        self.documents = documents
        self.cuts: set[Route] = set()
        self.is_held = False
        self._nodes = nodes
        self._driver = driver
        self._waiting: dict[Route, deque[bytes]] = defaultdict(deque)
        self._delivered: dict[int, _Delivered] = {}
        self._handles = itertools.count(1)
        self._poll_at = 0.0 if len(documents) > 1 else math.inf

    def publish(self, sender: Node, publish: Publish) -> None:
        """Store a message for its consumers."""
        for receiver in self.documents:
            if receiver != sender.datacenter and publish.receiver in ("", receiver):
                self._waiting[sender.datacenter, receiver].append(publish.payload)
        sender.put(Published(publish.number, True))
        self._driver.has_events(self)

    def ack(self, ack: AckStream) -> None:
        """Forget a message, or keep it until the next poll."""
        delivered = self._delivered.pop(ack.handle, None)
        if delivered is not None and not ack.applied:
            self._delivered[ack.handle] = delivered._replace(node=None)

    def send(self, sender: Node, send: SendBus) -> None:
        """Pass a payload to a node of another data center, if it can be reached."""
        if self.is_held and isinstance(decode_frame(send.payload).messages[-1], _COMPARING):
            return
        if (sender.datacenter, send.datacenter) not in self.cuts and send.node in self._nodes:
            self._nodes[send.node].put(BusMessage(send.payload, sender.datacenter))

    def propose(self, proposer: Node, proposal: Proposal) -> None:
        """Replace a topology document by compare-and-set. Raises `StorageError`."""
        if self.documents[proposer.datacenter] == proposal.known:
            proposer.disk.keep_topology(proposal.wanted)
            self.documents[proposer.datacenter] = proposal.wanted
        for node in self._running(proposer.datacenter):
            self.tell_topology(node)

    def tell_topology(self, node: Node) -> None:
        """Give a node the document of its data center, if that is newer than its own."""
        document = self.documents[node.datacenter]
        if node.core is not None and document.epoch > node.core.topology.epoch:
            node.put(TopologyChanged(document))

    def take_back(self, node: Node | None) -> None:
        """Queue the messages again that a stopped node has not acknowledged; with None, the refused ones."""
        for handle in [handle for handle, one in self._delivered.items() if one.node is node]:
            route, payload, _ = self._delivered.pop(handle)
            self._waiting[route].append(payload)

    def step(self) -> None:
        """Deliver all messages that can be delivered."""
        now_s = self._driver.now().monotonic_s
        if now_s >= self._poll_at:
            self._poll_at = now_s + POLL_S
            self._poll(now_s)
        for route, waiting in self._waiting.items():
            nodes = self._running(route[1]) if route not in self.cuts and not self.is_held else []
            while waiting and nodes:
                handle, payload = next(self._handles), waiting.popleft()
                node = nodes[handle % len(nodes)]
                self._delivered[handle] = _Delivered(route, payload, node)
                node.put(StreamMessage(route[0], handle, payload))

    def next_timer(self) -> float:
        """See `Stepping`."""
        return self._poll_at

    def _poll(self, now_s: float) -> None:
        self.take_back(None)
        busy = {one.route for one in self._delivered.values()}
        for route, waiting in self._waiting.items():
            for node in self._running(route[0]) if not waiting and route not in busy else []:
                if node.core is not None and len(node.core.parts.outbox):
                    node.put(ConsumerIdle(route[1], now_s))

    def _running(self, datacenter: str) -> list[Node]:
        return [node for node in self._nodes.values() if node.datacenter == datacenter and node.core is not None]
