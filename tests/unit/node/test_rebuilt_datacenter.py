"""A data center that has lost all stores and its topology document serves no bucket before it has its entries."""

from dataclasses import replace
from random import Random

import pytest

from crdtkv.node.assembly import NodeSettings
from crdtkv.node.kernel.events import BusUp, PeerTopology, PeerUp, Received
from crdtkv.wire.bucket_messages import CatalogNews
from crdtkv.wire.client_messages import RingRequest
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.node_messages import MembersReply
from tests.unit.node.bucket_world import BUCKET, EU, US, BucketWorld
from tests.unit.node.several_nodes import STEP_S

REFUSED = ("unavailable", "overloaded", "read_timeout")
ABSENT = (None, "unknown_bucket")


class Rebuilt(BucketWorld):
    """Only a full comparison moves entries, and a test can hold the catalog back."""

    loses_catalogs = False

    def __init__(self, **sections):
        super().__init__(geo={"compare_interval_s": 3600}, **sections)

    def rebuild_us(self):
        for name in US:
            self.lose_disk(name)
        first = self._topologies["us"] = self.config.first_topology("us")
        for name in US:
            settings = NodeSettings(self.config, "us", name, first, self.incarnations[name], is_replacement=True)
            self.boot(settings, Random(name))
        for name in US:
            for other in self._neighbors(name):
                self.step(name, PeerUp(other), Received(other, first.epoch, [MembersReply([])]))
            self.step(name, BusUp())

    def deliver_bus(self, index):
        if self.loses_catalogs and isinstance(decode_frame(self.bus[index][1]).messages[-1], CatalogNews):
            del self.bus[index]
        else:
            super().deliver_bus(index)

    def reads(self, seconds):
        """Return what the nodes of us answer for a key that exists, until all of them have it."""
        found, until_s = set(), self.now_s + seconds
        while self.now_s < until_s:
            answers = [self.get("k", at=name, level="ONE") for name in US]
            found |= {"refused" if one in REFUSED else "absent" if one in ABSENT else "found" for one in answers}
            if not any(one in ABSENT or one in REFUSED for one in answers):
                break
            self.settle(STEP_S)
        return found


CONFIGURED = {BUCKET: {}}
HISTORIES = {
    "created": ({}, [("create", {"replication_factor": 2})]),
    "altered": (CONFIGURED, [("alter", {"conditional_datacenter": "paused"})]),
    "moved here": ({BUCKET: {"datacenters": ["eu"]}}, [("alter", {"datacenters": ["eu", "us"]})]),
    "moved away": (CONFIGURED, [("alter", {"datacenters": ["eu"]})]),
    "moved away and back": (CONFIGURED, [("alter", {"datacenters": ["eu"]}), ("alter", {"datacenters": None})]),
    "dropped and created": (CONFIGURED, [("drop", {}), ("create", {})]),
}


def after(history):
    buckets, changes = HISTORIES[history]
    world = Rebuilt(buckets=buckets)
    for action, options in changes:
        assert world.change(action, **options) is None
        world.complete()
    assert world.put("k", level="EACH_QUORUM")
    world.settle(3)
    world.rebuild_us()
    return world


@pytest.mark.long
@pytest.mark.parametrize("history", HISTORIES)
def test_a_rebuilt_data_center_never_reports_a_key_as_absent(history):
    world = after(history)
    world.loses_catalogs = True
    assert "absent" not in world.reads(8)
    world.loses_catalogs = False
    assert world.reads(15) - {"refused"} == {"found"}


def test_it_takes_no_write_for_a_dropped_generation():
    world = after("dropped and created")
    world.loses_catalogs = True
    world.settle(8)
    assert not world.put("early", at="us-1")


def test_after_an_accepted_loss_it_still_learns_the_catalog_before_it_serves_reads():
    world = after("altered")
    world.is_cut = True
    world.settle(5)
    for name in US:
        world.request(name, RingRequest(0, "accept-loss"))
    world.settle(5)
    assert world.put("meanwhile", at="us-1", bucket="default")
    world.is_cut, world.loses_catalogs = False, True
    assert world.reads(8) == {"refused"}
    world.loses_catalogs = False
    assert world.reads(15) - {"refused"} == {"found"}


def test_it_does_not_wait_for_a_data_center_whose_version_has_no_catalog():
    world = Rebuilt(buckets=CONFIGURED)
    assert world.put("k", level="EACH_QUORUM")
    for name in EU:
        world.crash(name)
    world._topologies["eu"] = replace(world._topologies["eu"], cluster_version=2)
    for name in EU:
        world.start(name)
    world.settle(3)
    world.rebuild_us()
    for name in US:
        world.step(name, PeerTopology(replace(world.config.first_topology("eu"), cluster_version=2)))
    assert world.reads(15) - {"refused"} == {"found"}
