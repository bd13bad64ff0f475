"""A start loads Merkle trees instead of reading entries, and the scrub verifies them."""

from random import Random

import pytest

from crdtkv.ids import identity_prefix
from crdtkv.node.replica.summaries import CHANGES_PER_SNAPSHOT, StoredTrees
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from tests.unit.merkle.test_forest import KEYS, PARTITIONS, Node, fresh
from tests.unit.node.counted_rows import HEAD, QUIET, Counted, numbered


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("forgets", [False, True])
def test_trees_match_the_entries_after_any_prefix_of_the_commits(seed, forgets):
    random, store, node = Random(seed), MemoryStore(), Node()
    node.build()
    node.write_large(KEYS[0], b"before trees are stored")
    trees = StoredTrees(store, node.forest)
    trees.reset()
    for _ in range(12):
        states = []
        for number in range(random.choice((2, 20, 600))):
            for _ in range(random.randrange(4)):
                random.choice((node.write, node.write_large))(random.choice(KEYS), random.randbytes(2))
            node.drop(random.choice(KEYS))
            shard = random.randrange(PARTITIONS)
            if random.random() < 0.03:
                node.depth = random.choice((0, 1, 4))
            if random.random() < 0.2:
                assert node.scan(shard, 3) is not False
            if forgets and random.random() < 0.02:
                node.forest.forget(shard)
                node.cursors.pop(shard, None)
            trees.save()
            store.put(b"a", b"%d" % number)
            store.commit()
            states.append((dict(node.stored), sorted(node.forest.shards)))
        assert len(store.scan_keys(*rows.JOURNAL_RANGE, 10_000)) <= PARTITIONS * 9 * CHANGES_PER_SNAPSHOT
        last = random.randrange(len(states))
        store.crash(last + 1)
        node = Node()
        node.stored.update(states[last][0])
        trees = StoredTrees(store, node.forest)
        assert trees.load()
        assert node.forest.shards == states[last][1]
        assert all(node.forest.tree(shard) == fresh(node)[shard] for shard in node.forest.shards)


def filled(count=100, **sections):
    cluster = Counted(**sections)
    cluster.fill(numbered(b"k", count))
    for key in numbered(b"k", 5):
        cluster.mutate("delete", key=HEAD + key)
    return cluster


@pytest.mark.parametrize("count", [100, 2000])
def test_a_start_after_a_crash_reads_no_entries_or_tombstone_notes(count):
    cluster = filled(count, repair=QUIET | {"rebuild_s": 0.25, "segment_entries": 1.5})
    for key in numbered(b"expires", count // 10):
        cluster.mutate("put", b"\x01", key=HEAD + key, ttl_ms=3_600_000)
    cluster.run(4)
    cluster.mutate("put", b"\x01", key=HEAD + b"after the scrub")
    depth = cluster.parts.anti_entropy._forest.tree(0).segments.depth
    assert (depth > 0) == (count > 100)
    cluster.config = Counted().config
    roots = cluster.parts.anti_entropy.roots()
    cluster.restart()
    assert cluster.parts.anti_entropy.roots() == roots
    assert len(cluster.parts.replica.entries.tombstones) == 5 + count // 10
    assert cluster.parts.anti_entropy._forest.tree(0).segments.depth == depth
    assert cluster.reads[b"d"] <= 1  # whether the store is empty
    assert cluster.reads[b"t"] == 0
    assert cluster.reads.total() - cluster.reads[b"r"] - cluster.reads[b"p"] < 90
    assert cluster.mismatch() == ""


@pytest.mark.parametrize("loss", ["incarnation", "journal"])
def test_the_trees_of_a_disk_that_lost_data_are_rebuilt(loss):
    cluster = filled()
    cluster.mutate("put", b"\x02", key=HEAD + b"k00050")
    store = cluster.stores["eu-1"]
    store.put(rows.data_row(storage_key_of(HEAD + b"k00010")), cluster.stored("eu-1", HEAD + b"k00050"))
    if loss == "journal":
        store.delete(store.scan_keys(*rows.JOURNAL_RANGE, 2)[1])
    store.commit()
    store.sync()
    assert cluster.mismatch()
    cluster.restart(incarnation=77 if loss == "incarnation" else 0)
    assert cluster.parts.anti_entropy.is_built
    assert cluster.mismatch() == ""


@pytest.mark.parametrize("has_entries", [False, True])
def test_declaring_a_bucket_rebuilds_the_trees_only_if_it_has_entries(has_entries):
    cluster = filled()
    cluster.fill([b"early"] * has_entries, head=identity_prefix("new", "register"))
    cluster.config = Counted(buckets={"new": {}}).config
    cluster.restart()
    assert (cluster.reads[b"d"] > 1) == has_entries
    assert cluster.mismatch() == ""


def test_the_scrub_corrects_trees_and_index_rows():
    cluster = filled(repair=QUIET | {"rebuild_s": 0.25})
    store = cluster.stores["eu-1"]
    store.put(rows.data_row(storage_key_of(HEAD + b"unnoticed")), cluster.stored("eu-1", HEAD + b"k00050"))
    assert cluster.mismatch()
    cluster.run(2)
    assert cluster.counted("merkle_trees_corrected") == 1
    assert cluster.mismatch() == ""


def test_the_scrub_keeps_to_its_rate_and_resumes_after_a_restart():
    cluster = Counted(repair=QUIET | {"rebuild_s": 0.25, "scrub_mib_per_s": 0.1})
    cluster.fill(numbered(b"k", 2400))
    cluster.run(5.5)
    assert 500 < cluster.reads[b"d"] < 700
    done = cluster.stores["eu-1"].get(rows.SCRUBBED)[-1]
    cluster.restart()
    cluster.run(5.5)
    assert cluster.stores["eu-1"].get(rows.SCRUBBED)[-1] == (done + 1) % 4


@pytest.mark.interpreted
def test_the_scrub_yields_to_clients(monkeypatch):
    cluster = Counted(repair=QUIET | {"rebuild_s": 0.01, "scrub_mib_per_s": 1000})
    cluster.fill(numbered(b"k", 2400))
    cluster.run(2)
    monkeypatch.setattr("crdtkv.node.membership.load_meter.NOTICED_PER_S", -1)
    read_when_idle = cluster.reads.pop(b"d")
    for core in cluster.cores.values():
        core.parts.load.read()
    cluster.run(2)
    assert 0 < cluster.reads[b"d"] < 0.7 * read_when_idle
