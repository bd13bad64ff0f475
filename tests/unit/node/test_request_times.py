"""What a node tells of slow requests, and of those that belong to a trace."""

from crdtkv.node.kernel.effects import Wait
from crdtkv.node.kernel.events import ClientGone, Durable, Received
from crdtkv.node.kernel.request_times import TRACED_MAX
from crdtkv.wire.client_messages import GetRequest
from crdtkv.wire.messages import Traced
from crdtkv.wire.node_messages import DigestRead, DigestReply, ReplicaWritten, WriteReplicas

from .one_node import CLIENT, ME, OneNode, identity, to

PARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


def test_a_slow_write_names_the_replicas_it_has_waited_for() -> None:
    node = OneNode()
    key = node.key_here()
    sent = to(node.put(key, "v", level="LOCAL_ALL"), WriteReplicas)
    began_s = node.now_s
    first, last = sent
    for replica, after_s in ((first, 0.1), (last, 0.9)):
        node.now_s += after_s
        node.from_node(str(replica), ReplicaWritten([sent[replica].rows[0]]))
    node.sync()
    (told,) = node.described
    assert (told.operation, told.level, told.outcome, told.identity) == ("put", "LOCAL_ALL", "ok", identity(key))
    assert (told.began_s, told.traceparent) == (began_s, "")
    assert told.waits == [
        Wait("write", str(first), began_s, began_s + 0.1),
        Wait("write", str(last), began_s, began_s + 0.1 + 0.9),
    ]


def test_a_write_that_failed_names_the_silent_replicas() -> None:
    node = OneNode()
    node.put(node.key_here(), "v", level="LOCAL_QUORUM")
    node.wait(5.1)
    (told,) = node.described
    assert told.outcome == "write_timeout"
    assert {(wait.node, wait.is_answered) for wait in told.waits} == {(name, False) for name in node.others}


def test_a_slow_read_names_its_replica_and_the_longest_fsync() -> None:
    node = OneNode()
    sent = to(node.get(node.key_here()), DigestRead)
    ((replica, request),) = sent.items()
    node.now_s += 0.6
    node.step(Durable(0, took_s=0.55))
    node.from_node(str(replica), DigestReply(request.id, []))
    (told,) = node.described
    assert (told.operation, told.sync_s) == ("get", 0.55)
    answered, hedged = told.waits
    assert (answered.node, answered.ended_s - answered.began_s > 0.5, answered.is_answered) == (replica, True, True)
    assert not hedged.is_answered, "the other replica was asked because the first one was late"


def test_quick_requests_are_not_told() -> None:
    node = OneNode()
    node.put(node.key_here(), "v")
    node.get(node.key_here(), level="ONE")
    assert node.described == []


def test_a_traced_request_is_told_with_its_trace_and_no_other_one() -> None:
    node = OneNode()
    keys = [key for key in map(str, range(1000)) if ME in node.homes(key)][:3]
    request = GetRequest(5, [identity(key) for key in keys], "ONE", 5000)
    node.step(Received(CLIENT, 1, [request, Traced(6, PARENT), Traced(99, PARENT)]))
    assert [(told.identity, told.traceparent) for told in node.described] == [(identity(keys[1]), PARENT)]
    node.step(ClientGone(CLIENT))
    assert not node.core.parts.kernel.step.times.traces


def test_traces_that_never_end_give_way() -> None:
    node = OneNode()
    node.step(Received(CLIENT, 1, [Traced(number, PARENT) for number in range(TRACED_MAX + 5)]))
    node.step(Received(CLIENT, 1, [Traced(0, "x" * 1_000_000)]))
    traces = node.core.parts.kernel.step.times.traces
    assert len(traces) == TRACED_MAX
    assert min(traces) == (CLIENT, 5)
