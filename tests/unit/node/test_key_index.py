"""Ranges, scans and watches through the key index, and its backfill."""

import pytest

from crdtkv.admin.findings import findings
from crdtkv.node.kernel.events import DiskSpace, Durable, Received
from crdtkv.ring.token import identity_in, storage_key_of
from crdtkv.wire.client_messages import RangeRequest, ScanReply, ScanRequest, WatchRequest
from crdtkv.wire.key_range import KeyRange
from crdtkv.wire.node_messages import ReadRange
from tests.unit.admin.snapshots import all_parsed
from tests.unit.node.counted_rows import HEAD, Counted, entry, numbered
from tests.unit.node.several_nodes import CLIENT, GRACE_S

ALL = KeyRange((HEAD,))
KEYS = sorted([*numbered(b"k", 30), b"\0", b"k", b"k\0", b"k\xff", b"\xff\xff"])


def request(keys=ALL, limit=100, level="LOCAL_QUORUM", keys_only=False):
    return RangeRequest(1, [*keys.prefixes], keys.start, keys.stop, keys.reverse, limit, keys_only, level, 1000)


def keys_in(reply):
    return [identity.removeprefix(HEAD) for identity, _ in reply.rows]


def ranged(cluster, keys=ALL, **options):
    reply = cluster.ask(request(keys, **options))
    if reply.next_after is None:
        return keys_in(reply)
    assert keys.includes(identity_in(reply.next_after))
    return keys_in(reply) + ranged(cluster, keys.after(identity_in(reply.next_after)), **options)


def scanned(cluster, prefix, limit=100):
    found = []
    for partition in range(4):
        after = b""
        while after is not None:
            reply = cluster.ask(ScanRequest(1, partition, [HEAD + prefix], after, limit, "ONE", 1000))
            found += keys_in(reply)
            after = reply.next_after
    return found


def in_ring_order(keys):
    return sorted(keys, key=lambda key: storage_key_of(HEAD + key))


@pytest.fixture(scope="module")
def uneven():
    """Eight nodes; each key is on just two of its three replicas."""
    cluster = Counted(8, partitions=16)
    for number, replicas in enumerate((slice(0, 2), slice(1, 3), slice(0, 3, 2))):
        cluster.fill(KEYS[number::3], replicas=replicas)
    return cluster


@pytest.mark.parametrize("limit", [1, 3, 100])
@pytest.mark.parametrize("step", [1, -1])
def test_a_quorum_range_returns_every_key_once_and_in_order(uneven, limit, step):
    assert ranged(uneven, ALL._replace(reverse=step < 0), limit=limit) == KEYS[::step]
    part = KeyRange((HEAD,), HEAD + KEYS[2], HEAD + KEYS[9], step < 0)
    assert ranged(uneven, part, limit=limit) == KEYS[2:9][::step]
    assert ranged(uneven, KeyRange((HEAD + b"\xff",), reverse=step < 0), limit=limit) == [b"\xff\xff"]


def test_a_range_replaces_a_lost_node_and_fails_without_a_quorum():
    cluster, asked = Counted(3), []
    cluster.fill(KEYS, replicas=slice(0, 2))
    cluster.loses = lambda _, to, message: isinstance(message, ReadRange) and not asked and not asked.append(to)
    cluster.handle("eu-1", Received(CLIENT, 0, [request()]))
    assert not cluster.answers
    cluster.stop(asked[0])
    assert keys_in(cluster.answers.pop()) == KEYS
    assert cluster.ask(request(level="LOCAL_ALL")).code == "unavailable"


def test_a_range_ignores_entries_on_a_node_that_is_not_their_replica():
    cluster = Counted(5, partitions=16)
    for key in numbered(b"left", 30):
        placed = cluster.parts.keys.from_peer(HEAD + key)
        if not cluster.parts.kernel.cluster.is_home(placed.shard):
            cluster.parts.replica.entries.put(placed, entry(key.decode(), 1), None)  # a merge would have it handed over
    cluster.fill([b"z"])
    assert len(cluster.stores["eu-1"].scan_keys(b"k", b"l", 100)) > 3
    assert ranged(cluster, limit=2, level="LOCAL_ALL") == [b"z"]


