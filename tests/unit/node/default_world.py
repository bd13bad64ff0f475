"""Two data centers of three nodes at default settings, for hours of virtual time.

Nodes gossip, repair and collect on their own timers, and time jumps from one timer to the next. Messages and syncs take
no time. `sent` stays empty.

Most of the cost is the anti-entropy of each second. With a `tick_s` of 10, an hour costs a tenth as much; timers then
fire up to that late, so paced work is slower, and gossip suspects no node. `wait` skips a grace period in one jump.
"""

from collections import deque

from crdtkv.node.kernel.events import ConsumerIdle, Received
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from tests.unit.node.several_nodes import CLIENT, default_config
from tests.unit.node.two_datacenters import TIMEOUT_MS, World


class DefaultWorld(World):
    happenings_max = 200_000
    #: The shortest jump of time.
    tick_s = 0.001

    def __init__(self, seed=0, **sections):
        super().__init__(seed, model=default_config(3, ("eu", "us"), **sections))
        self.settle(10)

    def write(self, identities, operation, *arguments, at="eu-1", ttl_ms=None):
        """Make the default write of some keys in one frame, and check that all are acknowledged."""
        requests = [
            MutateRequest(number, identity, operation, [*arguments], None, 0, "LOCAL_QUORUM", TIMEOUT_MS, ttl_ms)
            for number, identity in enumerate(identities, len(self.outcomes) + 1)
        ]
        outcomes = [self.expect(request.id) for request in requests]
        self.step(at, Received(CLIENT, 0, requests))
        self.flow()
        for outcome in outcomes:
            while outcome.answer is None and self.now_s < outcome.asked_at + TIMEOUT_MS / 1000:
                self.settle(self.tick_s)
            assert isinstance(outcome.answer, MutateReply), outcome

    def settle(self, seconds):
        until_s = self.now_s + seconds
        self.flow()
        while self.now_s < until_s:
            timers, second = self.timers(), int(self.now_s)
            self.now_s = min(until_s, max(self.now_s + self.tick_s, min(timers.values(), default=until_s)))
            for name, at_s in timers.items():
                if at_s <= self.now_s:
                    self.arrive(name)
            if int(self.now_s) > second:
                self._poll_streams()
            self.flow()

    def _poll_streams(self):
        self._redeliver()
        for name, core in self.cores.items():
            if len(core.parts.outbox) and not (self.is_cut or self.streams[name[:2]] or self.pulled):
                self.arrive(name, *[ConsumerIdle(peer, self.now_s) for peer in core.peers])

    def _send(self, name, peer, messages):
        if isinstance(peer, int):
            super()._send(name, peer, messages)
        else:
            self.links.setdefault((name, peer), deque()).extend(messages)
