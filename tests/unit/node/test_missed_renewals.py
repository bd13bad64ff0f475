"""A node that has missed an `expire` or a `persist` must not destroy the value that it takes for expired."""

import pytest

from crdtkv.config.model import CollectionConfig
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.ring.token import storage_key_of
from crdtkv.wire.client_messages import MutateReply, MutateRequest

from .several_nodes import CLIENT, Cluster, config
from .test_key_expiry import Key
from .two_datacenters import World

VALUE = b"v" * 2000


def cut_off(cluster, name):
    cluster.loses = lambda sender, receiver, _: name in (sender, receiver)


@pytest.mark.parametrize("type_tag", ["register", "lww"])
def test_the_early_removal_of_a_value_waits_for_all_replicas(type_tag):
    cluster = Cluster(config(3).model_copy(update={"collection": CollectionConfig()}))
    key = identity_of("default", type_tag, "session")
    cluster.mutate("put", VALUE, key=key, ttl_ms=2000, at="eu-3")
    cut_off(cluster, "eu-3")
    assert cluster.mutate("set_expiry", key=key, ttl_ms=0, at="eu-1", level="LOCAL_QUORUM").value == b"\x01"
    cluster.run(15)
    cut_off(cluster, None)
    cluster.run(3)
    assert not cluster.read(key).is_tombstone
    assert [VALUE in cluster.stored(name, key) for name in cluster.names] == 3 * [True]


@pytest.mark.parametrize(
    ("type_tag", "first", "second", "both"),
    [("counter", ("increment", 5), ("increment", 2), [7]), ("maxreg", ("set", 9), ("set", 2), [9])],
)
def test_a_write_keeps_a_value_whose_time_to_live_was_removed_elsewhere(type_tag, first, second, both):
    key = Key(type_tag)
    key.do(*first, ttl_s=10)
    assert key.expire(0, missed_by=("eu-3",))
    key.wait(20)
    key.do(*second, at="eu-3", missed_by=("eu-1",))
    assert key.read() == both


def test_only_the_first_increment_after_an_expiry_reads_a_quorum():
    key = Key("counter")
    key.do("increment", 5, ttl_s=10)
    key.wait(20)
    key.do("increment", 1, at="eu-3", missed_by=("eu-1",))
    key.cluster.sent.clear()
    key.do("increment", 1, at="eu-3", missed_by=("eu-1",))
    assert not [message for _, _, message in key.cluster.sent if "Read" in type(message).__name__]


def test_the_early_removal_of_a_value_waits_for_other_data_centers():
    world, key = World(), identity_of("default", "register", "session")

    def do(at, operation, arguments, ttl_ms):
        outcome = world.expect(len(world.outcomes) + 1)
        request = MutateRequest(len(world.outcomes), key, operation, arguments, None, 0, "LOCAL_ALL", 1000, ttl_ms)
        world.step(at, Received(CLIENT, 0, [request]))
        world.settle(0.5)
        assert isinstance(outcome.answer, MutateReply)

    def pass_time(seconds):
        for _ in range(seconds):
            world.wait(1)
            world.flow()

    do("eu-1", "put", [VALUE], 2000)
    world.is_cut = True
    do("us-1", "set_expiry", [], 0)
    pass_time(15)
    world.is_cut = False
    pass_time(3)
    kept = [core.parts.replica.entries.get(storage_key_of(key)) for core in world.cores.values()]
    assert [entry is not None and not entry.is_tombstone for entry in kept] == 6 * [True]
