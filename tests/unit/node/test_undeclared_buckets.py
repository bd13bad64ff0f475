"""A node that does not know a bucket's placement keeps its entries, but moves none between data centers."""

import pytest

from crdtkv.ids import identity_of
from crdtkv.merkle.forest import LEAVES
from crdtkv.node.kernel.events import BusMessage, Received
from crdtkv.node.replica.comparison_marks import EXCHANGE, GIVE
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.ring.token import storage_key_of
from crdtkv.ring.topology import FILLING
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.bulk_messages import CheckHeld
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from crdtkv.wire.codec import encode_for_bus
from crdtkv.wire.datacenter_messages import BusSender, GeoRead
from crdtkv.wire.node_messages import LeafRequest, MembersPush, MembersReply
from tests.unit.node.counted_rows import entry
from tests.unit.node.placed_keys import ADA, EU, US, answered, holders, put
from tests.unit.node.several_nodes import CLIENT, GRACE_S, Ring, config
from tests.unit.node.two_datacenters import NAMES, World

KEY = identity_of("patients", "register", "private-key")
EU_ONLY = {"patients": {"datacenters": ["eu"]}}
EVERYWHERE = {"patients": {}}
GOSSIP = (MembersPush, MembersReply)
OFTEN = {"compare_interval_s": 1.0}


class Tapped(World):
    """Records everything that is sent between data centers."""

    crossed = b""

    def _send_bus(self, name, send):
        self.crossed += send.payload
        super()._send_bus(name, send)

    def _publish(self, name, publish):
        self.crossed += publish.payload
        super()._publish(name, publish)

    def restart(self, names, buckets):
        self.config = self._eu_config = self.config.model_copy(update={"buckets": config(buckets=buckets).buckets})
        for name in names:
            self.crash(name)
            self.start(name)
            self.settle(1)


def test_neither_values_nor_tombstones_leave_during_a_rolling_restart():
    world = Tapped(geo=OFTEN)
    world.restart(["eu-1"], EU_ONLY)
    assert isinstance(answered(world, "eu-1", put(KEY)), MutateReply)
    world.settle(5)
    assert holders(world, KEY) == EU
    answered(world, "eu-1", MutateRequest(0, KEY, "delete", [], None, 0, "LOCAL_QUORUM", 4000))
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
    published = []
    world._publish = lambda name, publish: published.append(publish)
    for write in writes:
        world.expect(write.id)
    world.step("eu-1", Received(CLIENT, 0, writes))
    world.flow()
    assert [(one.receiver, one.entries) for one in published] == [("us", 2)]


def test_a_leaving_node_hands_over_undeclared_buckets():
    ring = Ring(buckets=EVERYWHERE)
    leaving = ring.homes[0]
    ring.handle(leaving, Received(CLIENT, 0, [put(KEY)]))
    ring.config = config()
    for name in ring.names:
        ring.stop(name)
        ring.start(name)
        ring.run(1)
    ring.change("leave", leaving)
    ring.run(20)
    assert ring.holders(KEY) == [name for name in ring.names if name != leaving]


def restart(ring, names, buckets):
    ring.config = config(len(ring.names), buckets=buckets)
    for name in names:
        ring.stop(name)
        ring.start(name)
    ring.run(3)


def written_to_a_majority(buckets):
    """Return a ring, the two replicas that have acknowledged a write, and the one that has missed it."""
    ring = Ring(buckets=buckets)
    first, second, third = ring.homes
    ring.loses = lambda sender, receiver, message: third in (sender, receiver) and not isinstance(message, GOSSIP)
    ring.mutate("put", ADA, key=KEY, at=first, level="LOCAL_QUORUM")
    assert ring.holders(KEY) == sorted([first, second])
    return ring, first, second, third