def test_keys_only_omits_values_and_deleted_and_expired_keys():
    cluster = Counted(3, version=5)
    cluster.fill([b"a", b"b"])
    cluster.mutate("delete", key=HEAD + b"b")
    cluster.mutate("put", b"\x01", key=HEAD + b"c", ttl_ms=100)
    cluster.run(1)
    assert cluster.ask(request(keys_only=True)).rows == [[HEAD + b"a", b""]]
    cluster.run(4 * GRACE_S)
    assert ranged(cluster) == [b"a"]
    assert cluster.mismatch() == ""


@pytest.fixture(scope="module")
def large():
    cluster = Counted()
    cluster.fill(numbered(b"bulk", 4000) + numbered(b"few", 10) + numbered(b"some", 400))
    return cluster


def test_small_reads_touch_only_their_own_entries(large):
    few = numbered(b"few", 10)
    watch = WatchRequest(1, [HEAD + b"few"], b"\x0f", b"", 100, 0)
    for read in (
        lambda: scanned(large, b"few"),
        lambda: keys_in(large.ask(watch)),
        lambda: keys_in(large.ask(request(KeyRange((HEAD,), HEAD + b"few"), limit=10))),
    ):
        large.parts.replica.entries.forget_cached()
        large.reads.clear()
        assert sorted(read()) == few
        assert large.reads[b"d"] == 10
        assert large.reads.total() < 50


def test_a_range_reads_only_uncached_entries_from_the_stores_and_caches_none():
    cluster = Counted(3)
    cluster.fill([b"cold"])
    for core in cluster.cores.values():
        core.parts.replica.entries.forget_cached()
    cluster.fill(KEYS)
    for _ in range(2):
        cluster.reads.clear()
        assert ranged(cluster, level="LOCAL_ALL") == sorted([b"cold", *KEYS])
        assert cluster.reads[b"d"] == 3


@pytest.mark.parametrize("step", [1, -1])
def test_a_range_of_overlapping_prefixes_is_in_order(step):
    cluster = Counted()
    cluster.fill([b"a", b"b", b"bb", b"c", b"d"])
    keys = KeyRange((HEAD + b"d", HEAD + b"bb", HEAD + b"a", HEAD + b"b"), reverse=step < 0)
    assert ranged(cluster, keys, limit=3, level="ONE") == [b"a", b"b", b"bb", b"d"][::step]


@pytest.mark.parametrize(("prefix", "count"), [(b"some", 400), (b"bulk", 4000)])
def test_a_larger_scan_keeps_ring_order_at_a_cost_proportional_to_its_result(large, prefix, count):
    large.reads.clear()
    assert scanned(large, prefix, limit=50) == in_ring_order(numbered(prefix, count))
    assert large.reads[b"d"] < 3 * count


def test_nothing_new_is_stored_before_the_upgrade():
    cluster = Counted(version=2)
    cluster.fill(KEYS)
    cluster.run(1)
    assert not {row[:1] for row in cluster.stores["eu-1"].scan_keys(b"", b"\xff", 1000)} & {b"j", b"k", b"r", b"s"}
    assert cluster.ask(request()) == ScanReply(1, [], b"")
    assert scanned(cluster, b"") == in_ring_order(KEYS)


def test_the_backfill_resumes_after_a_crash_and_answers_are_right_meanwhile():
    cluster, old, new = Counted(version=2), numbered(b"a", 1700), numbered(b"b", 20)
    cluster.fill(old)
    cluster.upgrade()
    cluster.fill(new)
    first = cluster.cores["eu-1"].status()
    assert any("building its key index" in one.text for one in findings(all_parsed({"eu": {"eu-1": first}})))
    cluster.restart()
    assert 0 < first["key_index"]["percent"] < cluster.cores["eu-1"].status()["key_index"]["percent"] < 100
    assert cluster.ask(request()) == ScanReply(1, [], b"")
    assert scanned(cluster, b"a0000") == in_ring_order(old[:10])
    cluster.run(1)
    assert cluster.cores["eu-1"].status()["key_index"] == {"state": "ready", "percent": 100}
    assert ranged(cluster) == old + new
    assert cluster.mismatch() == ""


def test_a_range_avoids_a_node_whose_backfill_waits_for_disk_space():
    cluster = Counted(3, version=2)
    cluster.fill(KEYS)
    cluster.handle("eu-1", DiskSpace(False), Durable(0))
    cluster.upgrade()
    assert ranged(cluster) == KEYS
    assert cluster.ask(request(level="LOCAL_ALL")) == ScanReply(1, [], b"")
