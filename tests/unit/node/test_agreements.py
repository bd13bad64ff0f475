"""Nodes do not keep their agreements to tombstones that are gone."""

from crdtkv.encoding import cbor
from tests.unit.node.test_collection_elsewhere import LONG_S, holders, mutate
from tests.unit.node.two_datacenters import World


def test_agreements_are_forgotten_some_time_after_the_tombstone_is_collected():
    world = World()

    def agreements():
        return {core.parts.collection._stability.agreements for core in world.cores.values()}

    mutate(world, "put", cbor.encode_value("books"))
    world.settle(2)
    mutate(world, "delete")
    world.settle(LONG_S)
    assert (holders(world), agreements()) == ([], {1})
    world.settle(LONG_S)
    assert agreements() == {0}
