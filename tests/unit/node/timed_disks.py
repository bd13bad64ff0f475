"""Three nodes and a real client core in simulated time, on disks whose fsyncs take as long as a test says."""

from collections import Counter
from functools import partial
from random import Random

from crdtkv import LOCAL_QUORUM
from crdtkv.client.core.client_core import ClientCore
from crdtkv.client.core.events import LinkDown, LinkUp, TopologySeen
from crdtkv.client.core.modifying import Modify
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.timers import Timers
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.wire.client_messages import TopologyRequest
from crdtkv.wire.messages import Hello
from tests.unit.node.several_nodes import CLIENT, Cluster, config

USER = 2
HOP_S = 0.002


class TimedDisks(Cluster):
    """`fsync_s` has the time of each node's fsyncs, which vary by 5%. `took_s` has that of each call."""

    def __init__(self, seed=0):
        super().__init__(config(3, partitions=16))
        self.random = Random(seed)
        self.fsync_s = dict.fromkeys(self.names, HOP_S)
        self.took_s = {}
        self._began_s = {}
        self._agenda = Timers()
        self._syncing = set()
        self.client = ClientCore(self.random)
        self.handle("eu-1", Received(CLIENT, 0, [TopologyRequest(1)]))
        self.client.handle([TopologySeen("eu", 0, self.answers.pop())], self.now_s)
        self.links = {link.node: link for link in self.client.routing.links.values()}
        for name, link in self.links.items():
            self.client.handle([LinkUp(link.number, Hello("c", "eu", "node", name))], self.now_s)

    def stop(self, name):
        while self._syncing:
            self._advance()
        super().stop(name)
        self.client.handle([LinkDown(self.links[name].number)], self.now_s)

    def increment(self, keys, per_s, level=LOCAL_QUORUM):
        identities = [identity_of("default", "counter", str(key)) for key in keys]
        calls = [Write(one, Mutation("increment", [1]), level, 5.0, Observations()) for one in identities]
        return self.call(calls, per_s)

    def call(self, calls, per_s):
        """Begin calls at a fixed rate; count the types of their outcomes. A `Modify` goes on to write."""
        for number, call in enumerate(calls):
            self._agenda.at(self.now_s + number / per_s, partial(self._begin, call))
        self.took_s = {}
        while len(self.took_s) < len(calls):
            self._advance()
        return Counter(type(call.error or call.result).__name__ for call in self.took_s)

    def _advance(self):
        timers = self.timers()
        self.now_s = max(self.now_s + HOP_S, min(self._agenda.next_at, self.client.timers.next_at, *timers.values()))
        self._agenda.fire(self.now_s)
        self._carry_out(self.client.handle([], self.now_s))
        for name, at_s in timers.items():
            if at_s <= self.now_s:
                self.arrive(name)
        while self._deliver():
            pass
        for name in self.names:
            if self.is_syncing(name) and name not in self._syncing:
                self._syncing.add(name)
                took_s = self.fsync_s[name] * self.random.uniform(0.95, 1.05)
                self._agenda.at(self.now_s + took_s, partial(self._synced, name, took_s))

    def _synced(self, name, took_s):
        self._syncing.remove(name)
        self.end_sync(name, took_s)

    def _begin(self, call):
        self._began_s[call] = self.now_s
        self._carry_out(self.client.begin([call], self.now_s))

    def _carry_out(self, effects):
        for number, messages in effects.sends.items():
            self.arrive(self.client.routing.links[number].node, Received(USER, 0, messages))
        for call in effects.ended:
            if isinstance(call, Modify) and call.result and not call.result.revision:
                self._agenda.at(self.now_s, partial(self._begin, call.then(call.result, b"\1")))
            else:
                self.took_s[call] = self.now_s - self._began_s[call]

    def _send(self, name, peer, messages):
        if peer == USER:
            self._agenda.at(self.now_s, partial(self._receive, name, messages))
        else:
            super()._send(name, peer, messages)

    def _receive(self, name, messages):
        self._carry_out(self.client.received(self.links[name].number, self.topology.epoch, messages, 0.0, self.now_s))
