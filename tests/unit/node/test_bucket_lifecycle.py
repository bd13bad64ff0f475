"""Buckets are created, altered and dropped on running nodes."""

from dataclasses import replace

import pytest

from crdtkv.ids import identity_of, identity_prefix
from crdtkv.node.kernel.events import Received, TopologyChanged
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import InspectRequest, MutateRequest, ScanRequest
from crdtkv.wire.node_messages import ReadPartition, Refusal, WriteReplica
from tests.unit.node.bucket_world import (
    BUCKET,
    CONFIGURED,
    EU,
    US,
    BucketWorld,
    assert_only_new,
    hold_up_purge,
    recreate,
    traces_on,
)
from tests.unit.node.several_nodes import CLIENT
from tests.unit.node.two_datacenters import NAMES


def options_on_all(world):
    (first, *others) = [world.described(name)["options"] for name in NAMES]
    assert others == [first] * 5
    return first


def test_a_new_bucket_reaches_all_nodes_and_survives_their_restart():
    world = BucketWorld()
    assert world.get("k") == "unknown_bucket"
    assert world.change("create", ttl_s=60) is None
    world.complete()
    for name in NAMES:
        world.crash(name)
        world.start(name)
    world.settle(1)
    assert world.put("k", at="us-2")
    assert world.get("k").expires_at is not None
    assert world.holders("k") == NAMES


def test_a_new_ttl_overrides_the_file_for_later_writes():
    world = BucketWorld(buckets=CONFIGURED)
    world.put("before")
    world.change("alter", at="us-1", ttl_s=60)
    world.complete()
    world.put("after")
    assert (world.get("before").expires_at, world.get("after").expires_at is None) == (None, False)
    assert world.described("eu-3")["version"] == 1


def test_concurrent_changes_of_different_options_both_count_and_of_one_option_converge():
    world = BucketWorld(buckets=CONFIGURED)
    world.is_cut = True
    world.change("alter", at="eu-1", ttl_s=60, elsewhere="refuse")
    world.change("alter", at="us-1", ttl_s=70, consistency="ONE")
    assert world.described("eu-1")["unaware"] == ["us"]
    world.is_cut = False
    world.complete()
    options = options_on_all(world)
    assert (options["ttl_s"], options["elsewhere"], options["consistency"]) == (70, "refuse", "ONE")


@pytest.mark.parametrize(
    ("action", "name", "options", "refusal"),
    [
        ("create", BUCKET, {}, "already exists"),
        ("create", "a b", {}, "must match"),
        ("create", "new", {"ttl": 1}, "not a known field"),
        ("create", "new", {"datacenters": ["ap"]}, "must be one of eu, us"),
        ("alter", BUCKET, {"datacenters": ["eu"], "conditional_datacenter": "us"}, "one that stores the bucket"),
        ("alter", BUCKET, {"replication_factor": 10}, "replication_factor"),
        ("alter", "other", {"ttl_s": 1}, "unknown bucket"),
        ("drop", "default", {}, "cannot be dropped"),
        ("rename", BUCKET, {}, "unknown bucket change"),
    ],
)
def test_a_wrong_request_is_refused(action, name, options, refusal):
    world = BucketWorld(buckets=CONFIGURED)
    assert refusal in world.change(action, name=name, **options)
    assert not world.cores["eu-1"].topology.buckets


def test_an_earlier_cluster_version_gets_no_catalog():
    world = BucketWorld()
    world._topologies["us"] = replace(world._topologies["us"], cluster_version=2)
    for name in US:
        world.crash(name)
        world.start(name)
    assert "crdtkv upgrade" in world.change("create", at="us-1")
    world.change("create", at="eu-1")
    world.settle(2)
    assert b"buckets" not in world.cores["us-1"].topology.to_json()
    assert world.described("eu-1")["unaware"] == ["us"]


def test_a_delayed_drop_does_nothing():
    world = BucketWorld(buckets=CONFIGURED)
    delayed = BucketRequest(0, "drop", BUCKET, b"{}", "eu-1", world.cores["eu-1"].topology.epoch)
    world.change("drop")
    world.change("create")
    world.request("eu-1", delayed)
    assert "options" in world.described("eu-1")


def test_a_document_that_undoes_a_drop_is_not_followed():
    world = BucketWorld(buckets=CONFIGURED)
    before = world.cores["eu-1"].topology
    world.change("drop")
    world.step("eu-1", TopologyChanged(replace(before, epoch=before.epoch + 99, ring_version=99)))
    assert world.get("k") == "unknown_bucket"


