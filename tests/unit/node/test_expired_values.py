"""Expired values become tombstones long before they are collected, and never before their time has really passed."""

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.config.model import CollectionConfig
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.node.replica.expiry_queue import MARGIN_MS
from crdtkv.node.tombstone_gc.upkeep.batches import BATCH, BATCH_BYTES
from crdtkv.sim.world.shown import values_of
from crdtkv.storage import rows

from .expiring_keys import restart
from .paxos import Paxos, value_in
from .several_nodes import KEY, Cluster, config

VALUE = b"v" * 2000
TTL_S, MARGIN_S = 30, MARGIN_MS / 1000
LWW = identity_of("default", "lww", "session")


@pytest.fixture
def cluster():
    return Cluster(config(3).model_copy(update={"collection": CollectionConfig()}))


def keeping(cluster, key=KEY):
    """Return how many replicas keep the value."""
    return sum(VALUE in cluster.stored(name, key) for name in cluster.names)


def pass_time(cluster, seconds):
    cluster.now_s += seconds - 2
    cluster.run(2)


def pass_margin(cluster, seconds=0):
    """Let so much time and the margin pass, and the replicas compare."""
    cluster.now_s += seconds
    cluster.run(MARGIN_S + 2)


@pytest.mark.parametrize("key", [KEY, LWW])
def test_all_replicas_drop_an_expired_value(cluster, key):
    cluster.mutate("put", VALUE, key=key, ttl_ms=TTL_S * 1000)
    pass_time(cluster, TTL_S)
    assert keeping(cluster, key) == 3
    pass_margin(cluster)
    (tombstone,) = {cluster.stored(name, key) for name in cluster.names}
    assert Entry.from_bytes(tombstone).is_tombstone
    for name, core in cluster.cores.items():
        assert core.parts.replica.entries.remnants.size_bytes > 0.9 * len(VALUE)
        assert not cluster.stores[name].scan(*rows.EXPIRY_RANGE, 1)


def test_more_values_than_a_batch_are_dropped(cluster):
    for number in range(BATCH + 1):
        cluster.mutate("put", VALUE[:300], key=identity_of("default", "register", str(number)), ttl_ms=1000)
    pass_margin(cluster, 1)
    assert cluster.counted("expired_values_dropped") == BATCH + 1


def test_one_step_removes_a_bounded_number_of_bytes(cluster):
    for number in range(3):
        cluster.mutate("put", bytes(BATCH_BYTES), key=identity_of("default", "register", str(number)), ttl_ms=1000)
    core, dropped = cluster.cores[cluster.homes[0]], set()
    cluster.loses = lambda *_: dropped.add(core.stats.counters.get("expired_values_dropped", 0))
    pass_margin(cluster, 1)
    assert dropped == {0, 1, 2, 3}


@pytest.mark.parametrize("restarts", [False, True])
def test_clocks_that_jump_ahead_destroy_nothing(cluster, restarts):
    cluster.mutate("put", VALUE, ttl_ms=TTL_S * 1000)
    cluster.wall_offset_ms = dict.fromkeys(cluster.names, 3_600_000)
    for name in cluster.names if restarts else []:
        cluster.stop(name)
        cluster.start(name)
    cluster.run(2)
    pass_time(cluster, TTL_S - 4)
    assert keeping(cluster) == 3
    pass_margin(cluster, 4)
    assert keeping(cluster) == 0


def test_the_wrong_clock_of_another_replica_destroys_nothing(cluster):
    cluster.wall_offset_ms[cluster.homes[1]] = 3_600_000
    pass_time(cluster, 2 * TTL_S)
    cluster.mutate("put", VALUE, ttl_ms=TTL_S * 1000)
    pass_time(cluster, TTL_S)
    assert keeping(cluster) == 3


