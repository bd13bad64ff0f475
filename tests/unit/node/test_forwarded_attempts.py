"""A write that eu forwards to us survives the loss of one node there, and is applied once."""

from dataclasses import replace

import pytest

from crdtkv import LOCAL_QUORUM
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import PeerTopology, Stopping
from crdtkv.server.node_links import DRAIN_S
from crdtkv.sim.world.shown import plain, values_of
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from crdtkv.wire.compat.attempts import attempt_id, ring_label
from tests.unit.node.bucket_world import EU, US
from tests.unit.node.client_world import ClientWorld

HITS = identity_of("there", "counter", "hits")


@pytest.fixture
def world():
    return ClientWorld(buckets={"there": {"datacenters": ["us"]}})


def announce(world, **changes):
    for name in EU:
        world.step(name, PeerTopology(replace(world.cores["us-1"].topology, **changes)))


def increment():
    return Write(HITS, Mutation("increment", [1]), LOCAL_QUORUM, 5.0, Observations())


@pytest.mark.parametrize("lost", US)
@pytest.mark.parametrize("moment", ["before the request", "before its offers", "before its answer"])
def test_one_node_is_killed(world, lost, moment):
    announce(world)
    world.connect(("eu",))
    world.call(increment())
    if moment == "before the request":
        world.crash(lost)
    else:
        world.loses = lambda sender, receiver, _: lost == (sender if moment == "before its offers" else receiver)
    write = world.begin(increment())
    if lost in world.cores:
        world.crash(lost)
    world.loses = lambda *_: False
    assert isinstance(world.finish(write), MutateReply)
    world.start(lost)
    world.settle(5)
    assert [plain(values_of(world.stored(name, HITS).state)) for name in US] == [[2]] * 3


@pytest.mark.parametrize("is_outdated", [False, True])
def test_a_client_learns_a_label_that_was_missing_or_outdated(world, is_outdated):
    if is_outdated:
        announce(world, ring_version=7)
    view = world.connect(("eu",))
    announce(world)
    assert isinstance(world.call(increment()), MutateReply)
    label = ring_label("us", world.cores["us-1"].topology.ring_version)
    assert view.tentative_under(HITS, LOCAL_QUORUM, "LOCAL_QUORUM") == label


def test_an_attempt_for_another_ring_is_refused(world):
    version = world.cores["us-1"].topology.ring_version
    for ring in (version, ring_label("eu", version), ring_label("us", version + 1)):
        attempt = attempt_id(bytes(16), 1, ring)
        request = MutateRequest(0, HITS, "increment", [1], None, 0, "LOCAL_QUORUM", 4000, None, attempt)
        assert world.request("eu-1", request).code == "stale_replica"


@pytest.mark.parametrize("contact", US)
def test_a_node_that_stops_in_order_fails_no_write_although_none_is_tentative(world, contact):
    def write():
        answer = world.request("eu-1", MutateRequest(0, HITS, "increment", [1], None, 0, "ONE", 4000))
        assert isinstance(answer, MutateReply)
        world.settle(0.2)
        return answer.actor.partition(".")[0]

    write()
    until_s = world.now_s + DRAIN_S
    world.step(contact, Stopping())
    while world.cores[contact].is_forwarded_to(world.now_s):
        assert world.now_s < until_s
        write()
    world.crash(contact)
    assert write() != contact


def test_a_retry_avoids_a_node_that_answered_other_requests_until_it_died(world):
    announce(world)
    request = MutateRequest(0, HITS, "increment", [1], None, 0, "LOCAL_QUORUM", 3900)
    retry = attempt_id(bytes(16), 2, ring_label("us", world.cores["us-1"].topology.ring_version))
    world.request("eu-1", request)  # the last node to answer its probes gets the next ones
    world.crash(world.request("eu-1", request).actor.partition(".")[0])
    world.settle(0.3)
    assert isinstance(world.request("eu-1", request._replace(operation_id=retry, tried=["eu-1"])), MutateReply)
