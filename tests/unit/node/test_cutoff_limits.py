"""Cutoffs cause no endless work, and enter a node only by the ways meant for them."""

from dataclasses import replace

import pytest

from crdtkv.node.kernel.events import Received
from crdtkv.wire.bulk_messages import RestoreEntries
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.datacenter_messages import GeoWrite

from .expiring_keys import Key
from .several_nodes import CLIENT


@pytest.mark.parametrize(
    ("type_tag", "show", "hide"), [("dwflag", ["enable"], ["disable"]), ("rwset", ["add", b"a"], ["remove", b"a"])]
)
def test_replicas_converge_on_a_value_whose_concurrent_removal_has_expired(type_tag, show, hide):
    key = Key(type_tag)
    key.do(*hide, ttl_s=5, missed_by=("eu-2", "eu-3"))
    key.do(*show, at="eu-2", missed_by=("eu-1", "eu-3"))
    assert key.expire(1000, at="eu-2", missed_by=("eu-1", "eu-3"))
    key.wait(10)
    for _ in range(4):
        assert key.read()
    assert len({key.cluster.stored(name, key.identity) for name in key.cluster.names}) == 1


def test_a_client_cannot_send_the_operation_of_nodes():
    key = Key("register")
    key.do("put", b"a")
    key.wait(5)
    reply = key.cluster.try_to_mutate("cover", key=key.identity)
    assert key.read() == ["a"]
    assert isinstance(reply, ErrorReply)
    assert reply.code == "invalid_request"


@pytest.mark.parametrize("is_page", [False, True])
def test_a_cutoff_is_not_restored_before_cluster_version_3(is_page):
    saved, target = Key(), Key()
    saved.do("add", b"a")
    saved.expire(1000)
    entry, cluster = saved.cluster.stored("eu-1", saved.identity), target.cluster
    cluster.topology = replace(cluster.topology, cluster_version=2)
    cluster.stop("eu-2")
    cluster.start("eu-2")
    cluster.run(3)
    request = (
        RestoreEntries(7, [saved.identity, entry], 1000) if is_page else GeoWrite(7, saved.identity, entry, False, 1000)
    )
    cluster.handle("eu-2", Received(CLIENT, 0, [request]))
    assert cluster.holders(saved.identity) == []
    assert is_page or "needs cluster version 3" in repr(cluster.answers.pop())
