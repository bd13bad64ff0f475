"""A touch that names no time to live never makes a value permanent, and never ends it sooner."""

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms, wall_ms_of
from crdtkv.crdt.causal import Event
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.renewal import renewal_of
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of

from .several_nodes import Cluster, config

SESSION = identity_of("default", "lww", "session")


@pytest.fixture(params=["tentative", "ordinary"])
def cluster(request):
    cluster = Cluster(config(3))
    cluster.adds_ids = request.param == "tentative"
    return cluster


def touch(cluster, key=SESSION, **options):
    """Return whether the value exists, and the seconds that it then has to live."""
    reply = cluster.mutate("touch", key=key, **options)
    entry = cluster.read(key)
    left_s = entry.expires_at and round((wall_ms_of(entry.expires_at) - wall_ms_of(reply.timestamp)) / 1000)
    return bool(cbor.decode_value(reply.value)), left_s


def test_a_value_is_renewed_by_the_lifetime_that_it_was_last_given(cluster):
    cluster.mutate("put", b"v", key=SESSION, ttl_ms=60_000)
    for at in cluster.names:
        cluster.now_s += 40
        assert touch(cluster, at=at) == (True, 60)
    assert touch(cluster, ttl_ms=20_000) == (True, 20)
    cluster.now_s += 10
    assert touch(cluster) == (True, 20)
    cluster.now_s += 21
    assert touch(cluster) == (False, 0)


def test_only_a_ttl_of_zero_makes_a_value_permanent_and_it_stays_so(cluster):
    cluster.mutate("put", b"v", key=SESSION, ttl_ms=60_000)
    assert touch(cluster, ttl_ms=0) == (True, None)
    assert touch(cluster) == (True, None)


def test_the_default_of_the_bucket_comes_first():
    cluster = Cluster(config(3, buckets={"sessions": {"ttl_s": 300}}))
    with_default = identity_of("sessions", "lww", "session")
    for key in (with_default, SESSION):
        cluster.mutate("put", b"v", key=key, ttl_ms=60_000)
    assert touch(cluster, with_default) == (True, 300)
    assert touch(cluster, SESSION) == (True, 60)


@pytest.mark.parametrize(("expire_ms", "left_s"), [(30_000, [20, 10]), (90_000, [80, 70]), (0, [None, None])])
def test_what_expire_or_persist_has_set_stays(cluster, expire_ms, left_s):
    cluster.mutate("put", b"v", key=SESSION, ttl_ms=60_000)
    cluster.mutate(SET_EXPIRY, key=SESSION, ttl_ms=expire_ms)
    for expected in left_s:
        cluster.now_s += 10
        assert touch(cluster) == (True, expected)


def test_a_value_past_its_cutoff_stays_expired(cluster):
    cluster.mutate("put", b"v", key=SESSION, ttl_ms=60_000)
    cluster.mutate(SET_EXPIRY, key=SESSION, ttl_ms=5_000)
    cluster.now_s += 10
    assert touch(cluster) == (False, 0)


def test_a_concurrent_persist_is_not_undone(cluster):
    cluster.mutate("put", b"v", key=SESSION)
    reply = cluster.mutate(SET_EXPIRY, key=SESSION, ttl_ms=30_000)
    before = Entry.from_bytes(cluster.stored("eu-1", SESSION))
    persisted = before.merge(before.delta(SET_EXPIRY, [], Event(Dot("us-1/0", 1), reply.timestamp + 1)))
    touch(cluster)
    assert Entry.from_bytes(cluster.stored("eu-1", SESSION)).merge(persisted).expires_at is None


def test_a_concurrent_expire_of_a_permanent_value_is_not_undone(cluster):
    reply = cluster.mutate("put", b"v", key=SESSION)
    before, end = Entry.from_bytes(cluster.stored("eu-1", SESSION)), reply.timestamp + from_wall_ms(30_000)
    expiring = before.merge(before.delta(SET_EXPIRY, [], Event(Dot("us-1/0", 1), reply.timestamp + 1), None, end))
    touch(cluster)
    assert Entry.from_bytes(cluster.stored("eu-1", SESSION)).merge(expiring).expires_at == end


def test_a_fallback_replica_renews_the_value_of_its_hint():
    cluster = Cluster(config(4))
    for name in cluster.homes:
        cluster.stop(name)
    cluster.mutate("put", b"v", key=SESSION, ttl_ms=60_000, at=cluster.fallback, level="ANY")
    for passed_s, exists in ((40, True), (40, True), (61, False)):
        cluster.now_s += passed_s
        reply = cluster.mutate("touch", key=SESSION, at=cluster.fallback, level="ANY")
        assert bool(cbor.decode_value(reply.value)) is exists


def written(entry, operation, arguments, now_ms, ahead_ms, ttl_ms):
    event = Event(Dot("eu-1/0", entry.context.highest("eu-1/0") + 1), from_wall_ms(now_ms + ahead_ms))
    now = from_wall_ms(now_ms)
    return entry.merge(entry.delta(operation, arguments, event, None, now + from_wall_ms(ttl_ms), now))


def test_timestamps_that_run_ahead_do_not_wear_the_lifetime_down():
    entry = written(Entry.empty("lww"), "put", [b"v"], 0, 300, 10_000)
    for now_ms in range(1000, 100_000, 1000):
        operation, ttl_ms = renewal_of(entry, from_wall_ms(now_ms), from_wall_ms(now_ms + 300))
        assert (operation, ttl_ms) == ("touch", 10_000)
        entry = written(entry, operation, [], now_ms, 300, ttl_ms)


def test_a_value_with_a_timestamp_from_the_future_keeps_its_expiry():
    entry = written(Entry.empty("lww"), "put", [b"v"], 0, 3_600_000, 10_000)
    assert renewal_of(entry, from_wall_ms(4000), 0) == ("touch", 6000)
