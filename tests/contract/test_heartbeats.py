"""Who sends how many heartbeats, and when a silent link is closed; in simulated time."""

import heapq
import itertools

import pytest

from crdtkv.links import link as link_module
from crdtkv.links.link import Link
from crdtkv.wire.messages import ReadsVersion
from crdtkv.wire.node_messages import ReplicaEntry
from tests.contract.link_ends import CLIENT, NODE, Owner, frames_for

pytestmark = pytest.mark.interpreted

PEER = NODE._replace(name="eu-2")
MESSAGE = ReplicaEntry(1, b"x")


class Clock:
    def __init__(self):
        self.now = 100.1
        self.turns = set()
        self._timers = []
        self._numbers = itertools.count()

    def call_later(self, delay_s, callback):
        heapq.heappush(self._timers, (self.now + delay_s, next(self._numbers), callback))

    def run(self, seconds):
        until = self.now + seconds
        while self._timers and self._timers[0][0] <= until:
            self.now, _, callback = heapq.heappop(self._timers)
            self.turns.add(self.now)
            callback()
        self.now = until


class Side:
    """A link and its transport, which delivers what is written after a millisecond."""

    def __init__(self, clock, hello):
        self.clock, self.owner, self.epoch = clock, Owner(), 0
        self.link = Link(self.owner, hello, lambda: self.epoch)
        self.other = None
        self.is_cut = False
        self._is_reading = True

    def write(self, data):
        if not self.is_cut and self.other.is_reading():
            self.clock.call_later(0.001, lambda: self.other.link.data_received(data))

    def pause_reading(self):
        self._is_reading = False

    def is_reading(self):
        return self._is_reading

    def is_closing(self):
        return False

    def get_write_buffer_size(self):
        return 0

    def get_extra_info(self, name):
        return None

    def set_write_buffer_limits(self, high):
        pass

    def abort(self):
        self.is_cut = True


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(link_module.clock, "monotonic_s", lambda: clock.now)
    monkeypatch.setattr(link_module.asyncio, "get_running_loop", lambda: clock)
    return clock


def linked(clock, hello=CLIENT, reads_version=None):
    node, other = Side(clock, NODE), Side(clock, hello)
    node.other, other.other = other, node
    if reads_version is not None:
        node.link.connection_made(node)
        node.link.data_received(frames_for(0, [hello, ReadsVersion(reads_version)]))
        other.is_cut = True
        other.link.connection_made(other)
        other.is_cut = False
    else:
        node.link.connection_made(node)
        other.link.connection_made(other)
    clock.run(3)
    node.owner.beats = other.owner.beats = 0
    return node, other


@pytest.mark.parametrize(
    ("hello", "reads_version", "expected"),
    [(CLIENT, None, range(22, 26)), (CLIENT, 2, range(112, 121)), (PEER, None, [120])],
)
def test_only_peers_and_old_clients_get_two_heartbeats_a_second(clock, hello, reads_version, expected):
    node, other = linked(clock, hello, reads_version)
    clock.run(60)
    assert other.owner.beats in expected
    assert node.link.is_open
    assert other.link.is_open


def test_answers_replace_heartbeats_except_those_that_report_the_clock(clock):
    node, client = linked(clock)
    node.owner.frame = lambda link, _: link.send([MESSAGE])
    for _ in range(600):
        client.link.send([MESSAGE])
        clock.run(0.1)
    assert 22 <= client.owner.beats <= 48


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_client_keeps_a_node_that_takes_long_to_answer_or_to_read(clock, is_paused):
    node, client = linked(clock)
    node.link.pause(is_paused)
    for gap_s in (0.1, 0.7, 1.9, 2.3, 4.0) * 5:
        client.link.send([MESSAGE])
        clock.run(gap_s)
    assert client.link.is_open


@pytest.mark.parametrize("phase_s", [0.0, 0.4, 1.1, 1.9, 2.4])
def test_a_client_gives_up_two_seconds_after_its_first_unanswered_request(clock, phase_s):
    node, client = linked(clock)
    clock.run(phase_s)
    client.link.send([MESSAGE])
    clock.run(0.6)
    node.link.send([MESSAGE])
    clock.run(0.002)
    node.is_cut = True
    for _ in range(19):
        client.link.send([MESSAGE])
        clock.run(0.1)
    assert client.link.is_open
    clock.run(0.7)
    assert not client.link.is_open


@pytest.mark.parametrize(("hello", "within_s"), [(CLIENT, 5.4), (PEER, 2.6)])
def test_an_idle_link_into_a_black_hole_is_closed(clock, hello, within_s):
    node, other = linked(clock, hello)
    node.is_cut = True
    clock.run(within_s)
    assert not other.link.is_open


@pytest.mark.parametrize("phase_s", [0.0, 0.8, 1.6])
def test_an_idle_client_learns_of_an_epoch_within_one_interval(clock, phase_s):
    node, client = linked(clock)
    clock.run(phase_s)
    node.epoch = 9
    clock.run(0.6)
    assert client.link.peer_epoch == 9


def test_the_heartbeats_to_all_peers_leave_in_one_turn(clock):
    for _ in range(8):
        linked(clock, PEER)
        clock.run(0.07)
    clock.turns.clear()
    clock.run(10)
    assert len(clock.turns) == 2 * 20  # each is sent, and received