@pytest.mark.parametrize(
    ("key", "operation", "arguments", "ttl_ms"),
    [(KEY, "put", [VALUE], 0), (KEY, "put", [VALUE], 3_600_000), (LWW, "touch", [], 3_600_000)],
)
def test_a_value_that_was_renewed_stays(cluster, key, operation, arguments, ttl_ms):
    cluster.mutate("put", VALUE, key=key, ttl_ms=TTL_S * 1000)
    cluster.mutate(operation, *arguments, key=key, ttl_ms=ttl_ms)
    pass_margin(cluster, TTL_S)
    assert keeping(cluster, key) == 3


@pytest.mark.parametrize(
    ("key", "operation", "arguments"), [(KEY, "put", [VALUE]), (LWW, "put", [VALUE]), (LWW, "touch", [])]
)
def test_the_removal_loses_against_a_write_that_it_has_not_seen(cluster, key, operation, arguments):
    written = cluster.mutate("put", VALUE, key=key, ttl_ms=TTL_S * 1000)
    before = Entry.from_bytes(cluster.stored("eu-1", key))
    event = Event(Dot("us-1/0", 1), written.timestamp + from_wall_ms(1))
    elsewhere = before.merge(before.delta(operation, arguments, event))
    pass_margin(cluster, TTL_S)
    removed = Entry.from_bytes(cluster.stored("eu-1", key))
    assert removed.is_tombstone
    assert removed.merge(before) == removed
    assert removed.merge(elsewhere) == elsewhere.merge(removed)
    assert removed.merge(elsewhere).expires_at is None


def test_a_renewal_by_a_slower_clock_survives_a_concurrent_removal(cluster):
    cluster.wall_offset_ms["eu-1"] = -300
    cluster.mutate("put", VALUE, key=LWW, ttl_ms=TTL_S * 1000, at="eu-3")
    cluster.mutate("touch", key=LWW, ttl_ms=TTL_S * 1000, at="eu-3")
    parts = cluster.cores["eu-1"].parts
    before = Entry.from_bytes(cluster.stored("eu-1", LWW))
    renewed = parts.replica.prepare(parts.replica.actor, before, "touch", [], None, 0, 3_600_000)[1]
    pass_margin(cluster, TTL_S)
    removed = Entry.from_bytes(cluster.stored("eu-3", LWW))
    assert removed.is_tombstone
    assert not removed.merge(renewed).is_tombstone


def test_nothing_is_removed_until_every_replica_has_been_compared_since_the_expiry(cluster):
    cluster.mutate("put", VALUE, ttl_ms=TTL_S * 1000)
    cluster.run(3)
    cluster.loses = lambda sender, receiver, _: cluster.homes[2] in (sender, receiver)
    pass_margin(cluster, TTL_S)
    cluster.run(12)
    assert keeping(cluster) == 3
    cluster.loses = lambda *_: False
    cluster.run(40)
    assert keeping(cluster) == 0


def test_nothing_is_removed_while_another_data_center_is_not_compared():
    cluster = Cluster(config(3, ("eu", "us")).model_copy(update={"collection": CollectionConfig()}))
    cluster.mutate("put", VALUE, ttl_ms=TTL_S * 1000)
    pass_margin(cluster, TTL_S)
    assert keeping(cluster) == 3


#: By type: an operation, and its arguments for a value.
WRITES = {
    "set": lambda value: ("add", value),
    "rwset": lambda value: ("add", value),
    "gset": lambda value: ("add", value),
    "board": lambda value: ("set", value, 1),
    "map": lambda value: ("update", ["register", value[:1]], "put", value),
    "hll": lambda value: ("add", *(value[:1] + bytes([number]) for number in range(200))),
}