@pytest.mark.long
@pytest.mark.parametrize(
    ("buckets", "unaware"),
    [
        (EVERYWHERE, "learner"),
        (EVERYWHERE, "source"),
        (EVERYWHERE, "all"),
        (EU_ONLY, "learner"),
        (EU_ONLY, "source"),
        (EU_ONLY, "all"),
        (EU_ONLY | {"other": {"datacenters": ["eu"]}}, "learner"),
    ],
)
def test_a_learner_counts_only_when_it_has_the_buckets_that_some_node_does_not_declare(buckets, unaware):
    ring, learner, source, stale = written_to_a_majority(buckets)
    ring.loses = lambda sender, receiver, message: (
        {sender, receiver} == {source, stale} and not isinstance(message, GOSSIP)
    )
    names = {"learner": [learner], "source": [source], "all": ring.names}[unaware]
    without = {name: bucket for name, bucket in buckets.items() if name != "patients"}
    ring.stop(learner)
    restart(ring, [name for name in names if name != learner], without)
    ring.config = config(buckets=without if learner in names else buckets)
    ring.stores[learner] = MemoryStore()
    ring.start(learner, incarnation=77)
    is_waiting = buckets is not EVERYWHERE and unaware != "all"
    for _ in range(60):
        ring.run(0.25)
        assert ring.cores[learner].parts.enrollment.state != "member" or ring.stored(learner, KEY)
    assert ring.cores[learner].parts.enrollment.state == ("learner" if is_waiting else "member")

    ring.config = config(buckets=buckets)
    for name in names:
        ring.stop(name)
        ring.start(name, incarnation=77 if name == learner else 0)
    ring.run(10)
    assert ring.cores[learner].parts.enrollment.state == "member"
    ring.stop(source)
    assert ring.read(KEY, at=stale, level="LOCAL_QUORUM") is not None


@pytest.mark.parametrize("buckets", [EVERYWHERE, EU_ONLY])
def test_a_node_that_gains_a_shard_has_its_undeclared_buckets_before_it_counts(buckets):
    ring, leaving, _, _ = written_to_a_majority(buckets)
    gaining = ring.fallback
    # Only the comparisons of the change can fill it: the cleanup comes after its end.
    ring.loses = lambda sender, receiver, message: isinstance(message, LeafRequest) and message.only_gives
    unaware = [name for name in ring.names if name != gaining] if buckets is EVERYWHERE else [gaining]
    restart(ring, unaware, {})
    ring.change("leave", leaving)
    ring.run(10)
    assert ring.topology.phase == ("" if buckets is EVERYWHERE else FILLING)
    assert (gaining in ring.holders(KEY)) == (buckets is EVERYWHERE)
    restart(ring, unaware, buckets)
    ring.run(10)
    assert ring.topology.phase == ""
    assert gaining in ring.holders(KEY)


def test_entries_that_spread_while_their_bucket_was_undeclared_return_to_its_replicas():
    buckets = {"patients": {"replication_factor": 2}}
    ring = Ring(buckets=buckets)
    ring.mutate("put", ADA, key=KEY)
    replicas = ring.holders(KEY)
    restart(ring, ring.names, {})
    assert ring.holders(KEY) == sorted(ring.homes) != replicas
    restart(ring, ring.names, buckets)
    assert ring.holders(KEY) == replicas


@pytest.mark.parametrize("replicas", [3, 4])
def test_outbox_rows_of_a_removed_bucket_do_not_block_a_leave(replicas):
    buckets = {"patients": {"replication_factor": 4}} if replicas == 4 else EVERYWHERE
    ring = Ring(datacenters=("eu", "us"), buckets=buckets)
    leaving = ring.fallback if replicas == 4 else ring.homes[0]
    ring.mutate("put", ADA, key=KEY, at=leaving)
    ring.config = config(4, ("eu", "us"))
    for name in ring.names:
        ring.stop(name)
        ring.start(name)
    ring.run(3)
    assert len(ring.cores[leaving].parts.outbox) == 1
    ring.change("leave", leaving)
    ring.run(20)
    assert ring.topology.node(leaving) is None
    assert ring.holders(KEY) == [name for name in ring.names if name != leaving]


def test_a_write_whose_outbox_row_is_gone_crosses_when_its_bucket_is_declared_again():
    world = Tapped(buckets=EVERYWHERE)
    world.cores["eu-1"].parts.geo.bus_changed(False)
    answered(world, "eu-1", put(KEY))
    world.restart(["eu-1", "eu-2"], {})
    world.cores["eu-1"].parts.outbox.abandon(storage_key_of(KEY))
    world.settle(2)
    assert holders(world, KEY) == EU
    world.restart(["eu-2"], EVERYWHERE)
    world.settle(5)
    assert set(US) <= set(holders(world, KEY))


