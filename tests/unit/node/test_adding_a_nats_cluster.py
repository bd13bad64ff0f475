"""Several NATS URLs enter the topology document only when every node can read them."""

import pytest

from crdtkv.wire.client_messages import ErrorReply
from tests.unit.node.changing_datacenters import US_NODES, change
from tests.unit.node.two_datacenters import World

URLS = "nats://a:4222,nats://b:4222"


@pytest.mark.parametrize(("version", "stored"), [(2, []), (3, [URLS])])
def test_several_urls_wait_for_cluster_version_3(monkeypatch, version, stored):
    monkeypatch.setattr("crdtkv.config.model.CLUSTER_VERSION", version)
    world = World(is_us_added=False)
    answer = change(world, "eu-1", "add", "us", URLS, US_NODES)
    assert isinstance(answer, ErrorReply) == (not stored)
    assert [peer.nats_url for peer in world.cores["eu-1"].peers.values()] == stored
