"""Moves and drops that are reverted, or that some data center follows late, beside other work."""

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.repair import tree_comparison
from crdtkv.ring.catalog import DRAINING, FILLING, GIVING, SERVING, definition_in
from crdtkv.ring.token import partition_in, storage_key_of
from crdtkv.wire.client_messages import DatacenterRequest, MutateReply, MutateRequest
from crdtkv.wire.conditional_messages import RETRY_WITHIN_MS, ConditionalRequest
from tests.unit.node.bucket_world import BUCKET, EU, US, BucketWorld
from tests.unit.node.several_nodes import GRACE_S, STEP_S


def moved_to(world, *datacenters, at="eu-1"):
    assert world.change("alter", at=at, datacenters=[*datacenters]) is None


def holding(world, datacenter, at="eu-1"):
    own = definition_in(world.cores[at].topology.buckets, BUCKET).holding(datacenter)
    return own.role, own.round


def until(world, condition, within_s=120):
    until_s = world.now_s + within_s
    while not condition():
        assert world.now_s < until_s
        world.settle(STEP_S)


def write(world, operation, *arguments, at="eu-1", type_tag="register", key="k", ttl_ms=None):
    identity = identity_of(BUCKET, type_tag, key)
    request = MutateRequest(0, identity, operation, [*arguments], None, 0, "LOCAL_QUORUM", 1000, ttl_ms)
    return isinstance(world.request(at, request), MutateReply)


def values(world, at="eu-1"):
    entry = world.get("k", at)
    return [version.value for version in entry.state.versions] if isinstance(entry, Entry) else []


def claim(world, value):
    identity, until_ms = identity_of(BUCKET, "register", "k"), int(world.now_s * 1000) + RETRY_WITHIN_MS
    return ConditionalRequest(0, identity, "put", value, [], 0, 3000, None, False, value.ljust(16), 1, until_ms)


def hold_back_stream(world, *datacenters):
    """Deliver nothing of their streams; return a function that ends that."""
    is_pulled = world._is_pulled
    world._is_pulled = lambda datacenter: datacenter not in datacenters and is_pulled(datacenter)
    return lambda: setattr(world, "_is_pulled", is_pulled)


def test_a_conditional_write_that_is_retried_across_a_move_is_not_judged_again():
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["eu"]}})
    world.settle(2)
    world.unheard.add("eu-3")
    moved_to(world, "us")
    world.settle(15)
    first = claim(world, b"mine")
    assert world.request("eu-1", first).revision
    world.unheard.clear()
    world.complete()
    assert world.request("eu-1", first._replace(attempt=2)).code == "overloaded"


def test_a_claim_has_one_winner_when_a_move_is_reverted_during_the_drain():
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["eu"]}})
    world.settle(2)
    moved_to(world, "us")
    deliver = hold_back_stream(world, "eu")
    until(world, lambda: holding(world, "eu") == (SERVING, GIVING))
    world.unheard.add("eu-3")
    world.settle(3)
    assert world.request("eu-1", claim(world, b"first")).revision
    world.unheard.clear()
    until(world, lambda: holding(world, "eu", "us-1")[0] == DRAINING)
    moved_to(world, "eu", at="us-1")
    world.settle(STEP_S)
    world.request("us-1", claim(world, b"second"))
    deliver()
    world.complete()
    assert values(world) == [b"first"]
    assert world.request("us-1", claim(world, b"third")).revision == 0


def test_a_draining_data_center_gives_no_rights():
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["eu", "us"]}}, geo={"compare_interval_s": 3600})
    assert write(world, "increment", 10, type_tag="bcounter")
    world.settle(2)
    deliver = hold_back_stream(world, "eu")
    moved_to(world, "us")
    until(world, lambda: holding(world, "eu") == (DRAINING, GIVING))
    world.unheard.add("eu-3")
    world.settle(3)
    assert not write(world, "decrement", 10, at="us-1", type_tag="bcounter")
    assert world.counted("rights_given") == 0
    world.unheard.clear()
    deliver()
    world.complete()
    moved_to(world, "eu", "us")
    world.complete()
    assert write(world, "decrement", 10, at="us-1", type_tag="bcounter")
    assert not write(world, "decrement", 10, type_tag="bcounter")


