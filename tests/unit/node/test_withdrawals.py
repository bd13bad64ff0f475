"""Requests whose callers have gone leave every queue of a node."""

import pytest

from crdtkv.crdt.guards import EXISTS, guard_of
from crdtkv.node.kernel.events import ClientGone, Received
from crdtkv.node.requests.admission import ALWAYS_UNITS
from crdtkv.wire.client_messages import EntriesReply, GetRequest, MutateRequest
from crdtkv.wire.conditional_messages import ConditionalReply, Promise, withdrawal_of
from crdtkv.wire.messages import Withdraw
from crdtkv.wire.node_messages import RightsRequest

from .bucket_world import BUCKET, BucketWorld, swap_of
from .offering import HITS, K, Offering
from .one_node import OneNode
from .paxos import Paxos, value_in
from .several_nodes import CLIENT, KEY
from .slow_node import COLD, HOT, SlowNode, put
from .test_rights import stocked


@pytest.fixture(params=["cancels", "disconnects"])
def leaving(request):
    """Return the event by which the caller of a request goes."""
    return lambda number: Received(CLIENT, 0, [Withdraw(number)]) if request.param == "cancels" else ClientGone(CLIENT)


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


def test_a_request_leaves_the_admission_queue(leaving):
    node = OneNode()
    node.step(Received(CLIENT, 1, [put(7, HOT, b"x")]), Received(2, 1, [put(7, COLD, b"y")]), leaving(7))
    node.sync()
    (answer,) = node.ask(GetRequest(8, [HOT, COLD], "ONE", 5000))[CLIENT]
    assert [entry is not None for entry in answer.entries] == [False, True]


def test_reads_of_one_message_are_dropped_only_together():
    node = OneNode()
    some, both = GetRequest(1, [HOT, COLD], "ONE", 5000), GetRequest(3, [HOT, COLD], "ONE", 5000)
    answers = node.step(Received(CLIENT, 1, [some, both, Withdraw(2), Withdraw(3), Withdraw(4)]))[CLIENT]
    assert [(one.id, one.code) for one in answers[:2]] == [(3, "closed"), (4, "closed")]
    assert answers[2:] == [EntriesReply(1, [None, None])]


def test_a_withdrawal_does_not_outlast_its_step():
    node = OneNode()
    node.ask(Withdraw(1))
    assert node.ask(GetRequest(1, [HOT], "ONE", 5000))[CLIENT] == [EntriesReply(1, [None])]


def test_a_write_stops_waiting_for_the_disk(leaving):
    node = SlowNode()
    node.ask(put(7, COLD, b"new"))
    node.step(leaving(7))
    node.step(node.read())
    assert (node.value(), node.is_idle) == (b"old", True)


def test_a_write_stops_waiting_for_the_earlier_writes_of_its_key(leaving):
    cluster = Offering()
    cluster.hold_offers()
    cluster.send(K, cluster.request("x"))
    cluster.send(K, MutateRequest(99, HITS, "increment", [10], None, 0, "ONE", 2000))
    cluster.handle(K, Received(CLIENT + 1, 0, [cluster.request("y")]), leaving(99))
    cluster.release()
    assert cluster.counts() == [2, 2, 2]


def test_a_guarded_write_stops_waiting_for_a_round(leaving):
    cluster = Paxos()
    cluster.send(cluster.request("put", b"x"))
    held = []
    cluster.loses = lambda sender, to, one: (
        to == cluster.a and isinstance(one, Promise) and not held.append((sender, one))
    )
    cluster.handle(cluster.a, Received(CLIENT + 1, 0, [cluster.request("put", b"y")]))
    cluster.send(MutateRequest(99, KEY, "delete", [], guard_of(EXISTS, None, True), 0, "LOCAL_QUORUM", 2000))
    assert not cluster.answers
    cluster.handle(cluster.a, leaving(99))
    cluster.loses = lambda *_: False
    cluster.handle(cluster.a, *(Received(sender, cluster.topology.epoch, [one]) for sender, one in held))
    cluster.run(1)
    assert value_in(cluster.send(cluster.request("get"))) == b"x"


def test_a_decrement_stops_waiting_for_rights(leaving):
    world = stocked(10)
    held = []
    world.loses = lambda sender, to, one: isinstance(one, RightsRequest) and not held.append(one)
    world.ask("decrement", 4, "eu-2")
    world.flow()
    world.step("eu-2", leaving(len(world.outcomes)))
    world.step("eu-1", Received("eu-2", world.cores["eu-1"].topology.epoch, held))
    world.settle(1)
    assert world.rights("eu-1") == {"eu-1": 5, "eu-2": 5}


@pytest.mark.parametrize("bucket", [{"conditional_datacenter": "eu"}, {"datacenters": ["eu"]}])
@pytest.mark.parametrize("limit", ["calls", "bytes", "delay"])
def test_a_withdrawal_passes_the_limits_that_refuse_other_requests(bucket, limit):
    world = BucketWorld(buckets={BUCKET: bucket})
    core, read = world.cores["us-1"], swap_of(world)._replace(operation="get", value=None, turn=b"t", turn_ms=1000)
    assert isinstance(world.request("us-1", read), ConditionalReply)
    if limit == "calls":
        core.parts.mutation_flow._router._calls_max = 0
    elif limit == "bytes":
        core.parts.conditional_requests._remote.bytes_in_flight = core.parts.kernel.step.budget.remote_bytes
    else:
        admission = core.admission
        admission.queues.units = admission.queues.of(CLIENT).units = ALWAYS_UNITS
        admission._rate = 1.0
    assert world.request("us-1", read).code == "overloaded"
    assert isinstance(world.request("us-1", withdrawal_of(read, 0)), ConditionalReply)


def test_a_withdrawal_passes_a_disk_queue_that_is_full():
    node, read = SlowNode(), Paxos().request("get", identity=COLD, attempt=2)
    node.core.parts.gate.waiting_bytes = node.core.parts.kernel.step.budget.disk_wait_bytes
    assert node.ask(read)[CLIENT][0].code == "overloaded"
    assert node.ask(withdrawal_of(read, 9))[CLIENT] == [ConditionalReply(9, 0, None)]


def test_a_write_of_another_client_goes_on_waiting_for_its_key(leaving):
    cluster = Offering()
    cluster.hold_offers()
    for name in ("first", "second"):
        cluster.handle(K, Received(2, 0, [request := cluster.request(name)]))
    cluster.handle(K, leaving(request.id))
    cluster.release()
    assert cluster.counts() == [2, 2, 2]
