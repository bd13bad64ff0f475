"""A client leaves a stalled node quickly, but does not flood a busy cluster with retries."""

import pytest

from crdtkv import LOCAL_QUORUM
from crdtkv.client.core.early_retries import FIRST_LIMIT
from crdtkv.client.core.node_link import LOST_S
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.reading import Read
from crdtkv.client.core.retries import FIRST_PAUSE_S
from crdtkv.client.core.silence import SUSPECT_MAX_S, SUSPECT_S, SWEEP_S
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.wire.client_messages import GetRequest, MutateReply
from tests.unit.client.core.stage import KEY, Stage
from tests.unit.client.core.test_tentative_writes import RING

WRITES = 7 * FIRST_LIMIT


def write(stage, count, timeout_s=30.0):
    stage.begin(*(Write(KEY, Mutation("put", [b"v"]), LOCAL_QUORUM, timeout_s, Observations()) for _ in range(count)))
    return taken(stage)


def taken(stage):
    sent, stage.sent = stage.sent, {}
    return [(node, request) for node, requests in sent.items() for request in requests]


def next_retries(stage):
    for _ in range(200):
        if not stage.sent:
            stage.advance(0.005)
    stage.advance(FIRST_PAUSE_S)
    return taken(stage)


def acknowledge(stage, attempts):
    for node, request in attempts:
        stage.answer(node, MutateReply(request.id, 1, "eu-1.0", 1))


def operations(attempts):
    return {request.operation_id[:16] for _, request in attempts}


def test_only_the_oldest_writes_are_retried_while_no_node_answers():
    stage = Stage(RING)
    first = write(stage, WRITES)
    stage.advance(1.0)
    assert operations(taken(stage)) == operations(first[:FIRST_LIMIT])
    acknowledge(stage, first)
    assert [type(result) for result in stage.ended.values()] == [MutateReply] * WRITES


def test_the_retries_double_while_the_other_nodes_answer():
    stage = Stage(RING)
    write(stage, WRITES)
    for factor in (1, 2, 4):
        retries = next_retries(stage)
        assert len(retries) == factor * FIRST_LIMIT
        acknowledge(stage, retries)
    assert len(stage.ended) == WRITES


@pytest.mark.parametrize("end", ["answered", "forgotten", "reconnected"])
def test_the_limit_starts_low_again_at_the_next_silence(end):
    stage = Stage(RING)
    first = write(stage, FIRST_LIMIT)
    node = first[0][0]
    acknowledge(stage, next_retries(stage))
    if end == "answered":
        acknowledge(stage, first)
    elif end == "forgotten":
        stage.advance(LOST_S)
        stage.answer(node)
    else:
        stage.down(node)
        stage.up(node)
    assert {name for name, _ in write(stage, 2 * FIRST_LIMIT)} == {node}
    assert len(next_retries(stage)) == FIRST_LIMIT


@pytest.mark.parametrize("is_killed", [True, False])
def test_all_writes_leave_a_node_that_is_lost_or_silent_for_long(is_killed):
    stage = Stage(RING)
    first = write(stage, 2 * FIRST_LIMIT)
    stage.down(first[0][0]) if is_killed else stage.advance(SUSPECT_MAX_S + SWEEP_S)
    stage.advance(2 * FIRST_PAUSE_S)
    assert operations(taken(stage)) == operations(first)


def test_writes_with_a_short_timeout_are_all_retried_at_once():
    stage = Stage(RING)
    first = write(stage, WRITES, timeout_s=0.3)
    assert operations(next_retries(stage)) == operations(first)


def test_queued_writes_leave_a_silent_node_after_those_in_flight():
    stage = Stage(RING)
    [(node, _), *_] = write(stage, FIRST_LIMIT + 1)
    stage.link(node).window.limit = FIRST_LIMIT + 1.0
    assert not write(stage, 10)
    retries = next_retries(stage)
    assert len(retries) == FIRST_LIMIT
    acknowledge(stage, retries)
    assert [name != node for name, request in next_retries(stage) if request.tried is None] == [True] * 10


def test_reads_do_not_wait_behind_the_writes():
    stage = Stage(RING)
    [(node, _), *_] = write(stage, FIRST_LIMIT + 1)
    stage.begin(Read(KEY, LOCAL_QUORUM, 5.0))
    stage.take(node, GetRequest)
    assert sum(isinstance(request, GetRequest) for _, request in next_retries(stage)) == 1


@pytest.mark.parametrize("is_retry_faster", [True, False])
def test_a_slow_node_gets_more_time_only_if_the_others_are_no_faster(is_retry_faster):
    stage = Stage(RING)
    first = write(stage, 1)
    retry = next_retries(stage)
    stage.advance(0.1)
    acknowledge(stage, retry + first if is_retry_faster else first + retry)
    assert write(stage, 1)[0][0] == first[0][0]
    stage.advance(SUSPECT_S + 2 * SWEEP_S)
    assert bool(stage.sent) == is_retry_faster


def test_round_trips_are_measured_again_after_an_answer_was_lost():
    stage = Stage(RING)
    [(node, _)] = write(stage, 1)
    acknowledge(stage, next_retries(stage))
    stage.advance(LOST_S)
    stage.answer(node)
    second = write(stage, 1)
    stage.advance(0.1)
    acknowledge(stage, second)
    assert stage.link(node).window.round_trip_s == pytest.approx(0.1)
