"""The deadline and the turn of a `modify`, and what it gives up when its caller goes."""

from dataclasses import replace

import pytest

from crdtkv.client.core.modifying import Modify
from crdtkv.client.core.observations import Observations
from crdtkv.errors import Overloaded
from crdtkv.wire.conditional_messages import ConditionalReply, ConditionalRequest
from crdtkv.wire.messages import Withdraw

from .stage import KEY, Stage, topology


def begun(cluster_version=4):
    stage = Stage(replace(topology(), cluster_version=cluster_version))
    stage.begin(call := Modify(KEY, 7000, True, 5.0, Observations()))
    return stage, call, *stage.take_any(ConditionalRequest)


def test_the_write_has_the_turn_of_the_read_and_the_time_that_is_left():
    stage, call, node, read = begun()
    stage.answer(node, ConditionalReply(read.id, 0, None))
    stage.advance(2)
    stage.begin(call := call.then(stage.ended[call], b"x"))
    write = stage.take(node, ConditionalRequest)
    assert (write.value, write.turn, write.turn_ms, write.timeout_ms) == (b"x", read.turn, 2 * read.turn_ms, 3000)
    assert (write.ttl_ms, write.keeps_ttl) == (7000, True)
    stage.answer(node, ConditionalReply(write.id, 9, None))
    stage.cancel(call)
    assert not stage.sent


@pytest.mark.parametrize("has_turn", [False, True])
def test_a_caller_that_goes_gives_up_its_place_or_its_turn(has_turn):
    stage, call, node, read = begun()
    if has_turn:
        stage.answer(node, ConditionalReply(read.id, 0, None))
    stage.cancel(call)
    stage.cancel(call)
    if not has_turn:
        assert stage.sent[node].pop() == Withdraw(read.id)
    last = stage.take(node, ConditionalRequest)
    assert (last.operation, last.operation_id, last.attempt, last.turn) == ("withdraw", read.operation_id, 1, read.turn)


def test_before_cluster_version_4_a_read_ends_the_turn():
    stage, call, node, read = begun(cluster_version=3)
    stage.cancel(call)
    last = stage.take(node, ConditionalRequest)
    assert (last.operation, last.turn, last.turn_ms) == ("get", read.turn, 0)


def test_a_function_that_takes_too_long_writes_nothing():
    stage, call, node, read = begun()
    stage.answer(node, ConditionalReply(read.id, 0, None))
    stage.advance(5)
    stage.begin(call := call.then(stage.ended[call], b"x"))
    assert isinstance(stage.ended[call], Overloaded)
    assert stage.take(node, ConditionalRequest).operation == "withdraw"


def test_an_attempt_at_a_silent_node_is_withdrawn_there():
    stage, _, node, _ = begun()
    stage.advance(0.7)
    assert [(one.operation, one.attempt) for one in stage.sent.pop(node)] == [("withdraw", 1)]
    assert stage.take_any(ConditionalRequest)[1].attempt == 2


def test_a_canceled_call_leaves_the_queue_of_a_full_window():
    stage, _, node, _ = begun()
    stage.link(node).window.limit = 1
    stage.begin(call := Modify(KEY, None, False, 5.0, Observations()))
    assert stage.link(node).window.waiting
    stage.cancel(call)
    assert not stage.link(node).window.waiting
    assert not stage.sent
