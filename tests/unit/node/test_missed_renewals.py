"""A node that has missed an `expire` or a `persist` must not destroy the value that it takes for expired."""

import pytest

from crdtkv.config.model import CollectionConfig
from crdtkv.ids import identity_of
from tests.unit.node.expiring_keys import FarKey, cut_off

from .expiring_keys import Key
from .several_nodes import Cluster, config

VALUE = b"v" * 2000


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
    key = FarKey("register")
    key.do("eu-1", "put", VALUE, ttl_ms=2000)
    key.world.is_cut = True
    key.do("us-1", "set_expiry")
    key.pass_time(15)
    key.world.is_cut = False
    key.pass_time(3)
    assert key.shown() == 6 * [[VALUE]]


def test_a_write_that_has_expired_in_one_data_center_does_not_return_in_the_other():
    key = FarKey("set")
    key.do("eu-1", "add", b"first")
    key.do("eu-1", "set_expiry", ttl_ms=3000)
    key.world.is_cut = True
    key.do("us-1", "add", b"before")
    key.pass_time(3)
    key.do("eu-1", "add", b"after")
    key.world.is_cut = False
    key.pass_time(3)
    assert key.shown() == 6 * [[b"after"]]
