"""`Write` and its attempts: one operation id, one data center, and no two attempts that could both begin."""

from dataclasses import replace

import pytest

from crdtkv import LINEARIZABLE, LOCAL_QUORUM, InvalidRequest, NoNodeReachable, Overloaded, Unavailable, WriteTimeout
from crdtkv.client.core.events import Closed
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.reading import Read
from crdtkv.client.core.writing import BEGIN_WITHIN_S, Mutation, Write
from crdtkv.errors import CrdtkvError, InsufficientRights
from crdtkv.wire.client_messages import ErrorReply, GetRequest, MutateReply, MutateRequest
from crdtkv.wire.messages import Withdraw
from tests.unit.client.core.stage import KEY, Stage, topology

REPLY = MutateReply(0, 1, "eu-1.00", 5)
NO_RIGHTS = InsufficientRights(8, 0, 10)


def put(timeout_s: float = 5.0, value: object = b"v") -> Write:
    return Write(KEY, Mutation("put", [value]), LOCAL_QUORUM, timeout_s, Observations())


def test_the_write_of_a_node_that_died_is_searched_at_once() -> None:
    stage, write = Stage(), put()
    stage.begin(write)
    first, sent = stage.take_any(MutateRequest)
    stage.down(first)
    stage.advance(0.03)
    second, search = stage.take_any(MutateRequest)
    assert second != first
    assert (search.operation_id, search.tried) == (sent.operation_id, [first])
    assert search.begin_by_ms == 1, "the node may still begin the first attempt"
    stage.answer(second, REPLY._replace(id=search.id))
    assert stage.ended[write] == REPLY._replace(id=search.id)


@pytest.mark.parametrize("error", [Unavailable(2, 1), Overloaded("not begun"), WriteTimeout(0, 2)], ids=repr)
def test_a_write_that_was_not_found_is_repeated_with_the_same_id_when_it_cannot_begin_any_more(
    error: CrdtkvError,
) -> None:
    stage, write = Stage(), put()
    stage.begin(write)
    first, sent = stage.take_any(MutateRequest)
    sent_at = stage.now
    stage.down(first)
    stage.advance(0.03)
    stage.refuse(*stage.take_any(MutateRequest), error)
    stage.advance(BEGIN_WITHIN_S - 0.04)
    assert not stage.sent, "the node may still begin the first attempt"
    stage.advance(0.1)
    second, again = stage.take_any(MutateRequest)
    assert second != first
    assert again.operation_id == sent.operation_id
    assert again.tried == [first]
    assert sent.begin_by_ms == int((sent_at + BEGIN_WITHIN_S) * 1000)
    assert again.begin_by_ms > sent.begin_by_ms
    stage.answer(second, REPLY._replace(id=again.id))
    assert stage.ended[write] == REPLY._replace(id=again.id)


def test_an_attempt_that_was_refused_is_not_named_as_tried() -> None:
    stage, write = Stage(), put()
    stage.begin(write)
    node, sent = stage.take_any(MutateRequest)
    stage.refuse(node, sent, Overloaded("full"))
    stage.advance(0.1)
    other, again = stage.take_any(MutateRequest)
    assert other != node, "after a refusal the next replica is tried"
    assert again.tried is None
    assert again.operation_id == sent.operation_id


def test_unavailable_is_final_when_all_replicas_return_it() -> None:
    stage, write = Stage(), put()
    stage.begin(write)
    asked = []
    while stage.sent:
        node, sent = stage.take_any(MutateRequest)
        asked.append(node)
        stage.refuse(node, sent, Unavailable(2, 1))
    assert sorted(asked) == ["eu-1", "eu-2", "eu-3"]
    assert isinstance(stage.ended[write], Unavailable)


