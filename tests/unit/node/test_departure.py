"""A data center is removed only when the others have all that it has acknowledged."""

from copy import copy

import pytest

from crdtkv.admin.departure import left_to_send, obstacles
from crdtkv.admin.node_status import parsed
from crdtkv.encoding import cbor
from crdtkv.errors import error_from_wire
from crdtkv.ids import identity_of
from crdtkv.node.attempts.operations import ID_BYTES
from crdtkv.node.kernel.events import Received
from crdtkv.wire.client_messages import DatacenterRequest, MutateReply, MutateRequest
from tests.unit.node.bucket_world import BUCKET, CONFIGURED, EU, US
from tests.unit.node.changing_datacenters import change
from tests.unit.node.lives_world import LivesWorld
from tests.unit.node.several_nodes import CLIENT


def statuses(world):
    return {names[0][:2]: parsed({name: world.cores[name].status() for name in names}) for names in (EU, US)}


def left(world):
    return left_to_send(world.config, statuses(world), "us", ["eu"])


def test_it_waits_for_a_write_that_is_in_no_outbox_yet():
    world, late = LivesWorld(buckets=CONFIGURED), []
    world.loses = lambda sender, receiver, message: receiver == "us-1" and not late.append((sender, message))
    outcome, key = world.expect(99), identity_of(BUCKET, "register", "k")
    put = MutateRequest(99, key, "put", [cbor.encode(1)], None, 0, "LOCAL_QUORUM", 4000)
    world.step("us-1", Received(CLIENT, 0, [put]))
    world.flow()
    world.request("us-2", DatacenterRequest(0, "leave", "us"))
    assert (outcome.answer, world.told("outbox_rows")) == (None, {0})
    assert left(world)
    world.loses = lambda *_: False
    for sender, message in late:
        world.step("us-1", Received(sender, world.topology_of("us").epoch, [message]))
    world.settle(10)
    assert isinstance(outcome.answer, MutateReply)
    assert (left(world), world.holders("k")) == (0, EU + US)


def test_a_bucket_that_only_it_knows_is_an_obstacle():
    world = LivesWorld()
    world.is_cut = True
    assert world.change("create", at="us-1", datacenters=["us"]) is None
    assert "stored only in us" in next(obstacles(world.config, statuses(world), ["us"]))


def test_it_takes_no_change_of_a_bucket_while_it_leaves():
    world = LivesWorld(buckets=CONFIGURED)
    change(world, "us-1", "leave", "us")
    assert world.change("drop", at="us-1") is not None
    assert world.described("us-1")["generation"] == 0


def test_it_forwards_nothing_while_it_leaves():
    world = LivesWorld(buckets={BUCKET: {"datacenters": ["eu"]}})
    assert world.put("k", at="us-1")
    change(world, "us-1", "leave", "us")
    assert (world.put("k", at="us-1"), world.get("k", at="us-1")) == (False, "unavailable")


def attempt(operation, tried=None, begin_by_ms=0):
    arguments = [cbor.encode(1)] if operation == "put" else []
    request = MutateRequest(
        0, identity_of(BUCKET, "register", "k"), operation, arguments, None, 0, "LOCAL_QUORUM", 4000
    )
    return request._replace(operation_id=b"1" * ID_BYTES, tried=tried, begin_by_ms=begin_by_ms)


@pytest.mark.parametrize(("how", "operation"), [("leave", "put"), ("leave", "delete"), ("fill", "delete")])
@pytest.mark.parametrize(
    ("tried", "begin_by_ms", "is_conclusive"), [(["us-1"], 0, True), (["us-1"], 1, False), (None, 0, False)]
)
def test_its_refusal_of_a_retry_says_whether_that_may_begin_elsewhere(
    how, operation, tried, begin_by_ms, is_conclusive
):
    world = LivesWorld(buckets=CONFIGURED)
    world.is_cut = True
    change(world, "us-2", how, "us")
    answer = world.request("us-2", attempt(operation, tried, begin_by_ms))
    assert copy(error_from_wire(answer.code, answer.fields)).is_conclusive == is_conclusive


@pytest.mark.parametrize("operation", ["put", "delete"])
@pytest.mark.parametrize("buckets", [CONFIGURED, {BUCKET: {"datacenters": ["eu"]}}], ids=["held", "forwarded"])
def test_it_completes_a_write_that_was_applied_before_it_began_to_leave(operation, buckets):
    world = LivesWorld(buckets=buckets)
    first = world.request("us-1", attempt(operation))
    world.settle(1)
    change(world, "us-1", "leave", "us")
    retry = world.request("us-2", attempt(operation, ["us-1"]))
    world.settle(1)
    assert isinstance(retry, MutateReply)
    assert retry[1:] == first[1:]