def test_decrements_that_wait_for_rights_do_not_keep_another_bucket_closed():
    world = BucketWorld(buckets={BUCKET: {}})
    world.do("increment", 10, "us-1")
    world.settle(2)
    world.lose_disk("us-1")
    world.start("us-1")
    world.settle(5)

    def decrement_for(seconds):
        for _ in range(seconds):
            for at in EU[:2]:
                world.ask("decrement", 1, at)
            world.settle(1)

    decrement_for(1)
    assert world.change("drop") is None
    assert world.change("create") is None
    decrement_for(10)
    assert world.put("new")


def test_a_tombstone_waits_for_a_data_center_that_may_be_filling_unnoticed():
    world = BucketWorld()
    assert world.change("create", datacenters=["eu"]) is None
    world.complete()
    deliver = world.deliver_bus
    world.deliver_bus = lambda index: world.bus.pop(index) if world.bus[index][0] in EU else deliver(index)
    moved_to(world, "eu", "us")
    assert world.put("k")
    world.settle(2)
    assert set(US) < set(world.holders("k"))
    world.is_cut = True
    moved_to(world, "eu")
    world.settle(1)
    assert write(world, "delete")
    world.settle(30)
    world.deliver_bus, world.is_cut = deliver, False
    world.complete()
    assert values(world) == []
    until(world, lambda: not world.holders("k"))


@pytest.mark.parametrize("placement", [{}, {"datacenters": ["eu"]}])
def test_tombstones_are_collected_while_another_bucket_is_dropped_again_and_again(placement):
    world = BucketWorld()
    assert world.change("create") is None
    world.complete()
    assert world.put("k")
    assert write(world, "delete")
    for _ in range(12):
        assert world.change("create", name="scratch", **placement) is None
        world.settle(GRACE_S / 2)
        assert world.change("drop", name="scratch") is None
    assert world.holders("k") == []


def test_a_stream_message_from_before_a_move_away_is_ignored_after_the_move_back():
    world = BucketWorld()
    assert world.change("create", datacenters=["eu", "us"]) is None
    world.complete()
    deliver = hold_back_stream(world, "eu")
    assert world.put("k")
    old = [*world.streams["eu"]]
    assert old
    deliver()
    moved_to(world, "eu")
    world.complete()
    assert write(world, "delete")
    until(world, lambda: not world.holders("k"))
    moved_to(world, "eu", "us")
    world.complete()
    applied = world.counted("geo_applied_rows")
    world.streams["eu"] += old
    assert world.put("new")
    world.settle(3)
    assert world.holders("k") == []
    assert world.counted("geo_applied_rows") == applied + 1


@pytest.mark.long
@pytest.mark.parametrize("late", [US, EU])
def test_a_renewal_holds_while_data_centers_number_the_shards_differently(late):
    world = BucketWorld()
    assert world.change("create") is None
    world.complete()
    assert write(world, "put", cbor.encode("x" * 3000), ttl_ms=10_000)
    world.settle(1)
    world.unheard |= set(late)
    deliver = hold_back_stream(world, "eu", "us")
    assert world.change("alter", at="eu-1" if late is US else "us-1", conditional_datacenter="paused") is None
    world.settle(2)
    assert write(world, "set_expiry", at="us-1", ttl_ms=3_600_000)
    world.settle(45)
    world.unheard.clear()
    deliver()
    world.complete()
    assert values(world) == values(world, "us-1") == [cbor.encode("x" * 3000)]