def test_a_write_that_may_have_been_applied_is_never_unavailable() -> None:
    stage, write = Stage(), put(timeout_s=3.0)
    stage.begin(write)
    node, _ = stage.take_any(MutateRequest)
    stage.down(node)
    while write not in stage.ended:
        stage.advance(0.05)
        if stage.sent:
            other, sent = stage.take_any(MutateRequest)
            stage.refuse(other, sent, Unavailable(2, 1))
    assert isinstance(stage.ended[write], WriteTimeout)


def test_a_write_of_unknown_outcome_does_not_move_to_another_data_center() -> None:
    stage, write = Stage(topology("eu"), topology("us")), put(timeout_s=3.0)
    stage.begin(write)
    stage.take_any(MutateRequest)
    for node in ("eu-1", "eu-2", "eu-3"):
        stage.down(node)
    stage.advance(5.0)
    assert not stage.sent
    assert isinstance(stage.ended[write], WriteTimeout)


def test_a_write_that_was_not_sent_moves() -> None:
    stage, write = Stage(topology("eu"), topology("us")), put()
    stage.begin(Read(KEY, LOCAL_QUORUM, 1.0))
    stage.take_any(GetRequest)
    for node in ("eu-1", "eu-2", "eu-3"):
        stage.down(node)
    stage.sent.clear()
    stage.begin(write)
    node, sent = stage.take_any(MutateRequest)
    assert node.startswith("us")
    assert stage.moves == [("eu", "us")]
    stage.answer(node, REPLY._replace(id=sent.id))
    assert stage.ended[write].id == sent.id


def test_a_linearizable_write_stays_in_its_data_center() -> None:
    stage = Stage(topology("eu"), topology("us"))
    for node in ("eu-1", "eu-2", "eu-3"):
        stage.down(node)
    write = Write(KEY, Mutation("put", [b"v"]), LINEARIZABLE, 1.0, Observations())
    stage.begin(write)
    stage.advance(2.0)
    assert not stage.sent
    assert isinstance(stage.ended[write], NoNodeReachable)
    assert not stage.ended[write].maybe_applied


def test_a_write_to_a_silent_node_is_retried_when_the_node_would_not_begin_it_any_more() -> None:
    stage, write = Stage(), put()
    stage.begin(write)
    first, _ = stage.take_any(MutateRequest)
    stage.advance(BEGIN_WITHIN_S - 0.05)
    assert not stage.sent
    stage.advance(0.5)
    second, again = stage.take_any(MutateRequest)
    assert second != first
    assert again.tried == [first]


def test_a_late_acknowledgment_of_a_silent_node_ends_the_write() -> None:
    """The node may be gone a moment later, and with it all that other nodes could learn about the write."""
    stage, write = Stage(), put()
    stage.begin(write)
    first, sent = stage.take_any(MutateRequest)
    stage.advance(BEGIN_WITHIN_S + 0.5)
    stage.take_any(MutateRequest)
    stage.answer(first, REPLY._replace(id=sent.id))
    assert stage.ended[write].id == sent.id
    stage.advance(10.0)
    assert not stage.sent


def given_up(stage: Stage) -> tuple[str, MutateRequest]:
    """Take an attempt, and stay silent until the client has sent the next one."""
    attempt = stage.take_any(MutateRequest)
    stage.advance(BEGIN_WITHIN_S + 0.2)
    return attempt


def refused_from_now_on(stage: Stage, write: Write, error: CrdtkvError) -> type:
    """Refuse all further attempts; return the class of the error with which the write ends."""
    while write not in stage.ended:
        if stage.sent:
            stage.refuse(*stage.take_any(MutateRequest), error)
        stage.advance(0.05)
    return type(stage.ended[write])


