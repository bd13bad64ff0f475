"""Unproven starts add only a few actors to a key, unless another node may hold what they have lost."""

from functools import partial

import pytest

from crdtkv.node.assembly import NodeSettings
from crdtkv.node.kernel.events import TopologyChanged
from crdtkv.node.replica.write_actor import SOLE_ACTORS_MAX
from crdtkv.ring.peers import with_peer
from crdtkv.ring.topology import PeerDatacenter, PeerNode

from . import several_nodes
from .test_agreed_time import COUNTER, cluster_of, shown
from .test_power_loss import lose_power

STARTS = SOLE_ACTORS_MAX + 3


def worn(nodes):
    cluster = cluster_of(nodes)
    for _ in range(STARTS):
        lose_power(cluster, "eu-1", cluster.stores["eu-1"])
        cluster.mutate("increment", 1, key=COUNTER, at="eu-1", level="ONE")
    return cluster


def actors_in(cluster):
    return len([*cluster.read(COUNTER, at="eu-1", level="ONE").context.actors()])


@pytest.mark.parametrize(
    ("nodes", "is_checked", "actors"), [(1, True, SOLE_ACTORS_MAX + 1), (1, False, STARTS), (2, True, STARTS)]
)
def test_only_a_node_that_is_surely_sole_stops_adding_actors(monkeypatch, nodes, is_checked, actors):
    monkeypatch.setattr(several_nodes, "NodeSettings", partial(NodeSettings, is_checked=is_checked))
    cluster = worn(nodes)
    assert (shown(cluster, COUNTER)[0], actors_in(cluster)) == (STARTS, actors)


def test_a_node_that_has_gained_a_peer_uses_its_new_actor():
    cluster = worn(1)
    added = with_peer(cluster.topology, PeerDatacenter("us", "nats://us", (PeerNode("us-1", "us-1", 1),)))
    cluster.handle("eu-1", TopologyChanged(added))
    cluster.mutate("increment", 1, key=COUNTER)
    assert (shown(cluster, COUNTER)[0], actors_in(cluster)) == (STARTS + 1, SOLE_ACTORS_MAX + 2)
