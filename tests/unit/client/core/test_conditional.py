"""How the client routes and retries conditional writes."""

from dataclasses import replace

import pytest

from crdtkv.client.core.conditional import PATIENCE_S, RETRY_PATIENCE_S, Condition, ConditionalWrite, Decided
from crdtkv.client.core.events import LinkUp, TopologySeen
from crdtkv.client.core.failover import Failover
from crdtkv.client.core.observations import Observations
from crdtkv.errors import InvalidRequest, NoNodeReachable, Overloaded, Unavailable, UnknownBucket, WriteTimeout
from crdtkv.ring.token import storage_key_of
from crdtkv.wire.conditional_messages import ConditionalReply, ConditionalRequest
from crdtkv.wire.messages import Hello

from .stage import KEY, Stage, topology, topology_reply

EU, US = (replace(topology(name), cluster_version=3) for name in ("eu", "us"))


def write(stage: Stage) -> ConditionalWrite:
    call = ConditionalWrite(KEY, Condition("put", b"x", []), 5.0, Observations())
    stage.begin(call)
    return call


def test_all_clients_ask_the_first_replica() -> None:
    for seed in range(4):
        stage = Stage(EU, seed=seed)
        write(stage)
        stage.take(stage.core.routing.views[0].ring.preference_list(storage_key_of(KEY))[0], ConditionalRequest)


def test_only_an_attempt_of_unknown_outcome_makes_the_next_one_a_retry() -> None:
    stage = Stage(EU)
    call = write(stage)
    node, refused = stage.take_any(ConditionalRequest)
    stage.refuse(node, refused, Overloaded())
    stage.advance(0.1)
    node, lost = stage.take_any(ConditionalRequest)
    stage.down(node)
    stage.advance(0.1)
    node, retry = stage.take_any(ConditionalRequest)
    assert (lost.attempt, retry.attempt) == (1, 2)
    assert (retry.operation_id, retry.begin_by_ms) == (lost.operation_id, lost.begin_by_ms)
    stage.answer(node, ConditionalReply(retry.id, 7, None))
    assert stage.ended[call] == Decided(7, None)


def test_a_refusal_at_home_is_final() -> None:
    stage = Stage(EU, US)
    call = write(stage)
    for _ in range(3):
        node, request = stage.take_any(ConditionalRequest)
        assert node.startswith("eu")
        stage.refuse(node, request, Unavailable(2, 1))
    assert isinstance(stage.ended[call], Unavailable)


def test_nothing_goes_elsewhere_when_home_is_down() -> None:
    stage = Stage(EU, US)
    sent = write(stage)
    stage.sent.clear()
    for node in EU.nodes:
        stage.down(node.name)
    unsent = write(stage)
    stage.advance(6)
    assert isinstance(stage.ended[sent], WriteTimeout)
    assert isinstance(stage.ended[unsent], NoNodeReachable)
    assert not stage.sent


def test_nothing_goes_elsewhere_when_home_was_never_reached() -> None:
    stage = Stage(US)
    stage.core.routing.views[0].rank = 1
    stage.core._discovery.policy = Failover(home="eu")
    call = write(stage)
    stage.advance(6)
    assert "cannot fail over to us" in str(stage.ended[call])
    assert not stage.sent


def test_an_older_cluster_is_not_sent_a_request_that_it_would_ignore() -> None:
    stage = Stage(replace(EU, cluster_version=2))
    error = stage.ended[write(stage)]
    assert isinstance(error, InvalidRequest)
    assert "crdtkv upgrade" in str(error)


def test_a_suspected_node_at_a_given_address_is_used_if_there_is_no_other() -> None:
    stage = Stage(US)
    stage.core.routing.drop([*stage.core.routing.views])
    stage.step(TopologySeen("eu", 0, topology_reply(EU), (("published", 1),)))
    [contact] = stage.core.routing.views[0].contacts
    stage.step(LinkUp(contact.number, Hello("shop", "eu", "node", "eu-1")))
    write(stage)
    stage.advance(6)
    assert contact.is_suspected
    stage.sent.clear()
    write(stage)
    stage.take("published", ConditionalRequest)


@pytest.mark.parametrize(("operation", "expected"), [("get", UnknownBucket), ("put", WriteTimeout)])
def test_a_refusal_after_a_lost_attempt_is_the_answer_to_a_read_only(operation, expected):
    stage = Stage(EU)
    call = ConditionalWrite(KEY, Condition(operation, None, []), 5.0, Observations())
    stage.begin(call)
    stage.down(stage.take_any(ConditionalRequest)[0])
    stage.advance(0.1)
    stage.refuse(*stage.take_any(ConditionalRequest), UnknownBucket("dropped"))
    assert isinstance(stage.ended[call], expected)


@pytest.mark.parametrize(
    ("late", "expected"),
    [
        ([Unavailable(1, 0)], Unavailable),
        ([Unavailable(1, 0), Overloaded()], Unavailable),
        ([WriteTimeout(0, 1)], WriteTimeout),
        ([Unavailable(1, 0), None], WriteTimeout),
        ([None, Unavailable(1, 0)], WriteTimeout),
    ],
)
def test_the_outcome_is_known_once_every_attempt_that_was_given_up_is_refused(late, expected):
    """A node searches longer for the deciding data center than the client waits for a silent node."""
    stage = Stage(EU)
    call, attempts = write(stage), []
    for number in range(len(late)):
        attempts.append(stage.take_any(ConditionalRequest))
        stage.advance(PATIENCE_S + number * RETRY_PATIENCE_S + 0.1)
    for attempt, error in [*zip(attempts, late, strict=True)] * 2:
        if error is not None:
            stage.refuse(*attempt, error)
    while call not in stage.ended:
        if stage.sent:
            stage.refuse(*stage.take_any(ConditionalRequest), Unavailable(1, 0))
        stage.advance(0.05)
    assert type(stage.ended[call]) is expected
