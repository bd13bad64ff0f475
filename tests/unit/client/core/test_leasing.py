"""The calls of a lock, against a register in memory whose answers the test delays, loses or refuses."""

import math
from dataclasses import replace

import pytest

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.version_vector import VersionVector
from crdtkv.client.core.events import Closed
from crdtkv.client.core.leasing import ANSWER_S, LOOK_S, Acquire, Lease, Leave, Release, Renew
from crdtkv.client.core.observations import Observations
from crdtkv.crdt.register import Register, Version
from crdtkv.errors import (
    ClosedError,
    Forbidden,
    InsufficientStorage,
    InvalidRequest,
    LockLost,
    Overloaded,
    Unavailable,
    WriteTimeout,
)
from crdtkv.ids import actor_name
from crdtkv.wire.conditional_messages import ConditionalReply, ConditionalRequest

from .stage import KEY, Stage, entry_of, topology

ACTOR = actor_name("eu", 0)


class Locks(Stage):
    """Nodes that carry out each request at once. They answer it unless they `lose_answers`, or send a `refusal`."""

    def __init__(self):
        super().__init__(replace(topology(), cluster_version=4))
        self.value, self.revision, self.ends_s = None, 0, 0.0
        self.refusal, self.lose_answers = None, False
        self.replies = []

    @property
    def is_taken(self):
        return self.now < self.ends_s

    def store(self, value, ttl_s):
        self.value, self.revision, self.ends_s = value, self.revision + 1, self.now + ttl_s

    def decide(self):
        sent, self.sent = self.sent, {}
        for node, request in [(to, one) for to in sent for one in sent[to] if type(one) is ConditionalRequest]:
            if self.refusal:
                self.refuse(node, request, self.refusal)
                continue
            is_applied = request.operation in ("put", "delete")
            is_applied &= request.expected == ([ACTOR, self.revision] if self.is_taken else [])
            if is_applied:
                self.store(request.value, (request.ttl_ms or 0) / 1000)
            versions = (Version(Dot(ACTOR, self.revision), 1, self.value),) if self.is_taken else ()
            entry = entry_of(Register(versions), CausalContext(VersionVector({ACTOR: self.revision or 1})))
            if not self.lose_answers:
                self.replies.append((node, ConditionalReply(request.id, self.revision * is_applied, entry)))

    def reply(self):
        replies, self.replies = self.replies, []
        for node, reply in replies:
            self.answer(node, reply)

    def run(self, seconds=0.1):
        for _ in range(round(seconds * 50)):
            self.decide()
            self.reply()
            self.advance(0.02)

    def call(self, call, seconds=0.1):
        self.begin(call)
        self.run(seconds)
        return self.ended.get(call)


def lease_of(ttl_s=30, wait_s=math.inf, timeout_s=5.0):
    return Lease(KEY, ttl_s * 1000, wait_s, timeout_s, Observations())


def test_a_block_keeps_its_lease_and_its_token_until_it_is_left():
    stage, lease = Locks(), lease_of(ttl_s=3)
    assert stage.call(Acquire(lease, object), 10)
    assert (stage.is_taken, lease.is_held(stage.now), lease.token, stage.revision) == (True, True, 1, 10)
    assert stage.call(Leave(lease), 10)
    assert (stage.is_taken, lease.is_held(stage.now), stage.revision) == (False, False, 11)


def test_a_lease_without_a_block_is_not_renewed():
    stage, lease = Locks(), lease_of(ttl_s=3)
    assert stage.call(Acquire(lease), 4)
    assert (stage.is_taken, stage.call(Renew(lease)), stage.call(Release(lease))) == (False, False, False)


@pytest.mark.parametrize("holder", [None, object])
@pytest.mark.parametrize("steps", range(3))
def test_a_canceled_acquisition_frees_the_lock_however_far_it_has_come(steps, holder):
    stage, lease = Locks(), lease_of()
    stage.begin(call := Acquire(lease, holder))
    for step in (stage.decide, stage.reply)[:steps]:
        step()
    stage.cancel(call)
    stage.run()
    assert (stage.is_taken, lease.is_held(stage.now), stage.revision) == (False, False, 2)
    assert stage.call(Acquire(lease))


def test_a_canceled_waiter_leaves_the_lock_of_another_alone():
    stage = Locks()
    stage.store(b"other", 1)
    stage.begin(call := Acquire(lease_of(), object))
    stage.cancel(call)
    stage.run(3)
    assert stage.revision == 1


def test_a_canceled_release_goes_on_past_a_renewal():
    stage, lease = Locks(), lease_of()
    assert stage.call(Acquire(lease))
    stage.begin(Renew(lease), release := Release(lease))
    stage.cancel(release)
    stage.run()
    assert (stage.is_taken, lease.is_held(stage.now), release in stage.ended) == (False, False, False)


def test_a_block_whose_holder_has_gone_is_released():
    stage, holders = Locks(), [object()]
    assert stage.call(Acquire(lease_of(), lambda: holders[0]), 2)
    holders[0] = None
    stage.run(LOOK_S + 0.1)
    assert not stage.is_taken


@pytest.mark.parametrize("is_canceled", [False, True])
def test_a_block_may_release_its_lock(is_canceled):
    stage, lease = Locks(), lease_of()
    assert stage.call(Acquire(lease, object))
    stage.begin(release := Release(lease))
    if is_canceled:
        stage.cancel(release)
    else:
        stage.run()
    assert stage.call(Leave(lease)) is True


