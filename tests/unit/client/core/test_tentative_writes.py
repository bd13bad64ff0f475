"""When a client asks for tentative writes, and how it retries them."""

from dataclasses import replace
from itertools import pairwise

import pytest

from crdtkv import ANY, EACH_QUORUM, LINEARIZABLE, LOCAL_ALL, LOCAL_QUORUM, ONE, Quorum, StaleReplica, Unavailable
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.silence import SUSPECT_S, SWEEP_S
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.ids import identity_of
from crdtkv.wire.client_messages import MutateRequest
from crdtkv.wire.compat.attempts import Attempt, attempt_id
from tests.unit.client.core.stage import KEY, Stage, topology, topology_reply

RING = replace(topology(), cluster_version=3, ring_version=6)


def first_attempt(ring=RING, level=LOCAL_QUORUM, key=KEY):
    stage, write = Stage(ring), Write(key, Mutation("put", [b"v"]), level, 5.0, Observations())
    stage.begin(write)
    return stage, write, *stage.take_any(MutateRequest)


@pytest.mark.parametrize("level", [LOCAL_QUORUM, LINEARIZABLE, Quorum(1, 2)], ids=repr)
def test_a_write_that_can_do_without_one_replica_is_tentative(level):
    _, write, _, sent = first_attempt(level=level)
    assert sent.operation_id == attempt_id(write.operation_id, 1, 6)


@pytest.mark.parametrize(
    "fields",
    [
        *({"level": level} for level in (ANY, ONE, LOCAL_ALL, EACH_QUORUM, Quorum(1, 3))),
        {"key": identity_of("default", "bcounter", "k")},
        {"ring": replace(RING, cluster_version=2)},
    ],
    ids=lambda fields: repr(fields.get("level", [*fields])),
)
def test_other_writes_are_not(fields):
    _, write, _, sent = first_attempt(**fields)
    assert sent.operation_id == write.operation_id


@pytest.mark.parametrize("is_killed", [True, False])
def test_a_retry_may_begin_as_soon_as_the_coordinator_is_lost_or_silent(is_killed):
    stage, write, first, _ = first_attempt()
    stage.down(first) if is_killed else stage.advance(SUSPECT_S + SWEEP_S)
    stage.advance(0.03)
    second, retry = stage.take_any(MutateRequest)
    assert (second != first, retry.tried, retry.operation_id) == (True, [first], attempt_id(write.operation_id, 2, 6))
    assert retry.begin_by_ms > stage.now * 1000
    stage.refuse(second, retry, Unavailable(2, 1))
    stage.advance(0.05)
    assert Attempt(stage.take_any(MutateRequest)[1].operation_id).number == 3


def test_a_write_that_a_node_cannot_make_tentative_is_repeated_as_an_ordinary_one():
    stage, write, node, sent = first_attempt()
    stage.refuse(node, sent, StaleReplica("another ring"))
    stage.advance(0.03)
    assert stage.take_any(MutateRequest)[1].operation_id == write.operation_id


def test_a_retry_that_a_node_cannot_make_tentative_searches_as_an_ordinary_one():
    stage, write, first, _ = first_attempt()
    stage.down(first)
    stage.advance(0.03)
    stage.refuse(*stage.take_any(MutateRequest), StaleReplica("another ring"))
    stage.advance(0.05)
    _, retry = stage.take_any(MutateRequest)
    assert (retry.operation_id, retry.tried, retry.begin_by_ms) == (write.operation_id, [first], 1)


def test_after_a_ring_change_a_retry_only_searches_while_the_first_attempt_may_begin():
    stage, write, first, _ = first_attempt()
    stage.core.routing.current.learn(topology_reply(replace(RING, epoch=2, ring_version=7)))
    stage.down(first)
    stage.advance(0.03)
    _, retry = stage.take_any(MutateRequest)
    assert (retry.operation_id, retry.begin_by_ms) == (write.operation_id, 1)


def test_a_retry_is_given_seconds_before_the_next_one_fences_it():
    stage, _, _, _ = first_attempt()
    sent_at = [stage.now]
    while len(sent_at) < 4:
        stage.advance(0.01)
        if stage.sent:
            stage.take_any(MutateRequest)
            sent_at.append(stage.now)
    assert [round(later - earlier) for earlier, later in pairwise(sent_at)] == [0, 2, 2]


def test_later_retries_of_a_write_with_a_long_timeout_are_given_more_and_more_time():
    stage, sent_at = Stage(RING), []
    stage.begin(Write(KEY, Mutation("put", [b"v"]), LOCAL_QUORUM, 30.0, Observations()))
    for _ in range(1500):
        if stage.sent:
            stage.take_any(MutateRequest)
            sent_at.append(stage.now)
        stage.advance(0.01)
    assert [int(later - earlier) for earlier, later in pairwise(sent_at)] == [0, 2, 2, 3, 4]
