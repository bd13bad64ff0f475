"""A write counts as forgotten only if no node has it, whatever the horizon says."""

import pytest

from crdtkv.ids import identity_of
from crdtkv.ring.token import storage_key_of
from crdtkv.wire.client_messages import MutateRequest
from crdtkv.wire.collection_messages import ForgottenRequest
from tests.unit.node.bucket_world import EU, BucketWorld

KEY, GONE = identity_of("default", "register", "key"), "eu-9.00"


@pytest.fixture
def world():
    world = BucketWorld(buckets={"default": {"datacenters": ["eu"], "replication_factor": 1}})
    for core in world.cores.values():
        core.parts.horizons.adopt({"default": core.parts.kernel.step.now.wall_ms})
    return world


def forgotten(world, *actors):
    return world.request("us-1", ForgottenRequest(0, KEY, [*actors], [])).actors


def put(world, at, level):
    return world.request(at, MutateRequest(0, KEY, "put", [b"\x01"], None, 0, level, 1000)).actor


def test_a_write_that_one_node_of_another_data_center_has_is_not_forgotten(world):
    assert forgotten(world, put(world, "eu-1", "ONE"), GONE) == [GONE]


def test_a_write_in_a_hint_is_not_forgotten(world):
    shard = world.cores["eu-1"].parts.kernel.cluster.shards.shard_of(storage_key_of(KEY))
    [home] = [name for name in EU if world.cores[name].parts.kernel.cluster.is_home(shard)]
    world.isolate(home)
    actor = put(world, "eu-2" if home == "eu-1" else "eu-1", "ANY")
    world.isolated.clear()  # it is reached through NATS, but its neighbors still keep their hint
    assert forgotten(world, actor, GONE) == [GONE]
    assert world.stored(home, KEY) is None


def test_nothing_is_forgotten_while_a_node_is_silent_or_knows_of_no_collection(world):
    world.isolate("eu-3")
    assert forgotten(world, GONE) == []
    world.rejoin("eu-3")
    assert forgotten(world, GONE) == [GONE]
    world.cores["eu-3"].parts.horizons.by_bucket.clear()
    assert forgotten(world, GONE) == []


@pytest.mark.parametrize("actors", [[1], [[]], ["a"] * 2000], ids=["number", "list", "many"])
def test_malformed_actors_are_refused(world, actors):
    assert world.request("eu-1", ForgottenRequest(0, KEY, actors, [])).code == "invalid_request"