@pytest.mark.parametrize("attempts", [1, 2])
@pytest.mark.parametrize("error", [NO_RIGHTS, Unavailable(2, 1), Overloaded("full"), InvalidRequest("no")], ids=repr)
def test_a_write_whose_attempts_were_all_refused_late_was_not_applied(error: CrdtkvError, attempts: int) -> None:
    """A node refuses a decrement without rights at the very time at which the client gives up the attempt."""
    stage, write = Stage(), put()
    stage.begin(write)
    for attempt in [given_up(stage) for _ in range(attempts)]:
        stage.refuse(*attempt, error)
    assert refused_from_now_on(stage, write, error) is type(error)


@pytest.mark.parametrize("refused", [0, 1])
def test_a_late_refusal_says_nothing_about_another_attempt(refused: int) -> None:
    stage, write = Stage(), put()
    stage.begin(write)
    attempts = [given_up(stage), given_up(stage)]
    for _ in range(2):  # not even if it arrives twice
        stage.refuse(*attempts[refused], NO_RIGHTS)
    assert refused_from_now_on(stage, write, NO_RIGHTS) is WriteTimeout


def test_a_late_refusal_of_a_search_says_nothing_about_the_attempt() -> None:
    stage, write = Stage(), put()
    stage.begin(write)
    stage.down(stage.take_any(MutateRequest)[0])
    stage.advance(0.03)
    stage.refuse(*given_up(stage), Overloaded("not begun"))
    assert refused_from_now_on(stage, write, NO_RIGHTS) is WriteTimeout


def test_a_late_timeout_leaves_the_outcome_unknown() -> None:
    stage, write = Stage(), put()
    stage.begin(write)
    stage.refuse(*given_up(stage), WriteTimeout(1, 2))
    assert refused_from_now_on(stage, write, NO_RIGHTS) is WriteTimeout


def test_a_write_that_cannot_be_decoded_fails_alone() -> None:
    stage, good, wrong = Stage(), put(), put(value=object())
    stage.begin(wrong, good)
    assert isinstance(stage.ended[wrong], InvalidRequest)
    node, sent = stage.take_any(MutateRequest)
    stage.answer(node, REPLY._replace(id=sent.id))
    assert stage.ended[good].id == sent.id


@pytest.mark.parametrize("version", [3, 4])
def test_a_canceled_write_is_withdrawn_and_not_tried_again(version: int) -> None:
    stage, write = Stage(replace(topology(), cluster_version=version)), put()
    stage.begin(write)
    node, sent = stage.take_any(MutateRequest)
    stage.cancel(write)
    assert stage.sent.pop(node, []) == ([Withdraw(sent.id)] if version == 4 else [])
    stage.down(node)
    stage.advance(10.0)
    assert not stage.sent
    assert write not in stage.ended


@pytest.mark.parametrize("is_sent", [True, False], ids=["under way", "not sent"])
def test_a_closed_client_says_whether_a_write_may_have_been_applied(is_sent: bool) -> None:
    stage, write = Stage(), put()
    if not is_sent:
        for node in ("eu-1", "eu-2", "eu-3"):
            stage.down(node)
    stage.begin(write)
    stage.step(Closed())
    stage.advance(2.0)
    assert stage.ended[write].maybe_applied == is_sent


def test_a_write_to_a_node_that_has_no_place_for_the_client_is_known_not_to_be_applied():
    stage, write = Stage(topology(nodes=1)), put()
    stage.begin(write)
    stage.answer("eu-1", ErrorReply.of(0, Overloaded("too many connections")))
    stage.down("eu-1")
    stage.advance(5)
    assert isinstance(stage.ended[write], Overloaded)


def test_an_attempt_at_a_slow_node_may_begin_later_and_its_retry_waits_that_long():
    stage = Stage()
    for link in stage.core.routing.links.values():
        link.window.measured_write(20.0, 1, stage.now)
    stage.begin(put(60))
    node, first = stage.take_any(MutateRequest)
    assert first.begin_by_ms == 1000 * (stage.now + 10)
    stage.advance(1.5)
    stage.down(node)
    stage.advance(0.03)
    assert stage.take_any(MutateRequest)[1].begin_by_ms == 1
