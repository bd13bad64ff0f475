"""Shards: one per partition and placement, with numbers that do not depend on the other buckets."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdtkv.ids import identity_of
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.shards import EVERYWHERE, Placement, Shards
from crdtkv.ring.token import partition_in, storage_key_of
from crdtkv.ring.topology import RingNode, Topology

PARTITIONS = 8
WEST = Placement(("eu", "us"), 2)
NAMES = ("eu", "us", "ap")

placements = st.builds(Placement, st.permutations(NAMES).map(lambda names: tuple(names[:2])), st.integers(0, 5))


def key(bucket: str, name: str) -> bytes:
    return storage_key_of(identity_of(bucket, "register", name))


@given(st.text(min_size=1, max_size=8).filter(str.isprintable))
def test_without_placements_a_shard_is_a_partition(name: str) -> None:
    for shards in (Shards(PARTITIONS), Shards(PARTITIONS, {"default": EVERYWHERE})):
        assert shards.shard_of(key("default", name)) == partition_in(key("default", name), PARTITIONS)
        assert len(shards.placements) == 1


@given(st.text(min_size=1, max_size=8).filter(str.isprintable), placements)
def test_a_shard_has_its_partition_and_its_placement(name: str, placement: Placement) -> None:
    shards = Shards(PARTITIONS, {"carts": placement, "default": EVERYWHERE})
    shard = shards.shard_of(key("carts", name))
    assert shards.partition_of(shard) == partition_in(key("carts", name), PARTITIONS)
    assert shards.placement_of(shard) == placement
    assert shards.shard_of(key("default", name)) == partition_in(key("default", name), PARTITIONS)
    assert shards.shard_of(key("cart", name)) < PARTITIONS, "another bucket whose name begins alike"
    assert shard < 1 << 62


def test_other_buckets_do_not_change_its_number_and_equal_placements_share_their_shards() -> None:
    one = Shards(PARTITIONS, {"carts": WEST})
    two = Shards(PARTITIONS, {"a": Placement(("ap",)), "carts": WEST, "orders": Placement(("eu", "us"), 2)})
    assert one.first_of(b"carts") == two.first_of(b"carts") == two.first_of(b"orders")
    other_order = Shards(PARTITIONS, {"a": Placement(("us", "eu"), 2), "carts": WEST})
    assert len({other_order.first_of(bucket) for bucket in (b"a", b"carts", b"default")}) == 3


def test_a_shard_that_no_bucket_has_is_not_taken_for_another() -> None:
    theirs = Shards(PARTITIONS, {"carts": WEST}).first_of(b"carts")
    assert Shards(PARTITIONS, {"carts": Placement(("eu",))}).placement_of(theirs) is None
    assert Shards(PARTITIONS).placement_of(theirs + 3) is None


def test_undeclared_buckets_go_with_the_default_placement_only() -> None:
    shards = Shards(PARTITIONS, {"carts": WEST})
    undeclared, placed = shards.shard_of(key("other", "k")), shards.shard_of(key("carts", "k"))
    assert undeclared in shards.with_undeclared(shards.partition_of(undeclared))
    assert shards.with_undeclared(placed) == (placed,)


@pytest.mark.parametrize(
    ("placement", "text"),
    [(WEST, "eu, us (2 replicas each)"), (EVERYWHERE, "all data centers"), (Placement(("ap",)), "ap")],
)
def test_a_placement_is_readable(placement: Placement, text: str) -> None:
    assert str(placement) == text


@given(st.lists(st.sampled_from(["a", "b", "c"]), min_size=1, max_size=7), st.integers(1, 9))
def test_fewer_replicas_are_the_first_of_more(zones: list[str], factor: int) -> None:
    nodes = tuple(RingNode(f"eu-{number}", "h", 1, zone, 1.0) for number, zone in enumerate(zones))
    ring = HashRing(Topology("shop", "eu", 1, PARTITIONS, factor, nodes))
    for partition in range(PARTITIONS):
        every = ring.replicas_of(partition, 9)
        assert sorted(every) == sorted(node.name for node in nodes)
        assert ring.replicas_of(partition) == every[:factor]
        for fewer in range(1, len(nodes) + 1):
            replicas = ring.replicas_of(partition, fewer)
            assert replicas == every[:fewer]
            assert len({zones[int(name[3:])] for name in replicas}) == min(fewer, len(set(zones)))
            assert sorted(replicas + ring.fallbacks(partition, fewer)) == sorted(every)