@pytest.mark.parametrize("releases", [False, True])
def test_a_block_reports_a_lost_lease(releases):
    stage, lease = Locks(), lease_of()
    assert stage.call(Acquire(lease, object))
    stage.store(b"other", 60)
    assert not releases or stage.call(Release(lease)) is False
    assert (stage.call(Leave(lease)), stage.value) == (False, b"other")


@pytest.mark.parametrize("refusal", [Unavailable(2, 1), Overloaded(), InsufficientStorage("full"), WriteTimeout(1, 2)])
def test_a_waiter_outlasts_an_outage(refusal):
    stage = Locks()
    stage.refusal = refusal
    assert stage.call(call := Acquire(lease_of()), 12) is None
    stage.refusal = None
    stage.run(2)
    assert stage.ended[call] is True


def test_a_waiter_outlasts_the_loss_of_all_links_but_not_its_client():
    stage = Locks()
    for node in ("eu-1", "eu-2", "eu-3"):
        stage.down(node)
    assert stage.call(call := Acquire(lease_of()), 12) is None
    stage.step(Closed())
    stage.run(2)
    assert isinstance(stage.ended[call], ClosedError)


def test_a_waiter_does_not_wait_for_a_permission():
    stage = Locks()
    stage.refusal = Forbidden("write", "default")
    assert isinstance(stage.call(Acquire(lease_of())), Forbidden)


@pytest.mark.parametrize("wait_s", [0, 0.5, 3])
def test_wait_bounds_the_call_when_no_answer_comes_and_the_lock_is_freed_afterwards(wait_s):
    stage = Locks()
    stage.lose_answers = True
    assert stage.call(call := Acquire(lease_of(wait_s=wait_s)), max(wait_s, ANSWER_S) - 0.04) is None
    stage.run(0.06)
    assert isinstance(stage.ended[call], WriteTimeout)
    assert stage.is_taken
    stage.lose_answers = False
    stage.run(4)
    assert not stage.is_taken


def test_a_waiter_gives_up_on_a_lock_that_stays_taken():
    stage = Locks()
    stage.store(b"other", 60)
    assert stage.call(call := Acquire(lease_of(wait_s=2)), 1.96) is None
    stage.run()
    assert stage.ended[call] is False


def test_writes_of_unknown_outcome_do_not_lock_out_their_own_client():
    stage, lease = Locks(), lease_of(timeout_s=0.2)
    stage.lose_answers = True
    stage.call(call := Acquire(lease), 1)
    stage.lose_answers = False
    stage.run(1)
    assert (stage.ended[call], lease.token) == (True, 2)
    for then in (Renew, Release):
        stage.lose_answers = True
        assert isinstance(stage.call(Renew(lease), 1), WriteTimeout)
        stage.lose_answers = False
        assert stage.call(then(lease)) is True
    assert not stage.is_taken


def test_a_waiter_whose_writes_are_applied_but_never_confirmed_lets_others_have_the_lock():
    stage, taken = Locks(), []
    stage.begin(call := Acquire(lease_of(timeout_s=0.2)))
    for _ in range(100):
        stage.decide()
        stage.replies = [(node, reply) for node, reply in stage.replies if not reply.revision]
        stage.reply()
        stage.advance(0.1)
        taken.append(stage.is_taken)
    assert set(taken[50:]) == {True, False}
    stage.run(2)
    assert (stage.ended[call], stage.is_taken) == (True, True)


def test_a_wait_that_ends_between_two_refusals_reports_them():
    stage = Locks()
    stage.refusal = Overloaded("paused")
    assert isinstance(stage.call(Acquire(lease_of(wait_s=0)), 2), Overloaded)


def answer_late(stage, rival=None):
    """Let a write be applied, and its answer arrive when its lease of 0.1 s has ended."""
    stage.decide()
    stage.advance(0.12)
    if rival:
        stage.store(rival, 60)
    stage.reply()


@pytest.mark.parametrize(("rival", "outcome"), [(b"other", (False, None)), (None, (True, 2))])
def test_a_lease_that_ended_before_its_answer_does_not_count(rival, outcome):
    stage, lease = Locks(), Lease(KEY, 100, 0, 5.0, Observations())
    stage.begin(call := Acquire(lease))
    answer_late(stage, rival)
    stage.run()
    assert (stage.ended[call], lease.token) == outcome


def test_a_lease_that_is_shorter_than_every_write_is_an_error():
    stage = Locks()
    stage.begin(call := Acquire(Lease(KEY, 100, math.inf, 5.0, Observations())))
    for _ in range(3):
        answer_late(stage)
    assert isinstance(stage.ended[call], LockLost)


def test_a_lock_object_has_one_holder_and_a_refused_second_one_changes_nothing():
    stage, lease = Locks(), lease_of()
    assert stage.call(Acquire(lease, object))
    second = Acquire(lease)
    assert isinstance(stage.call(second), InvalidRequest)
    stage.cancel(second)
    stage.run()
    assert stage.is_taken


@pytest.mark.parametrize("delayed", [Acquire, Renew])
def test_a_lease_counts_from_its_request_however_late_the_answer_is(delayed):
    stage, lease = Locks(), lease_of(ttl_s=3)
    if delayed is Renew:
        assert stage.call(Acquire(lease), 1)
    stage.begin(call := delayed(lease))
    stage.decide()
    stage.advance(0.1)
    stage.reply()
    assert stage.ended[call] is True
    assert lease.is_held(stage.ends_s - 0.001)
    assert not lease.is_held(stage.ends_s)
