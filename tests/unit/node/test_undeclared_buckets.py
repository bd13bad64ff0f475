"""A node that does not know a bucket's placement keeps its entries, but moves none between data centers."""

import pytest

from crdtkv.ids import identity_of
from crdtkv.merkle.forest import LEAVES
from crdtkv.node.kernel.events import BusMessage, Received
from crdtkv.node.replica.comparison_marks import GIVE
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from crdtkv.wire.codec import encode_for_bus
from crdtkv.wire.datacenter_messages import BusSender, GeoRead
from crdtkv.wire.node_messages import LeafRequest
from tests.unit.node.several_nodes import CLIENT, GRACE_S, Ring, config
from tests.unit.node.test_placement import ADA, EU, US, answered, holders, put
from tests.unit.node.two_datacenters import NAMES, World

KEY = identity_of("patients", "register", "private-key")
EU_ONLY = {"patients": {"datacenters": ["eu"]}}
EVERYWHERE = {"patients": {}}
OFTEN = {"compare_interval_s": 1.0}


class Tapped(World):
    """Records everything that is sent between data centers."""

    crossed = b""

    def _release(self, name, effects):
        self.crossed += b"".join(one.payload for one in (*effects.held_bus, *effects.held_publishes))
        super()._release(name, effects)

    def restart(self, names, buckets):
        self.config = self._eu_config = self.config.model_copy(update={"buckets": config(buckets=buckets).buckets})
        for name in names:
            self.crash(name)
            self.start(name)
            self.settle(1)


def test_neither_values_nor_tombstones_leave_during_a_rolling_restart():
    world = Tapped(geo=OFTEN)
    world.restart(["eu-1"], EU_ONLY)
    assert isinstance(answered(world, "eu-1", put(KEY, "LOCAL_ALL")), MutateReply)
    world.settle(5)
    assert holders(world, KEY) == EU
    answered(world, "eu-1", MutateRequest(0, KEY, "delete", [], None, 0, "LOCAL_ALL", 4000))
    world.settle(2 * GRACE_S)
    assert b"private-key" not in world.crossed


def test_a_removed_bucket_stays_at_home_and_blocks_no_comparison():
    world = Tapped(geo=OFTEN, buckets=EU_ONLY)
    answered(world, "eu-1", put(KEY))
    world.restart(NAMES, {})
    world.cores["eu-1"].parts.marks.set("us", GIVE)
    world.settle(5)
    assert world.cores["eu-1"].parts.marks.kind("us") is None
    assert holders(world, KEY) == EU
    assert b"private-key" not in world.crossed


def test_outbox_rows_wait_until_the_bucket_is_declared_again():
    world = Tapped(buckets=EVERYWHERE)
    world.cores["eu-1"].parts.geo.bus_changed(False)
    answered(world, "eu-1", put(KEY))
    world.restart(["eu-1"], {})
    assert b"private-key" not in world.crossed
    world.restart(["eu-1"], EVERYWHERE)
    assert holders(world, KEY) == NAMES


def test_a_data_center_stores_a_bucket_only_once_it_is_declared_there():
    world = Tapped(geo=OFTEN)
    world.restart(EU, EVERYWHERE)
    assert answered(world, "eu-1", put(KEY, "EACH_QUORUM")).code == "write_timeout"
    assert holders(world, KEY) == EU
    assert len(world.cores["eu-1"].parts.outbox) == 1
    world.restart(US, EVERYWHERE)
    world.settle(5)
    assert holders(world, KEY) == NAMES


@pytest.mark.parametrize("kind", [GeoRead, LeafRequest])
def test_a_data_center_outside_the_placement_is_not_answered(kind):
    world = Tapped(buckets=EU_ONLY)
    answered(world, "eu-1", put(KEY))
    shard = world.cores["eu-1"].parts.keys.from_peer(KEY).shard
    request = GeoRead(1, KEY, False, 1000) if kind is GeoRead else LeafRequest(1, shard, 0, LEAVES - 1, b"", None, [])
    world.step("eu-1", BusMessage(encode_for_bus(BusSender("us-1"), request), "us"))
    world.settle(1)
    assert ADA not in world.crossed


def test_a_batch_is_addressed_so_that_a_data_center_added_later_cannot_replay_it():
    world = World(buckets={"patients": {"datacenters": ["eu", "us"]}})
    writes = [put(identity_of("default", "register", "k"))._replace(id=1), put(KEY)._replace(id=2)]
    effects = world.cores["eu-1"].handle([Received(CLIENT, 0, writes)], world._now())
    assert [(one.receiver, one.entries) for one in effects.held_publishes] == [("us", 2)]


def test_a_leaving_node_hands_over_undeclared_buckets():
    ring = Ring(buckets=EVERYWHERE)
    leaving = ring.homes[0]
    ring.handle(leaving, Received(CLIENT, 0, [put(KEY, "LOCAL_ALL")]))
    ring.config = config()
    for name in ring.names:
        ring.stop(name)
        ring.start(name)
        ring.run(1)
    ring.change("leave", leaving)
    ring.run(20)
    assert ring.holders(KEY) == [name for name in ring.names if name != leaving]