@pytest.mark.interpreted
def test_a_change_of_another_bucket_does_not_make_the_cleanup_skip_entries(monkeypatch):
    monkeypatch.setattr(tree_comparison, "ROWS_A_REQUEST", 4)
    world = BucketWorld(partitions=2)
    assert world.change("create", replication_factor=3) is None
    world.complete()
    assert world.change("create", name="other") is None
    keys = [f"k{number}" for number in range(40)]
    assert all(world.put(key) for key in keys)
    world.settle(1)
    ring = world.cores["eu-1"].parts.kernel.cluster.ring
    node = next(name for name in EU if name not in ring.replicas_of(0, 1) + ring.replicas_of(1, 1))
    waiting = next(key for key in keys if not partition_in(storage_key_of(identity_of(BUCKET, "register", key)), 2))
    world.is_cut = True
    assert world.put(waiting, at=node, value=2)  # its outbox row postpones the first partition
    assert world.change("alter", replication_factor=1) is None
    cleanup = world.cores[node].parts.cleanup
    until(world, lambda: cleanup._after and cleanup.shards_left > 1 and cleanup._held.leftover[0] % 2)
    assert world.change("alter", name="other", ttl_s=60.0) is None
    world.settle(3)
    world.is_cut = False
    world.complete()
    until(world, lambda: not cleanup.shards_left)
    assert world.keys_on(node) == []


def wins(world, at, value):
    return bool(getattr(world.request(at, claim(world, value)), "revision", 0))


def test_a_stream_message_of_a_move_that_its_target_never_saw_is_ignored():
    world = BucketWorld()
    assert world.change("create", datacenters=["eu"]) is None
    world.complete()
    world.is_cut = True
    moved_to(world, "eu", "us")
    assert world.put("k")
    old, world.streams["eu"] = world.streams["eu"], []
    assert old
    moved_to(world, "eu")
    world.is_cut = False
    world.complete()
    assert write(world, "delete")
    until(world, lambda: not world.holders("k"))
    moved_to(world, "eu", "us")
    world.complete()
    world.streams["eu"] += old
    world.settle(5)
    assert values(world) == values(world, "us-1") == []


def test_a_claim_has_one_winner_when_the_last_target_of_chained_moves_is_lost():
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["eu"]}})
    for at in ("eu-1", "us-1"):  # ap never answers
        world.request(at, DatacenterRequest(0, "add", "ap", "nats://ap:4222", [["ap-1", "127.0.0.1", 7601]]))
    world.unheard.add("eu-3")
    moved_to(world, "us")
    until(world, lambda: holding(world, "us")[0] == FILLING)
    moved_to(world, "ap")
    until(world, lambda: holding(world, "us")[0] == DRAINING)
    world.unheard.clear()
    for at in ("eu-1", "us-1"):
        world.request(at, DatacenterRequest(0, "remove", "ap"))
    world.settle(10)
    hold_back_stream(world, "eu", "us")
    assert wins(world, "eu-1", b"first") + wins(world, "us-1", b"second") <= 1
    moved_to(world, "eu")
    world.complete()
    assert wins(world, "us-1", b"third")


def test_a_drain_gives_again_to_a_target_that_was_lost_and_added_again():
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["eu"], "replication_factor": 1}})
    assert world.put("k")
    [owner] = world.holders("k")
    slow = next(name for name in EU[1:] if name != owner)
    moved_to(world, "us")
    until(world, lambda: holding(world, "eu") == (DRAINING, GIVING))
    world.unheard.add(slow)
    world.settle(5)
    assert holding(world, "eu") == (DRAINING, GIVING)
    for name in US:
        world.lose_disk(name)
    world.request("eu-1", DatacenterRequest(0, "remove", "us"))
    world.settle(2)
    assert world.holders("k") == [owner]
    world._topologies["us"] = world._topology("us")
    world.streams = {"eu": [], "us": []}
    for name in US:
        world.start(name)
    for name in US:
        world.request(name, DatacenterRequest(0, "fill", "us"))
    deliver = world.deliver_bus  # the owner is slow to give
    world.deliver_bus = lambda index: world.bus.pop(index) if world.bus[index][0] == owner else deliver(index)
    nodes = [[name, "127.0.0.1", 7500 + number] for number, name in enumerate(US)]
    world.request("eu-1", DatacenterRequest(0, "add", "us", "nats://us:4222", nodes))
    world.unheard.clear()
    world.settle(20)
    world.deliver_bus = deliver
    world.complete()
    assert world.holders("k")
