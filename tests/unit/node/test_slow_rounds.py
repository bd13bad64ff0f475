"""What waits for an fsync that has not ended, and what does not."""

import pytest

from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Durable
from crdtkv.storage import rows
from crdtkv.wire.conditional_messages import Accept, withdrawal_of
from tests.unit.node.offering import B, C, K, Offering, outcomes
from tests.unit.node.paxos import Paxos, value_in

OTHER = identity_of("default", "register", "other")


def stalled(**sections):
    ring = Paxos(**sections)
    ring.send(ring.request("get"))
    ring.stalled = set(ring.names)
    return ring


@pytest.mark.parametrize("is_queued", [False, True])
@pytest.mark.parametrize("attempt", [2, 3])
def test_only_the_very_next_attempt_takes_over_an_answer_without_a_fence(is_queued, attempt):
    ring = stalled()
    if is_queued:
        ring.send(ring.request("delete"))
    first = ring.request("put", b"\1")
    retry = first._replace(id=99, attempt=attempt)
    for request in (first, withdrawal_of(first, 98), retry):
        ring.send(request)
    ring.stalled.clear()
    ring.run(0.25)
    assert ring.answer_to(retry).revision
    assert value_in(ring.answer_to(retry)) == b"\1"
    assert bool(ring.rows_in(rows.ATTEMPT_FENCE_RANGE)) == (attempt == 3)


def test_a_promise_waits_for_the_fences_and_promises_of_its_partition_only():
    ring = stalled(partitions=64)
    assert ring.send(ring.request("get", identity=OTHER)) is None
    assert ring.send(ring.request("get")) is not None
    ring.send(ring.request("put", b"\1", attempt=2))
    assert not any(type(message) is Accept for *_, message in ring.sent)


def test_the_own_promise_waits_for_its_key_and_not_for_later_commits():
    ring = stalled()
    ring.stalled = {ring.a}
    ring.mutate("put", b"\1", at=ring.b)
    ring.mutate("put", b"\1", at=ring.b, key=OTHER)
    read = ring.request("get")
    assert ring.send(read) is None
    ring.end_sync(ring.a)
    ring.flow()
    assert value_in(ring.answer_to(read)) == b"\1"


def test_a_retry_at_the_same_node_keeps_its_waiting_attempt_out_of_the_next_batch():
    ring = Offering()
    ring.stalled = {B, C}
    ring.send(K, ring.request("x"))
    ring.send(K, ring.request("y"), ring.request("z"))
    ring.send(K, ring.request("y", 2, [K]))
    ring.stalled.clear()
    ring.run(0.25)
    assert outcomes(ring.answers) == [1, "overloaded", 2, 3]


def test_a_key_is_settled_on_slow_disks_although_a_write_waits():
    ring = Offering()
    ring.hold_offers()
    ring.send(K, ring.request("x"))
    ring.heal()
    ring.run(2)
    ring.stalled = {B, C}
    ring.handle(K, Durable(0, 0.7))
    ring.send(K, ring.request("y"))
    ring.run(1.5)
    ring.stalled.clear()
    ring.flow()
    assert (ring.counted("offers_settled"), ring.counted("offers_abandoned"), ring.counts()) == (1, 0, [1, 1, 1])
