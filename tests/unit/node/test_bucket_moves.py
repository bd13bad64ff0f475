"""The data centers and the replication factor of a bucket change, and no acknowledged write is lost."""

from random import Random

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.wire.bulk_messages import CheckHeld
from crdtkv.wire.client_messages import MutateRequest
from tests.unit.node.bucket_world import BUCKET, EU, US, BucketWorld
from tests.unit.node.several_nodes import GRACE_S
from tests.unit.node.two_datacenters import NAMES


def moved_under_load(world, **options):
    """Alter the bucket while both data centers write, and eu reads; return the keys that were acknowledged."""
    assert world.put("first")
    world.put("other", bucket="default")
    world.change("alter", **options)
    written = ["first"]
    while any(world.described(name)["pending"] + world.described(name)["unaware"] for name in NAMES):
        assert world.now_s < 200
        key, at = f"k{world.now_s}", NAMES[len(world.outcomes) % 5]
        if world.put(key, at=at):
            written.append(key)
        assert world.get("first", at=at) is not None
        world.settle(0.25)
    world.settle(3)
    assert len(written) > 2
    assert [world.keys_on(name, "default") for name in NAMES] == [["other"]] * 6
    return sorted(written)


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "after", "holders"), [(["eu"], None, NAMES), (None, ["us"], US), (["eu"], ["us"], US)]
)
def test_a_bucket_moves_between_data_centers(before, after, holders):
    world = BucketWorld(buckets={BUCKET: {"datacenters": before}})
    written = moved_under_load(world, datacenters=after)
    assert [world.keys_on(name) for name in NAMES] == [written if name in holders else [] for name in NAMES]
    assert all(isinstance(world.get("first", at=name, level="ONE"), Entry) for name in NAMES)
    assert not any(core.status()["outbox_rows"] for core in world.cores.values())


@pytest.mark.long
@pytest.mark.parametrize(("before", "after"), [(1, 3), (None, 1), (2, None)])
def test_the_replication_factor_changes_in_every_data_center(before, after):
    world = BucketWorld(buckets={BUCKET: {"replication_factor": before}})
    written = moved_under_load(world, replication_factor=after)
    for names in (EU, US):
        assert sorted(map(world.keys_on, names)) == [[]] * (3 - (after or 3)) + [written] * (after or 3)


def test_a_copy_stays_until_the_new_data_center_has_it():
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["eu"]}})
    world.put("k")
    world.is_cut = True
    world.change("alter", datacenters=["us"])
    world.settle(10)
    assert world.holders("k") == EU
    assert world.described("eu-1")["served_by"] == ["eu"]
    assert "us has not begun the move" in world.described("eu-1")["pending"]


def test_a_move_waits_for_a_node_that_has_the_only_copy():
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["eu"]}})
    world.isolate("eu-3")
    assert world.put("k", at="eu-3", level="ONE")
    world.change("alter", datacenters=["us"])
    world.settle(5)
    assert "eu waits for eu-3" in world.described("eu-1")["pending"]
    world.rejoin("eu-3")
    world.complete()
    assert world.holders("k") == US


@pytest.mark.long
@pytest.mark.parametrize("action", ["alter", "create"])
def test_data_centers_that_each_claim_a_bucket_keep_the_writes_of_both(action):
    world = BucketWorld(buckets={BUCKET: {}} if action == "alter" else {})
    world.is_cut = True
    for at in ("eu-1", "us-1"):
        world.change(action, at=at, datacenters=[at[:2]])
        assert world.put(at, at=at)
    world.settle(3)
    world.is_cut = False
    world.complete()
    assert [world.keys_on(name) for name in NAMES] == [[]] * 3 + [["eu-1", "us-1"]] * 3


def test_data_centers_that_each_give_a_bucket_away_do_not_both_delete_it():
    world = BucketWorld(buckets={BUCKET: {}})
    world.put("k")
    world.is_cut = True
    world.change("alter", at="eu-1", datacenters=["us"])
    world.change("alter", at="us-1", datacenters=["eu"])
    world.settle(3)
    world.is_cut = False
    world.complete()
    assert world.holders("k") == US


@pytest.mark.long
def test_a_key_that_was_deleted_after_a_move_stays_deleted_when_the_bucket_returns():
    world = BucketWorld(buckets={BUCKET: {}})
    world.put("k")
    world.change("alter", datacenters=["us"])
    world.complete()
    world.request("us-1", MutateRequest(0, identity_of(BUCKET, "register", "k"), "delete", [], None, 0, "ALL", 1000))
    world.settle(4 * GRACE_S)
    assert world.holders("k") == []
    world.change("alter", datacenters=None)
    world.complete()
    assert world.put("later")
    assert [world.keys_on(name) for name in NAMES] == [["later"]] * 6


def chaos(seed, rounds=40):
    """Change a bucket at random in both data centers while nodes and links fail; then check every disk."""
    random, world = Random(seed), BucketWorld(seed, buckets={BUCKET: {}}, partitions=2)
    written, away = {}, None
    for number in range(rounds):
        at, dice = random.choice([*world.cores]), random.random()
        bucket = world.described(at) or {}
        if "options" not in bucket:
            world.change("create", at=at, datacenters=random.choice([None, ["eu"], ["us"]]))
        elif dice < 0.15:
            world.change("alter", at=at, datacenters=random.choice([None, ["eu"], ["us"], ["us", "eu"]]))
        elif dice < 0.23:
            world.change("alter", at=at, replication_factor=random.choice([None, 1, 2]))
        elif dice < 0.25:
            world.change("drop", at=at)
        elif dice < 0.32:
            world.is_cut = not world.is_cut
        elif dice < 0.42 and away is None:
            random.choice([world.crash, world.isolate])(away := at)
        elif dice < 0.6 and away is not None:
            (world.rejoin if away in world.cores else world.start)(away)
            away = None
        elif world.put(f"k{number}", at=at, level=random.choice(["ONE", "LOCAL_QUORUM", "SLOPPY_QUORUM"])):
            written[f"k{number}"] = bucket["generation"]
        world.settle(random.choice([0, 0.25, 1]))
    world.is_cut = False
    if away is not None:
        (world.rejoin if away in world.cores else world.start)(away)
    world.complete(120)
    world.settle(8)
    final = world.described("eu-1")
    for key, generation in written.items():
        is_live = final is not None and generation == final["generation"]
        places = final["options"]["datacenters"] or ["eu", "us"] if is_live else []
        copies = sorted(places * (final["options"]["replication_factor"] or 3)) if is_live else []
        assert [name[:2] for name in world.holders(key)] == copies, key
    assert not world.counted("incarnations_renewed")
    assert not any(core.status()["hints"] for core in world.cores.values())
    return world


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_random_changes_and_failures_leave_each_key_exactly_where_it_belongs(seed):
    chaos(seed)


def test_a_former_replica_gives_its_copy_up_although_it_was_down_when_the_bucket_got_other_shards():
    world = BucketWorld(buckets={BUCKET: {}})
    assert world.put("k")
    keeper, _, away = world.cores["eu-1"].parts.kernel.cluster.ring.replicas_of(0, 3)
    world.loses = lambda sender, receiver, message: sender == away and isinstance(message, CheckHeld)
    assert world.change("alter", at=keeper, replication_factor=1) is None
    world.settle(5)
    assert world.cores[away].parts.cleanup.shards_left
    world.crash(away)
    world.loses = lambda sender, receiver, message: False
    assert world.change("alter", at=keeper, conditional_datacenter="paused") is None
    world.start(away)
    world.complete()
    world.settle(5)
    assert [name for name in world.holders("k") if name in EU] == [keeper]
