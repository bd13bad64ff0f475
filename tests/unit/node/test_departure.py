"""A data center is removed only when the others have all that it has acknowledged."""

from crdtkv.admin.departure import left_to_send, obstacles
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.wire.client_messages import DatacenterRequest, MutateReply, MutateRequest
from tests.unit.node.bucket_world import BUCKET, CONFIGURED, EU, US
from tests.unit.node.changing_datacenters import change
from tests.unit.node.lives_world import LivesWorld
from tests.unit.node.several_nodes import CLIENT


def statuses(world):
    return {names[0][:2]: {name: world.cores[name].status() for name in names} for names in (EU, US)}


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
