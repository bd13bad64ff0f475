"""A key that has expired as a whole loses its cutoff a grace period before it is collected."""

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.store import scan_all
from tests.two_lives import WRITES, type_of
from tests.unit.node.several_nodes import GRACE_S, Cluster, config


def key_of(kind):
    return identity_of("default", type_of(kind), kind)


def use(cluster, number, ttl_ms):
    for kind, write in WRITES.items():
        cluster.mutate(*write(number), key=key_of(kind))
        cluster.mutate("set_expiry", key=key_of(kind), ttl_ms=ttl_ms)


def lose_reminders(cluster):
    """As if an earlier release had made the writes, or a node that is gone."""
    for store in cluster.stores.values():
        for row, _ in [*scan_all(store, *rows.due_range(rows.REMINDERS))]:
            store.delete(row)


def with_short_margin(cluster):
    for core in cluster.cores.values():
        core.parts.replica.entries.expiring.margin_ms = 200
    return cluster


@pytest.mark.long
@pytest.mark.parametrize("has_writer", [True, False])
def test_no_copy_that_the_horizon_admits_brings_back_the_first_life(has_writer):
    cluster, copies = with_short_margin(Cluster(config(buckets={"default": {"gc_grace_s": 3600}}))), []
    parts = cluster.cores["eu-1"].parts
    use(cluster, 100, 1000)
    if not has_writer:
        lose_reminders(cluster)
    until_s = cluster.now_s + 14 * GRACE_S  # the bucket has four times that grace period
    while held := {(key, cluster.stored(name, key)) for key in map(key_of, WRITES) for name in cluster.holders(key)}:
        assert cluster.now_s < until_s
        copies.append((parts.kernel.step.now.wall_ms, held))
        cluster.run(0.5)
    assert cluster.counted("tombstones_cleared") == (0 if has_writer else len(WRITES))

    use(cluster, 1, 3_600_000)
    admitted = {one for at_ms, held in copies if at_ms > parts.horizons.of("default") for one in held}
    assert len(admitted) >= len(WRITES)
    for key, encoded in admitted:
        old, present = Entry.from_bytes(encoded), Entry.from_bytes(cluster.stored(cluster.holders(key)[0], key))
        merged = present.merge(old).state_at(parts.replica.expiry_now)
        assert not merged.is_empty
        assert merged.without(frozenset(present.state.dots())).is_empty, key


def test_a_collector_sends_what_it_has_cleared_to_its_replicas_and_begins_another_grace_period():
    cluster, key = Cluster(), key_of("counter")
    cluster.mutate("increment", 1, key=key)
    cluster.mutate("set_expiry", key=key, ttl_ms=1000)
    lose_reminders(cluster)
    until_s = cluster.now_s + 4 * GRACE_S
    while not cluster.counted("tombstones_cleared"):
        assert cluster.now_s < until_s
        cluster.run(0.01)
    for name in cluster.holders(key):
        parts = cluster.cores[name].parts
        assert parts.replica.entries.tombstones.get(storage_key_of(key)).ended_ms == parts.kernel.step.now.wall_ms


@pytest.mark.parametrize("kind", ["board", "map", "set"])
@pytest.mark.parametrize("ttl_ms", [500, 1500, 4000])
def test_the_writer_also_removes_the_cutoff_if_members_have_their_own_expiry(kind, ttl_ms):
    cluster, key = with_short_margin(Cluster()), key_of(kind)
    cluster.mutate(*WRITES[kind](1), key=key, ttl_ms=1000)
    cluster.mutate("set_expiry", key=key, ttl_ms=ttl_ms)
    cluster.run(GRACE_S)
    assert [Entry.from_bytes(cluster.stored(name, key)).cutoffs for name in cluster.holders(key)] == [{}] * 3
