"""A client leaves a node that answers late, and returns when pings show that it has recovered."""

from dataclasses import replace

import pytest

from crdtkv.client.core.reading import Read
from crdtkv.ids import identity_of
from crdtkv.quorum.level import LOCAL_QUORUM, ONE
from crdtkv.wire.client_messages import EntriesReply
from crdtkv.wire.messages import Ping, Pong

from .stage import KEY, Stage, topology

COUNTER = identity_of("default", "counter", "k")


class Nodes(Stage):
    """Answers after a delay that depends on the node and the message."""

    ignored = ()

    def __init__(self, cluster_version=5, nodes=3):
        super().__init__(replace(topology(nodes=nodes), cluster_version=cluster_version))
        self.delay_s = lambda node, message: 0
        self.due, self.pings = [], 0

    def read_for(self, seconds, key=KEY, level=LOCAL_QUORUM, per_s=100):
        """Return the nodes that get the reads."""
        asked = set()
        for tick in range(round(seconds * 100)):
            if tick % (100 // per_s) == 0:
                self.begin(Read(key, level, 5.0))
            sent, self.sent = self.sent, {}
            for node, messages in sent.items():
                for message in messages:
                    if isinstance(message, Ping):
                        self.pings += 1
                    else:
                        asked.add(node)
                    answer = Pong(message.id) if isinstance(message, Ping) else EntriesReply(message.id, [None])
                    self.due.append((self.now + self.delay_s(node, message), node, answer))
            for item in [item for item in self.due if item[0] <= self.now]:
                self.due.remove(item)
                self.answer(*item[1:])
            self.advance(0.01)
        return asked

    def throttle(self, slow):
        """Let a node run for a fifth of every 100 ms."""
        self.delay_s = lambda node, _: max(0, 0.08 - self.now % 0.1) if node == slow else 0


def test_requests_avoid_a_throttled_node_until_it_has_recovered():
    nodes = Nodes()
    (first,) = nodes.read_for(1)
    assert nodes.pings == 0
    nodes.throttle(first)
    nodes.read_for(1.5)
    assert first not in nodes.read_for(15) | nodes.read_for(15, level=ONE)
    nodes.throttle(None)
    nodes.read_for(6)
    nodes.pings = 0
    assert (nodes.read_for(10), nodes.pings) == ({first}, 0)
    nodes.throttle(first)
    nodes.read_for(1.5)
    assert first not in nodes.read_for(1)


@pytest.mark.parametrize("was_slow", [False, True])
def test_one_late_ping_keeps_a_node_slow_but_does_not_make_it_so(was_slow):
    nodes = Nodes()
    (first,) = nodes.read_for(0.1)
    nodes.throttle(first if was_slow else None)
    nodes.read_for(3)
    late = iter([0.05])
    nodes.delay_s = lambda node, message: node == first and (next(late, 0) if isinstance(message, Ping) else 0.05)
    nodes.read_for(4)
    assert not [*late]
    assert (first not in nodes.read_for(0.5)) is was_slow


def test_rare_slow_requests_cause_no_pings():
    nodes = Nodes()
    nodes.delay_s = lambda *_: 0.1 if nodes.now % 6 < 0.05 else 0
    nodes.read_for(16)
    assert nodes.pings == 0


@pytest.mark.parametrize("pings_too", [False, True])
def test_slow_requests_or_a_distant_data_center_move_nothing_and_cost_few_pings(pings_too):
    nodes = Nodes()
    nodes.delay_s = lambda _, message: 0.05 if pings_too or not isinstance(message, Ping) else 0
    assert len(nodes.read_for(20)) == 1
    assert 0 < nodes.pings <= 8 * 4


def test_an_overloaded_ring_gets_few_pings_however_long_it_was_calm():
    nodes = Nodes(nodes=18)
    nodes.read_for(20)
    nodes.delay_s = lambda _, message: 0.01 if isinstance(message, Ping) else 0.25
    for number in range(100):
        nodes.read_for(0.5, identity_of("default", "counter", f"k{number}"), per_s=2)
    assert 48 < nodes.pings <= 80


def test_a_client_with_few_requests_rarely_tests_a_slow_node_again():
    nodes = Nodes()
    (first,) = nodes.read_for(0.1)
    nodes.throttle(first)
    nodes.read_for(1.5)
    nodes.pings = 0
    assert first not in nodes.read_for(200, per_s=1)
    assert 0 < nodes.pings <= 40


def test_of_a_key_with_a_fixed_coordinator_only_quorum_reads_move():
    nodes = Nodes()
    (first,) = nodes.read_for(0.1, COUNTER)
    nodes.throttle(first)
    nodes.read_for(1.5, COUNTER)
    assert first not in nodes.read_for(1, COUNTER)
    assert nodes.read_for(1, COUNTER, ONE) == {first}


def test_a_slow_node_is_used_when_no_other_is_left():
    nodes = Nodes()
    (first,) = nodes.read_for(0.1)
    nodes.throttle(first)
    nodes.read_for(1.5)
    for other in {"eu-1", "eu-2", "eu-3"} - {first}:
        nodes.down(other)
    assert nodes.read_for(7) == {first}


def test_a_key_that_has_no_other_replicas_is_read_from_a_slow_one():
    nodes = Nodes()
    for link in nodes.core.routing.links.values():
        link.is_slow = True
    assert nodes.read_for(0.1)


def test_nodes_of_earlier_releases_get_no_pings():
    nodes = Nodes(cluster_version=4)
    nodes.throttle(*nodes.read_for(0.1))
    nodes.read_for(2)
    assert nodes.pings == 0
