"""Trees grow with the data, so a difference costs the same at any size; and a leaf of any size is compared."""

from dataclasses import replace
from itertools import count, islice

import pytest

from crdtkv.config.memory import UNBUDGETED
from crdtkv.merkle.forest import LEAVES, leaf_of
from crdtkv.node.geo_replication.anti_entropy import RETRY_S
from crdtkv.node.kernel.events import Durable
from crdtkv.node.replica.comparison_marks import GIVE
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.compat.repair import ANY_LEAF
from crdtkv.wire.node_messages import LeafRequest, RootsReply, SegmentsRequest
from tests.unit.node.counted_rows import HEAD, QUIET, Counted, compare, entry, numbered, pair, store
from tests.unit.node.two_datacenters import World

MISSED = numbered(b"missed", 10)
LARGE = entry("v" * 400_000, 1)


def resize(core, segment_entries):
    """Scrub the only partition with this setting; return the depth of its tree."""
    builder = core.parts.anti_entropy.builder
    builder._config = builder._config.model_copy(update={"segment_entries": segment_entries})
    builder.build()
    while builder._cursors:
        builder.build()
    builder._scrubbing.rest(float("inf"))
    return core.parts.anti_entropy._forest.tree(0).segments.depth


def uses_new_forms(messages):
    return any(
        isinstance(one, SegmentsRequest) or (isinstance(one, LeafRequest) and one.first == ANY_LEAF) for one in messages
    )


@pytest.mark.long
def test_ten_differences_cost_no_more_among_ten_times_the_keys_whichever_tree_is_deeper():
    cluster, one, other = pair()
    reads = {}
    for keys in (numbered(b"k", 400), numbered(b"more", 3600)):
        store(one, keys)
        store(other, keys)
        for settings in ((2, 2), (2, 0.01), (0.01, 2), (0.01, 0.01)):
            depths = resize(one, settings[0]), resize(other, settings[1])
            missed = [b"%r %r " % (len(keys), settings) + key for key in MISSED]
            store(one, missed[:5])
            store(other, missed[5:])
            assert compare(cluster, "eu-1", "eu-2")
            reads.setdefault(settings, []).append(cluster.reads[b"d"])
            assert all(cluster.holders(HEAD + key) == ["eu-1", "eu-2"] for key in missed)
    assert min(depths) > 5, "the last trees took two requests to descend"
    assert all(large <= 2 * small for small, large in reads.values()), reads
    assert cluster.mismatch() == ""
    assert cluster.counted("merkle_trees_corrected") == 0


@pytest.mark.long
@pytest.mark.parametrize("settings", [(100, 100), (100, 0.1), (0.1, 100), (0.1, 0.1)])
@pytest.mark.parametrize("arrives", [True, False])
def test_a_write_in_flight_makes_no_node_read_entries(settings, arrives):
    cluster, one, other = pair()
    for core, segment_entries in zip((one, other), settings, strict=True):
        store(core, numbered(b"k", 1000))
        assert (resize(core, segment_entries) > 0) == (segment_entries < 1)
    store(one, [b"late"])

    def write_after_the_roots(sender, receiver, message):
        if arrives and isinstance(message, RootsReply):
            store(other, [b"late"])
            cluster.reads.clear()
        return False

    cluster.loses = write_after_the_roots
    assert compare(cluster, "eu-1", "eu-2")
    assert (cluster.reads[b"d"] == 0) == arrives
    assert cluster.holders(HEAD + b"late") == ["eu-1", "eu-2"]


@pytest.mark.parametrize("remote_version", [2, 3])
def test_data_centers_use_segments_only_if_both_are_upgraded(remote_version):
    world = World()
    world._topologies["us"] = topology = replace(world._topologies["us"], cluster_version=remote_version, epoch=99)
    for name in ("us-1", "us-2", "us-3"):
        world.crash(name)
        world.start(name)
    assert world.cores["us-1"].topology == topology
    for core in world.cores.values():
        store(core, numbered(b"k", 600))
        assert resize(core, 0.1) > 0
    store(world.cores["eu-1"], MISSED)
    digests = []
    deliver = world.deliver_bus
    world.deliver_bus = lambda index: (digests.extend(decode_frame(world.bus[index][1]).messages), deliver(index))
    world.cores["eu-1"].parts.marks.set("us", GIVE)
    world.settle(3)
    assert not world.cores["eu-1"].parts.marks
    assert all(world.stores["us-2"].get(rows.data_row(storage_key_of(HEAD + key))) for key in MISSED)
    assert uses_new_forms(digests) == (remote_version == 3)
    compared = sum(len(one.digests) for one in digests if isinstance(one, LeafRequest))
    assert (compared < 15) == (remote_version == 3)


def test_a_tree_grows_and_shrinks_with_its_partition_within_the_memory_bound():
    cluster = Counted(partitions=1, repair=QUIET | {"rebuild_s": 0.25, "segment_entries": 1})
    forest = cluster.parts.anti_entropy._forest
    assert forest.tree(0).segments.depth == 0
    cluster.fill(numbered(b"k", 1500))
    cluster.run(3)
    assert LEAVES << forest.tree(0).segments.depth == 8192, "room for four times the entries"
    assert [LEAVES << resize(cluster.cores["eu-1"], entries) for entries in (0.2, 2, 4)] == [8192, 8192, 2048]
    assert LEAVES << resize(cluster.cores["eu-1"], 1e-9) == UNBUDGETED.segments
    assert resize(cluster.cores["eu-1"], 32) == 0
    cluster.handle("eu-1", Durable(0))
    assert len(cluster.stores["eu-1"].scan_keys(*rows.TREE_RANGE, 100)) == 2, "no page is left"
    assert cluster.mismatch() == ""


