"""The host of the other tests writes as the client does, and syncs as the server does."""

import pytest

from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.quorum.level import level_named
from crdtkv.wire.client_messages import MutateRequest, TopologyRequest
from crdtkv.wire.compat.attempts import offer_in
from tests.unit.node.default_world import DefaultWorld
from tests.unit.node.several_nodes import CLIENT, KEY, Cluster, config


@pytest.mark.parametrize("level", ["ONE", "LOCAL_QUORUM", "SLOPPY_QUORUM", "LOCAL_ALL"])
@pytest.mark.parametrize("type_tag", ["counter", "bcounter"])
def test_a_write_is_tentative_exactly_if_that_of_the_client_is(type_tag, level):
    cluster, key = Cluster(config(3)), identity_of("default", type_tag, "k")
    cluster.handle("eu-1", Received(CLIENT, 0, [TopologyRequest(0)]))
    ring_version = DatacenterView("eu", 0, cluster.answers.pop()).tentative_under(key, level_named(level), level)
    answer = cluster.try_to_mutate("increment", 1, key=key, level=level)
    assert getattr(answer, "code", "") != "stale_replica"
    assert any(offer_in(write.record) for _, write in cluster.writes_sent()) == (ring_version is not None)


def test_the_default_write_is_tentative():
    cluster = Cluster()
    cluster.mutate("put", b"\1")
    assert [offer_in(write.record).attempt for _, write in cluster.writes_sent()] == [1, 1]


def test_a_sync_covers_only_the_steps_before_it_began():
    cluster = Cluster(config(3))
    cluster.stalled.update(cluster.names)
    keys = [identity_of("default", "register", name) for name in "ab"]
    for number, key in enumerate(keys):
        cluster.handle("eu-1", Received(CLIENT, 0, [MutateRequest(number, key, "put", [b"\1"], None, 0, "ONE", 1000)]))
    assert cluster.answers == []
    cluster.end_sync("eu-1")
    assert [answer.id for answer in cluster.answers] == [0]
    for store in cluster.stores.values():
        store.crash()
    assert [cluster.holders(key) for key in keys] == [["eu-1"], []]


@pytest.mark.long
def test_at_default_settings_nodes_stay_up_and_catch_up_after_a_cut():
    world = DefaultWorld()
    world.is_cut = True
    world.write([KEY], "put", b"\1")
    world.settle(30)
    assert world.stored("us-1", KEY) is None
    world.is_cut = False
    world.settle(30)
    for name, core in world.cores.items():
        assert world.stored(name, KEY) is not None
        assert (len(core.parts.kernel.cluster.alive), len(core.parts.outbox)) == (2, 0)
