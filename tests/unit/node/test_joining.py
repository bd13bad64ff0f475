"""A data center on empty disks asks the others before it serves, and keeps what it has acknowledged without them."""

import pytest

from crdtkv.admin.findings import _not_serving
from crdtkv.node.enrollment.datacenter_life import ASK_S
from crdtkv.node.kernel.standing import JOINING
from crdtkv.wire.client_messages import RingRequest
from tests.unit.admin.snapshots import all_parsed
from tests.unit.node.bucket_world import BUCKET, CONFIGURED, EU, US, recreate
from tests.unit.node.changing_datacenters import add_us, change
from tests.unit.node.lives_world import LivesWorld
from tests.unit.node.several_nodes import GRACE_S, STEP_S, config
from tests.unit.node.two_datacenters import NAMES


def until_serving(world, key=None):
    """Let all nodes come to serve; meanwhile none of us reports the key as absent."""
    until_s = world.now_s + 30
    while world.standings() != {"serving"}:
        assert world.now_s < until_s, world.standings()
        for name in US if key else ():
            assert world.get(key, at=name, level="ONE") not in (None, "unknown_bucket")
        world.settle(STEP_S)


def serve_alone(world, *datacenters):
    world.is_cut = True
    for datacenter in datacenters:
        world.begin_anew(datacenter)
    world.settle(ASK_S + 1)
    assert world.standings(US) == {"provisional"}


def test_founders_serve_without_a_fill_under_one_identity():
    world = LivesWorld()
    world.begin_anew("eu")
    world.begin_anew("us")
    assert world.standings() == {"asking"}
    world.settle(1)
    assert world.standings() == {"serving"}
    assert (len(world.told("cluster_id")), len(world.told("datacenter_id"))) == (1, 2)
    assert not any(core.stats.counters.get("geo_sessions") for core in world.cores.values())


@pytest.mark.parametrize("was_removed", [False, True])
def test_a_new_data_center_refuses_clients_until_it_is_added_also_after_a_restart_in_a_cut(was_removed):
    world = LivesWorld(is_us_added=was_removed, buckets=CONFIGURED)
    change(world, "eu-1", "remove", "us")
    recreate(world)
    world.begin_anew("us")
    world.settle(1)
    assert world.told("is_removed", US) == {was_removed}
    world.is_cut = True
    world.restart(US)
    world.settle(2 * ASK_S)
    assert world.standings(US) == {"joining"}
    assert not world.put("early", at="us-1")
    assert world.change("create", at="us-1", name="other") is not None
    assert world.request("us-1", RingRequest(0, "weight", weights=[["us-1", 2000]])).code == "unavailable"
    assert JOINING.reason in next(_not_serving(all_parsed({"us": {"us-1": world.cores["us-1"].status()}})))
    world.is_cut = False
    add_us(world)
    until_serving(world, "new")
    assert world.holders("new") == NAMES


def test_one_that_has_lost_everything_is_filled_without_an_operator_also_on_a_node_that_starts_late():
    world = LivesWorld(buckets=CONFIGURED)
    recreate(world)
    world.settle(1)
    world.begin_anew("us")
    world.crash("us-3")
    world.settle(15)
    assert world.standings(US[:2]) == {"serving"}
    world.start("us-3")
    assert world.standings(US[2:]) == {"joining"}
    until_serving(world, "new")
    assert world.holders("new") == NAMES
    assert len(world.told("cluster_id")) == 1


HISTORIES = {
    "unchanged": ([], NAMES),
    "dropped and created": ([("drop", {}), ("create", {})], NAMES),
    "created elsewhere": ([("drop", {}), ("create", {"datacenters": ["eu"]})], EU),
    "moved away": ([("alter", {"datacenters": ["eu"]})], EU),
    "moved away and back": ([("alter", {"datacenters": ["eu"]}), ("alter", {"datacenters": None})], NAMES),
}


@pytest.mark.parametrize("history", HISTORIES)
def test_what_it_acknowledges_alone_is_kept_when_the_others_appear(history):
    world = LivesWorld(buckets=CONFIGURED)
    changes, holders = HISTORIES[history]
    for action, options in changes:
        assert world.change(action, **options) is None
        world.complete()
    assert world.put("old")
    world.settle(1)
    serve_alone(world, "us")
    assert world.put("alone", at="us-1")
    world.restart(US)
    world.restart(EU)  # so that they send their catalog at once
    world.is_cut, world.reads_documents = False, False
    world.settle(3)
    world.reads_documents = True
    until_serving(world)
    world.complete()
    world.settle(5)
    assert world.holders("alone") == world.holders("old") == holders


@pytest.mark.parametrize("datacenters", [["eu"], None])
def test_a_bucket_that_it_creates_alone_gets_the_options_of_the_cluster(datacenters):
    world = LivesWorld()
    assert world.change("create", datacenters=datacenters, conditional_datacenter="eu") is None
    world.complete()
    options = world.described("eu-1")["options"]
    serve_alone(world, "us")
    assert world.change("create", at="us-1", ttl_s=900.0) is None
    assert world.put("alone", at="us-1")
    world.is_cut = False
    until_serving(world)
    world.complete()
    world.settle(5)
    assert [world.described(name)["options"] for name in NAMES] == 6 * [options]
    assert world.holders("alone") == (EU if datacenters else NAMES)