@pytest.mark.parametrize(
    ("buckets", "asking", "other"), [(EU_ONLY, "us-1", "eu"), (EU_ONLY, "eu-1", "us"), ({}, "eu-1", "us")]
)
def test_many_keys_that_stay_at_home_neither_block_a_comparison_nor_appear_in_it(buckets, asking, other):
    world = Tapped(buckets=buckets)
    keys = [identity_of("patients", "register", f"private-key-{number}") for number in range(60)]
    keys += [identity_of("default", "register", f"k{number}") for number in range(150)]
    parts = world.cores["eu-1"].parts
    for key in keys:
        parts.replica.merge(parts.keys.from_peer(key), entry("v" * (60_000 if b"private" in key else 1), 1))
    world.cores[asking].parts.marks.set(other, EXCHANGE)
    world.settle(5)
    assert not world.cores[asking].parts.marks
    assert all("us-1" in holders(world, key) for key in keys[60:])
    assert b"private-key" not in world.crossed


def leave_up_to_the_cleanup(ring, leaving):
    ring.loses = lambda sender, receiver, message: isinstance(message, CheckHeld)
    ring.change("leave", leaving)
    ring.run(5)
    assert ring.topology.phase == ""
    ring.loses = lambda *_: False


def test_a_placement_that_is_removed_during_the_cleanup_does_not_block_a_leave():
    ring = Ring(datacenters=("eu", "us"), buckets={"patients": {"datacenters": ["eu", "us"]}})
    leaving = ring.homes[0]
    ring.mutate("put", ADA, key=KEY, at=leaving)
    ring.change("leave", leaving)
    ring.run(10)
    ring.config = config(4, ("eu", "us"))
    for name in ring.names:
        ring.stop(name)
        ring.start(name)
    ring.run(20)
    assert ring.topology.node(leaving) is None


@pytest.mark.parametrize(("before", "after"), [(EU_ONLY, {}), (EVERYWHERE, EU_ONLY), (EU_ONLY, EVERYWHERE)])
def test_the_only_copy_is_handed_over_if_its_placement_changes_during_the_cleanup(before, after):
    ring = Ring(buckets=before)
    leaving = ring.homes[0]
    ring.mutate("put", ADA, key=KEY, at=leaving)
    leave_up_to_the_cleanup(ring, leaving)
    parts = ring.cores[leaving].parts
    parts.replica.merge(parts.keys.from_peer(KEY), entry("only here", 1))
    restart(ring, ring.names, after)
    ring.run(20)
    assert ring.topology.node(leaving) is None
    assert ring.holders(KEY) == [name for name in ring.names if name != leaving]
    assert all(b"only here" in ring.stored(name, KEY) for name in ring.holders(KEY))


def test_a_handover_to_the_default_replicas_leaves_no_stray_copy():
    ring = Ring(5, buckets={"patients": {"replication_factor": 2}})
    ring.mutate("put", ADA, key=KEY)
    leaving, staying = ring.holders(KEY)
    leave_up_to_the_cleanup(ring, leaving)
    restart(ring, [leaving], {})
    ring.run(15)
    assert ring.topology.node(leaving) is None
    parts = ring.cores[staying].parts
    assert ring.holders(KEY) == sorted(parts.kernel.cluster.replicas(parts.keys.from_peer(KEY).shard))


def test_a_shard_that_receives_an_entry_during_its_cleanup_is_read_again():
    ring = Ring()
    cluster, store = ring.cores[ring.fallback].parts.kernel.cluster, MemoryStore()
    shard = next(shard for shard in range(cluster.shards.partitions) if not cluster.is_home(shard))
    held = HeldShards(cluster, store)
    held.received(shard)
    assert held.leftover == HeldShards(cluster, store).leftover == [shard]
    held.received(shard)
    assert (held.release(shard), held.leftover) == (False, [shard])
    assert (held.release(shard), held.leftover) == (True, [])
