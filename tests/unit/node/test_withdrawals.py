"""Conditional requests whose callers have gone keep no other request waiting."""

import pytest

from crdtkv.node.kernel.events import ClientGone, Received
from crdtkv.wire.conditional_messages import ConditionalReply, withdrawal_of

from .several_nodes import CLIENT
from .test_conditional_writes import Paxos, value_in


def reads_of(cluster, count):
    return [cluster.request("get", turn=bytes([n]), turn_ms=1000, timeout_ms=9000) for n in range(count)]


def withdrawals(requests):
    return [withdrawal_of(request, request.id + 1000) for request in requests]


@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize("disconnects", [False, True])
def test_requests_without_a_caller_leave_the_line(is_forwarded, disconnects):
    cluster = Paxos()
    at = cluster.b if is_forwarded else cluster.a
    first, *gone, last = reads_of(cluster, 9)
    cluster.handle(at, Received(CLIENT, 0, [first]), Received(CLIENT + 1, 0, [*gone]), Received(CLIENT, 0, [last]))
    cluster.handle(at, ClientGone(CLIENT + 1) if disconnects else Received(CLIENT + 1, 0, withdrawals(gone)))
    assert cluster.answer_to(last) is None
    assert cluster.send(cluster.request("put", b"x", turn=first.turn, turn_ms=1000), at).revision
    assert value_in(cluster.answer_to(last)) == b"x"


def test_a_withdrawal_passes_the_turn_on():
    cluster = Paxos()
    first, second = reads_of(cluster, 2)
    cluster.handle(cluster.a, Received(CLIENT, 0, [first, second]))
    assert cluster.answer_to(second) is None
    cluster.send(*withdrawals([first]))
    assert isinstance(cluster.answer_to(second), ConditionalReply)


def test_a_request_that_is_withdrawn_during_its_round_gets_no_turn():
    cluster = Paxos()
    first, second = reads_of(cluster, 2)
    held = []
    cluster.loses = lambda sender, to, one: to == cluster.a and not held.append((sender, one))
    cluster.handle(cluster.a, Received(CLIENT, 0, [first, second]))
    cluster.send(*withdrawals([first]))
    cluster.loses = lambda *_: False
    cluster.handle(cluster.a, *(Received(sender, cluster.topology.epoch, [one]) for sender, one in held))
    assert isinstance(cluster.answer_to(first), ConditionalReply)
    assert isinstance(cluster.answer_to(second), ConditionalReply)


def test_a_write_that_is_withdrawn_before_its_round_is_not_applied():
    cluster = Paxos()
    write = cluster.request("put", b"x")
    cluster.handle(cluster.a, Received(CLIENT, 0, [write, *withdrawals([write])]))
    assert cluster.answer_to(write).code == "closed"
    assert value_in(cluster.send(cluster.request("get"))) is None