@pytest.mark.parametrize("type_tag", WRITES)
def test_a_collection_is_removed_when_its_last_write_has_expired_and_a_concurrent_one_survives(cluster, type_tag):
    key, write = identity_of("default", type_tag, "many"), WRITES[type_tag]
    cluster.mutate(*write(VALUE[:500]), key=key, ttl_ms=2 * TTL_S * 1000, at="eu-1")
    cluster.mutate(*write(b"w" * 500), key=key, ttl_ms=TTL_S * 1000, at="eu-2")
    before = Entry.from_bytes(cluster.stored("eu-1", key))
    pass_margin(cluster, TTL_S)
    shown = before.state_at(cluster.cores["eu-1"].parts.replica.expiry_now)
    assert values_of(Entry.from_bytes(cluster.stored("eu-1", key)).state) == values_of(shown) != []
    pass_margin(cluster, TTL_S - MARGIN_S - 2)
    (removed,) = {Entry.from_bytes(cluster.stored(name, key)) for name in cluster.names}
    assert removed.is_tombstone
    assert removed.size < 100
    operation, *arguments = write(VALUE[:500])
    delta = before.delta(operation, arguments, Event(Dot("us-1/0", 1), before.state.newest() + 1), now=1 << 62)
    assert values_of(removed.merge(before.merge(delta)).state) == values_of(delta.state) != []


@pytest.mark.parametrize("path", [["lww", b"name"], ["map", b"inner", "lww", b"name"]])
def test_a_map_is_removed_without_winning_against_a_concurrent_write(cluster, path):
    key = identity_of("default", "map", "many")
    cluster.mutate("update", ["dwflag", b"on"], "enable", key=key, ttl_ms=TTL_S * 1000)
    written = cluster.mutate("update", path, "put", VALUE, key=key, ttl_ms=TTL_S * 1000)
    before = elsewhere = Entry.from_bytes(cluster.stored("eu-1", key))
    for counter, arguments in enumerate(([path, "put", b"new"], [["dwflag", b"on"], "enable"]), 1):
        event = Event(Dot("us-1/0", counter), written.timestamp + counter)
        elsewhere = elsewhere.merge(elsewhere.delta("update", arguments, event))
    pass_margin(cluster, TTL_S)
    assert keeping(cluster, key) == 0
    removed = Entry.from_bytes(cluster.stored("eu-1", key))
    assert removed.merge(before) == removed
    assert values_of(removed.merge(elsewhere).state) == values_of(elsewhere.state)


def test_an_expired_counter_is_no_larger_than_its_tombstone(cluster):
    key = identity_of("default", "counter", "hits")
    for name in cluster.names:
        cluster.mutate("increment", 1000, key=key, ttl_ms=1000, at=name)
    pass_margin(cluster, 1)
    expired = cluster.stored("eu-1", key)
    cluster.mutate("delete", key=key)
    assert len(expired) <= len(cluster.stored("eu-1", key))


def test_a_short_write_does_not_let_a_jump_of_the_clock_remove_a_long_one(cluster):
    key = identity_of("default", "set", "many")
    cluster.mutate("add", VALUE, key=key, ttl_ms=3_600_000)
    cluster.mutate("add", b"brief", key=key, ttl_ms=1000)
    cluster.wall_offset_ms = dict.fromkeys(cluster.names, 7_200_000)
    cluster.run(2)
    pass_margin(cluster, TTL_S)
    assert keeping(cluster, key) == 3


@pytest.mark.parametrize("is_replaced", [False, True])
def test_the_value_of_a_conditional_write_is_removed_and_the_key_can_be_written_again(is_replaced):
    cluster = Paxos()
    cluster.config = cluster.config.model_copy(update={"collection": CollectionConfig()})
    restart(cluster)
    cluster.run(3)
    written = cluster.wait_for(cluster.request("put", VALUE, ttl_ms=TTL_S * 1000))
    cluster.jump(TTL_S - 5)
    if is_replaced:
        written = cluster.wait_for(cluster.request("put", VALUE + b"2", on=written, keeps_ttl=True))
    cluster.run(MARGIN_S + 8)
    assert keeping(cluster) == 3
    cluster.now_s += TTL_S - MARGIN_S - 8
    cluster.run(6)
    assert (keeping(cluster), cluster.counted("expired_values_dropped")) == (0, 1)
    assert value_in(cluster.wait_for(cluster.request("put", b"stale", on=written))) is None
    assert value_in(cluster.wait_for(cluster.request("put", b"new"))) == b"new"