def test_the_scrub_hurries_after_a_bulk_load_until_the_trees_fit():
    cluster = Counted(repair=QUIET | {"rebuild_s": 0.25, "segment_entries": 0.5, "scrub_mib_per_s": 0.1})
    cluster.fill(numbered(b"k", 2400))
    cluster.run(3)
    assert [cluster.parts.anti_entropy._forest.tree(shard).segments.depth for shard in range(4)] == [5] * 4
    cluster.reads.clear()
    cluster.run(10)
    assert 0 < cluster.reads[b"d"] < 1500, "about 100 rows a second, and a page"
    assert cluster.mismatch() == ""


def test_beside_clients_the_scrub_takes_more_rows_the_further_a_tree_is_outgrown():
    read = []
    for segment_entries in (32, 10, 4):  # a leaf has 12 entries
        cluster = Counted(partitions=1, repair=QUIET | {"segment_entries": segment_entries})
        cluster.fill(numbered(b"k", 3072))
        builder = cluster.parts.anti_entropy.builder
        builder.build()
        cluster.parts.kernel.step.pace.has_clients = True
        cluster.reads.clear()
        builder.build()
        read.append(cluster.reads[b"d"])
    assert read[0] < read[1] < 1.5 * read[0] < 2 * read[0] < read[2] < 3 * read[0], read


def test_a_tree_keeps_its_depth_although_its_first_entry_misleads_the_estimate():
    cluster = Counted(partitions=1, repair=QUIET)
    core, keys = cluster.cores["eu-1"], sorted(numbered(b"k", 3000), key=lambda key: storage_key_of(HEAD + key))
    store(core, keys[:1], entry("v" * 450_000, 1))
    cluster.fill(keys[1:])
    core.parts.kernel.step.pace.has_clients = True
    assert len({resize(core, 16) for _ in range(3)}) == 1


def in_one_leaf(number):
    keys = (b"k%d" % suffix for suffix in count())
    found = islice((key for key in keys if leaf_of(storage_key_of(HEAD + key), 1) == 7), number)
    return sorted(found, key=lambda key: storage_key_of(HEAD + key))


@pytest.mark.parametrize("version", [2, 3])
@pytest.mark.parametrize("lacking", ["asking", "asked"])
@pytest.mark.parametrize("missing", [1, 16])
def test_a_leaf_larger_than_an_exchange_is_compared_to_its_end(version, lacking, missing):
    cluster, one, other = pair(version)
    keys = in_one_leaf(16)
    store(other if lacking == "asking" else one, keys, LARGE)
    store(one if lacking == "asking" else other, keys[:-missing], LARGE)
    cluster.sent.clear()
    assert compare(cluster, "eu-1", "eu-2", seconds=8)
    assert all(cluster.holders(HEAD + key) == ["eu-1", "eu-2"] for key in keys)
    assert uses_new_forms(message for *_, message in cluster.sent) == (version == 3)


def test_a_session_does_not_continue_a_pass_that_began_before_it():
    cluster, one, other = pair()
    early, *keys = in_one_leaf(17)
    store(one, keys, LARGE)
    store(other, keys[:-1], LARGE)
    assert not compare(cluster, "eu-1", "eu-2", seconds=0.25)
    store(other, [early])
    assert compare(cluster, "eu-1", "eu-2", seconds=4)
    assert cluster.holders(HEAD + early) == ["eu-1", "eu-2"]


def test_an_entry_too_large_to_cross_holds_up_no_key_after_it_and_no_session_ends():
    world = World()
    first, *keys = in_one_leaf(14)
    store(world.cores["eu-1"], [first], entry("v" * 4_200_000, 1))
    store(world.cores["eu-1"], keys, LARGE)
    world.cores["eu-1"].parts.marks.set("us", GIVE)
    world.settle(8 * RETRY_S)  # a session pauses after an exchange that repairs nothing
    assert world.stores["us-1"].get(rows.data_row(storage_key_of(HEAD + keys[-1])))
    assert world.cores["eu-1"].parts.marks.kind("us") == GIVE


@pytest.mark.interpreted
def test_the_short_pages_of_a_slow_disk_size_a_tree_by_the_last_whole_scan():
    cluster = Counted(partitions=1, repair=QUIET)
    cluster.fill(numbered(b"k", 1500))
    core = cluster.cores["eu-1"]
    core.parts.gate._gauge.page_rows = lambda limit: 2
    resize(core, 100)
    assert [LEAVES << resize(core, entries) for entries in (5.9, 5.8)] == [LEAVES, 2048]


@pytest.mark.interpreted
def test_on_a_slow_disk_comparisons_and_rebuilds_read_short_pages():
    cluster = Counted(partitions=1, repair=QUIET)
    cluster.fill(numbered(b"k", 1500))
    cluster.parts.gate._gauge.page_rows = lambda limit: 2
    digests, until, _ = cluster.parts.anti_entropy._comparison.digests(0, range(LEAVES), b"")
    assert (len(digests), until) == (6, digests[-1][0])
    builder = cluster.parts.anti_entropy.builder
    builder._to_build = [0]
    cluster.reads.clear()
    builder.build()
    assert cluster.reads[b"d"] == 16