def test_a_stream_brings_it_no_entry_of_a_dropped_generation_and_a_later_drop_empties_it():
    world = LivesWorld(buckets=CONFIGURED)
    world.is_cut = True
    assert world.put("dropped")
    recreate(world)
    serve_alone(world, "us")
    world.is_cut, world.reads_documents = False, False
    world.settle(5)
    world.reads_documents = True
    until_serving(world)
    assert (world.holders("dropped"), world.holders("new")) == ([], NAMES)
    assert world.change("drop") is None
    world.complete()
    assert not any(world.keys_on(name, BUCKET) for name in NAMES)


def test_its_disks_are_no_old_copies_although_the_cluster_has_collected_while_they_were_down():
    world = LivesWorld(buckets=CONFIGURED)
    serve_alone(world, "us")
    assert world.put("alone", at="us-1")
    for name in US:
        world.crash(name)
    world.wait(2 * GRACE_S)
    for core in world.cores.values():
        core.parts.horizons.adopt({BUCKET: core.parts.kernel.step.now.wall_ms}, completes=True)
        core.parts.fence.set(9)
    world.is_cut, world.reads_documents = False, False
    for name in US:
        world.start(name)
    world.settle(3)
    world.reads_documents = True
    until_serving(world)
    assert world.holders("alone") == NAMES


def test_two_that_began_apart_merge_without_refusing_anything():
    world = LivesWorld(buckets=CONFIGURED)
    serve_alone(world, "eu", "us")
    assert world.put("here")
    assert world.put("there", at="us-1")
    world.is_cut = False
    while world.holders("here") + world.holders("there") != 2 * NAMES:
        assert world.standings() <= {"provisional", "serving"}
        assert world.now_s < world.outcomes[1].asked_at + 30
        world.settle(STEP_S)
    assert len(world.told("cluster_id")) == 1


def test_a_data_center_that_is_being_filled_does_not_count_as_a_source():
    world = LivesWorld()
    change(world, "us-1", "add", "ap", "nats://ap:4222", [["ap-1", "127.0.0.1", 7601]])
    change(world, "eu-1", "add", "ap", "nats://ap:4222", [["ap-1", "127.0.0.1", 7601]])
    world.is_cut = True
    for name in NAMES:
        change(world, name, "fill", name[:2])
    world.is_cut = False
    world.settle(15)
    assert world.standings() == {"filling"}, "only ap may have the data"
    for name in ("eu-1", "us-1"):
        change(world, name, "remove", "ap")
    until_serving(world)


def test_a_node_that_gains_shards_from_unfilled_ones_waits_to_be_filled_too():
    world = LivesWorld(buckets={BUCKET: {"replication_factor": 1}})
    assert world.put("probe", level="EACH_QUORUM")
    holder = world.holders("probe")[-1]
    world.is_cut = True
    assert world.put("k")
    change(world, holder, "fill", "us")
    assert world.change("alter", at="us-1", replication_factor=3) is None
    world.settle(15)
    assert {world.get("k", at=name, level="ONE") for name in US} == {"unavailable"}
    world.is_cut = False
    until_serving(world, "k")


def test_the_only_replica_of_a_bucket_on_a_new_disk_is_filled_before_it_serves():
    world = LivesWorld(buckets={BUCKET: {"replication_factor": 1}})
    assert world.put("k", level="EACH_QUORUM")
    world.settle(1)
    holder = world.holders("k")[-1]
    world.lose_disk(holder)
    world.start(holder)
    world.settle(15)
    assert holder in world.holders("k")


def test_nodes_that_are_gaining_a_shard_do_not_count_as_its_source():
    world = LivesWorld(buckets={BUCKET: {"replication_factor": 1}})
    assert world.put("k", level="EACH_QUORUM")
    world.settle(1)
    holder = world.holders("k")[0]
    world.loses = lambda sender, receiver, _: holder in (sender, receiver)
    assert world.change("alter", at=holder, replication_factor=3) is None
    world.settle(3)
    world.crash(holder)
    world.loses = lambda *_: False
    assert world.topology_of("eu").phase
    world.begin_anew("us")
    world.settle(30)
    assert {world.get("k", at=name, level="ONE") for name in US} == {"unavailable"}
    world.start(holder)
    until_serving(world, "k")


def test_the_successor_of_a_lost_only_replica_is_filled_before_it_serves():
    model = config(3, ("eu", "us"), geo={"compare_interval_s": 3600}, buckets={BUCKET: {"replication_factor": 1}})
    fewer = {name: one.model_copy(update={"replication_factor": 2}) for name, one in model.datacenters.items()}
    world = LivesWorld(model=model.model_copy(update={"datacenters": fewer}))
    assert world.put("k", level="EACH_QUORUM")
    world.settle(1)
    holder = world.holders("k")[-1]
    others = [name for name in US if name != holder]
    world.crash(holder)
    world.is_cut = True
    world.request(others[0], RingRequest(0, "lost", holder))
    world.settle(10)
    assert world.topology_of("us").node(holder) is None
    for _ in range(2):
        assert {world.get("k", at=name) for name in others} == {"unavailable"}
        assert world.standings(others) == {"serving"}, "the other buckets have lost nothing"
        assert [BUCKET] in [world.cores[name].status()["unfilled_buckets"] for name in others]
        world.restart(others)
        world.settle(3)
    world.is_cut = False
    world.settle(15)
    assert all(world.get("k", at=name) == world.get("k") for name in others)