def test_a_drop_deletes_entries_hints_and_outbox_rows_of_its_bucket_only():
    world = BucketWorld(buckets={BUCKET: {"ttl_s": 3600}, "orders2": {}})
    world.put("replicated", value="x" * 2000)
    world.is_cut = True
    world.crash("eu-3")
    world.put("queued")
    world.put("kept", bucket="orders2")
    assert {row[:1] for row in traces_on(world, "eu-1")} >= {b"d", b"k", b"j", b"t", b"h", b"o", b"z"}
    world.change("drop")
    world.settle(2)
    assert traces_on(world, "eu-1") == []
    assert world.described("eu-1")["pending"] == ["old entries remain on eu-3"]
    world.is_cut = False
    world.start("eu-3")
    world.complete()
    world.settle(3)
    assert [traces_on(world, name) for name in NAMES] == [[]] * 6
    assert [world.keys_on(name, "orders2") for name in NAMES] == [["kept"]] * 6
    assert not world.counted("merkle_trees_corrected")


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_node_that_missed_a_drop_brings_nothing_back(is_restarted):
    world = BucketWorld(buckets=CONFIGURED)
    world.put("old")
    world.isolate("eu-3")
    assert world.put("hinted", at="eu-3", level="ONE")
    recreate(world)
    if is_restarted:
        world.crash("eu-3")
        world.isolated, world.unheard = set(), set()
        world.start("eu-3")
    else:
        world.rejoin("eu-3")
    assert_only_new(world)


def test_a_node_shows_no_old_entry_while_it_deletes_them():
    world = BucketWorld(buckets=CONFIGURED)
    world.put("old")
    world.isolate("eu-3")
    recreate(world)
    hold_up_purge(world.cores["eu-3"])
    world.rejoin("eu-3")
    world.settle(3)
    assert world.keys_on("eu-3") == ["old"]
    assert world.get("old", at="eu-3", level="ONE") == "overloaded"
    assert world.get("old", level="LOCAL_ALL") is None
    assert world.request("eu-3", InspectRequest(0, identity_of(BUCKET, "register", "old"))).entries == [None]
    prefix = identity_prefix(BUCKET, "register") + b"o"
    scanned = world.request("eu-1", ScanRequest(0, 0, [prefix], b"", 9, "LOCAL_ALL", 999))
    assert any(isinstance(message, ReadPartition) and to == "eu-3" for _, to, message in world.sent)
    assert scanned.rows == []
    assert world.holders("old") == ["eu-3"]


def test_a_write_that_gets_its_epoch_after_a_drop_is_refused():
    world = BucketWorld(buckets=CONFIGURED)
    world.put("old")
    write = WriteReplica(7, identity_of(BUCKET, "register", "old"), world.get("old").to_bytes(), 0)
    world.isolate("eu-3")
    recreate(world)
    world.step("eu-1", Received("eu-3", world.cores["eu-1"].topology.epoch, [write]))
    assert isinstance(world.sent[-1][2], Refusal)
    assert world.keys_on("eu-1") == ["new"]


def test_a_data_center_that_missed_a_drop_brings_nothing_back():
    world = BucketWorld(buckets=CONFIGURED)
    world.put("old")
    world.is_cut = True
    world.put("in the stream of eu")
    world.put("in the stream of us", at="us-1")
    recreate(world)
    world.unheard |= set(US)  # us keeps the old bucket for a while, and compares it
    world.is_cut = False
    number = len(world.outcomes) + 1
    world.expect(number)
    direct = MutateRequest(number, identity_of(BUCKET, "register", "direct"), "put", [b"\1"], None, 0, "ALL", 1000)
    world.step("us-1", Received(CLIENT, 0, [direct]))
    world.settle(6)
    assert [world.keys_on(name) for name in EU] == [["new"]] * 3
    assert world.holders("new") == EU
    world.unheard.clear()
    assert_only_new(world)


def test_a_learner_gets_a_bucket_with_more_replicas_than_the_default():
    world = BucketWorld()
    for datacenter, topology in world._topologies.items():
        world._topologies[datacenter] = replace(topology, replication_factor=1)
    for name in NAMES:
        world.crash(name)
        world.start(name)
    spare = next(name for name in EU if not world.cores[name].parts.anti_entropy.own)
    other = next(name for name in EU if name != spare)
    world.lose_disk(spare)
    world.change("create", at=other, replication_factor=3, datacenters=["eu"])
    assert world.put("k", at=other)
    world.start(spare)
    while world.cores[spare].status()["standing"] != "member":
        world.settle(0.25)
    assert world.keys_on(spare) == ["k"]
