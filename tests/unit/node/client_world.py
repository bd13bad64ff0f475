"""A `BucketWorld` with a real client core, whose home is eu. Its links can lose and delay what a test chooses."""

from collections import deque
from random import Random

from crdtkv.client.core.client_core import ClientCore
from crdtkv.client.core.events import LinkUp, PageDelivered, PageTaken, TopologySeen
from crdtkv.client.core.subscription import WatchPage
from crdtkv.node.kernel.events import Received
from crdtkv.wire.client_messages import TopologyRequest
from crdtkv.wire.codec import decode_frame, encode_frame
from crdtkv.wire.messages import Hello
from tests.unit.node.bucket_world import BucketWorld
from tests.unit.node.several_nodes import STEP_S

USER = 2


class ClientWorld(BucketWorld):
    """`holds` chooses the messages to and from the client that go to `held_back`. Watches take their pages at once."""

    def __init__(self, **sections):
        self.client = None
        self.holds = lambda message: False
        self.held_back = []
        self.rows = {}
        self._frames = deque()
        super().__init__(**sections)

    def connect(self, datacenters=("eu", "us")):
        """Replace the client by a new one."""
        replies = [self.request(f"{name}-1", TopologyRequest(0)) for name in datacenters]
        self._frames.clear()
        self.client = ClientCore(Random(len(self.outcomes)))
        for rank, (name, reply) in enumerate(zip(datacenters, replies, strict=True)):
            self.tell(TopologySeen(name, rank, reply))
        for link in list(self.client.routing.links.values()):
            self.tell(LinkUp(link.number, Hello("c", link.node[:2], "node", link.node)))
        return self.client.routing.views[0]

    def begin(self, call):
        self._carry_out(self.client.begin([call], self.now_s))
        self.flow()
        return call

    def finish(self, call):
        """Return the result of a call that has begun, or its error."""
        while not call.is_over:
            self.settle(STEP_S)
        return call.error or call.result

    def call(self, call):
        return self.finish(self.begin(call))

    def tell(self, *events):
        self._carry_out(self.client.handle(events, self.now_s))

    def release(self):
        """Deliver what was held back."""
        self.holds = lambda message: False
        self._frames += self.held_back
        self.held_back = []
        self.flow()

    def flow(self):
        super().flow()
        while self._frames:
            node, epoch, message = frame = self._frames.popleft()
            messages = decode_frame(encode_frame(0, [message])).messages
            if self.holds(message):
                self.held_back.append(frame)
            elif epoch is None:
                self.step(node, Received(USER, 0, messages))
            else:
                [link] = [link for link in self.client.routing.links.values() if link.node == node]
                self._carry_out(self.client.received(link.number, epoch, messages, 0.0, self.now_s))
            super().flow()

    def wait(self, seconds):
        """Run the client's timers on time: it does not suspect a node after a pause of its own."""
        until_s = self.now_s + seconds
        while self.client is not None and self.client.timers.next_at <= until_s:
            self.now_s = max(self.now_s, self.client.timers.next_at)
            self.tell()
            self.flow()
        super().wait(until_s - self.now_s)

    def _carry_out(self, effects):
        for number, messages in effects.sends.items():
            self._frames += [(self.client.routing.links[number].node, None, message) for message in messages]
        for call, page in effects.pages:
            self.rows.setdefault(call, []).extend(page.reply.rows if isinstance(page, WatchPage) else page.rows)
            if isinstance(page, WatchPage):
                self.tell(PageTaken(page), PageDelivered(page))

    def _send(self, name, peer, messages):
        if peer == USER:
            self._frames += [(name, self._epoch(name), message) for message in messages]
        else:
            super()._send(name, peer, messages)
