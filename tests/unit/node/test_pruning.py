"""Collections with changing members stay small, and a removal wins for as long as an earlier write may arrive."""

from dataclasses import replace

import pytest

from crdtkv.crdt.deltas import OF_NODES
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.ring.token import storage_key_of
from crdtkv.sim.world.shown import values_of
from crdtkv.wire.bulk_messages import RestoreEntries

from .expiring_keys import FarKey, cut_off, nodes
from .several_nodes import CLIENT

#: Long enough for a prune, with the steps that removals wait for.
PRUNED_S = 40
NAMES = [b"%0100d" % number for number in range(12)]
RWSET, MAP = identity_of("default", "rwset", "k"), identity_of("default", "map", "k")


def field(type_tag, write, removal):
    return (
        "map",
        lambda name: ("update", [type_tag, name], *write),
        lambda name: ("update", [type_tag, name], *removal),
    )


#: The type of a key, and the write and the removal of a member.
KINDS = {
    "board": ("board", lambda name: ("increment", name, 1), lambda name: ("remove", name)),
    "rwset": ("rwset", lambda name: ("add", name), lambda name: ("remove", name)),
    "counter fields": field("counter", ("increment", 1), ("delete",)),
    "lww fields": field("lww", ("put", b"v"), ("delete",)),
    "dwflag fields": field("dwflag", ("enable",), ("disable",)),
    "rwset fields": field("rwset", ("add", b"m"), ("remove", b"m")),
}


def parts(cluster, key):
    """Return how many members or fields, visible or not, each replica stores."""
    return [len(Entry.from_bytes(cluster.stored(name, key)).state.parts) for name in cluster.homes]


@pytest.mark.parametrize("kind", KINDS)
def test_removed_members_leave_nothing_behind(kind):
    cluster, (type_tag, write, removal) = nodes(), KINDS[kind]
    key = identity_of("default", type_tag, "k")
    for name in NAMES:
        cluster.mutate(*write(name), key=key, at="eu-2")
    for name in NAMES[1:]:
        cluster.mutate(*removal(name), key=key, at="eu-3")
    before = values_of(cluster.read(key).state)
    cluster.run(PRUNED_S)
    assert parts(cluster, key) == [1, 1, 1]
    assert values_of(cluster.read(key).state) == before


@pytest.mark.long
@pytest.mark.parametrize("kind", ["board", "rwset", "lww fields"])
def test_a_collection_that_never_rests_levels_off_in_two_data_centers(kind):
    type_tag, write, removal = KINDS[kind]
    key = FarKey(type_tag, repair={"interval_s": 1}, geo={"compare_interval_s": 1})
    entries, sizes = key.world.cores["us-3"].parts.replica.entries, []
    for turn in range(100):  # one second each
        key.do(("eu-1", "us-2")[turn % 2], *write(b"%0100d" % turn))
        key.do("eu-2", *removal(b"%0100d" % (turn - 5)))
        sizes.append(len(entries.get(storage_key_of(key.identity)).state.parts))
    assert max(sizes) < 55
    assert [len(members) for members in key.shown()] == 6 * [5]


def test_a_wrong_clock_destroys_no_increment():
    cluster, key = nodes(), identity_of("default", "board", "k")
    cluster.mutate("increment", b"stays", 1, key=key)
    for name in NAMES:
        cluster.mutate("increment", name, 1, key=key, ttl_ms=60_000)
    cluster.jump(60)
    cluster.mutate("increment", b"new", 1, key=key, ttl_ms=60_000)
    cluster.run(12)
    assert parts(cluster, key) == [14, 14, 14]


def test_a_removal_waits_for_the_add_of_a_replica_that_is_cut_off():
    cluster = nodes()
    cut_off(cluster, cluster.homes[2])
    cluster.mutate("add", NAMES[0], key=RWSET, at=cluster.homes[2], level="ONE")
    cluster.mutate("remove", *NAMES, key=RWSET, level="ONE")
    cluster.run(PRUNED_S)
    cut_off(cluster, None)
    cluster.run(PRUNED_S)
    assert parts(cluster, RWSET) == [0, 0, 0]


def test_a_removal_waits_for_the_add_in_a_hint():
    cluster = nodes(4)
    homes, fallback = cluster.homes, cluster.fallback
    for name in homes:
        cluster.stop(name)
    cluster.mutate("add", NAMES[0], key=RWSET, at=fallback, level="ANY")
    cluster.loses = lambda sender, _, message: sender == fallback and "Tombstones" not in type(message).__name__
    for name in homes:
        cluster.start(name)
    cluster.run(3)
    cluster.mutate("remove", *NAMES, key=RWSET)
    cluster.run(PRUNED_S)
    assert parts(cluster, RWSET) == 3 * [len(NAMES)]
    cut_off(cluster, None)
    cluster.run(PRUNED_S)
    assert parts(cluster, RWSET) == [0, 0, 0]


def test_a_removal_waits_for_the_add_of_another_data_center():
    key = FarKey("rwset", repair={"interval_s": 1}, geo={"compare_interval_s": 1})
    key.do("eu-1", "add", b"stays")
    key.world.is_cut = True
    key.do("us-1", "add", NAMES[0])
    key.do("eu-1", "remove", *NAMES)
    key.pass_time(PRUNED_S)
    assert not key.world.counted("entries_pruned")
    key.world.is_cut = False
    key.pass_time(PRUNED_S)
    assert key.world.counted("entries_pruned")
    assert key.shown() == 6 * [[b"stays"]]


def test_a_deleted_lww_field_waits_for_the_older_put_of_another_data_center():
    key = FarKey("map", repair={"interval_s": 1}, geo={"compare_interval_s": 1})
    key.do("eu-1", "update", ["lww", b"stays"], "put", b"v")
    key.world.is_cut = True
    key.do("us-1", "update", ["lww", NAMES[0]], "put", b"older")
    for name in NAMES:
        key.do("eu-1", "update", ["lww", name], "delete")
    key.pass_time(PRUNED_S)
    assert not key.world.counted("entries_pruned")
    key.world.is_cut = False
    key.pass_time(PRUNED_S)
    for core in key.world.cores.values():
        assert [*core.parts.replica.entries.get(storage_key_of(key.identity)).state.parts] == [("lww", b"stays")]


def test_a_map_of_lww_fields_that_is_emptied_again_and_again_levels_off():
    cluster, sizes = nodes(), []
    for turn in range(60):
        cluster.mutate("update", ["lww", b"%0300d" % turn], "put", b"v", key=MAP)
        cluster.mutate("delete", key=MAP)
        cluster.run(2)
        sizes += parts(cluster, MAP)
    assert max(sizes) < 30


@pytest.mark.parametrize("level", ["ONE", "LOCAL_QUORUM"])
def test_readers_get_lww_fields_in_the_form_of_earlier_releases(level):
    cluster = nodes()
    put = cluster.mutate("update", ["map", b"in", "lww", b"f"], "put", b"v", key=MAP)
    assert Entry.from_bytes(cluster.stored("eu-1", MAP)).has_newer_form
    (dot,) = Entry.from_bytes(cluster.stored("eu-1", MAP)).state.dots()
    plain = ["map", b"in", ["lww", b"f", [put.timestamp, *dot, b"v"]]]
    assert cluster.read(MAP, level=level).state.to_wire() == plain


def at_version_2():
    cluster = nodes()
    cluster.topology = replace(cluster.topology, cluster_version=2)
    for name in cluster.names:
        cluster.stop(name)
        cluster.start(name)
    cluster.run(3)
    return cluster


def test_lww_fields_in_the_newer_form_are_not_restored_before_cluster_version_3():
    saved, cluster = nodes(), at_version_2()
    saved.mutate("update", ["lww", b"f"], "put", b"v", key=MAP)
    cluster.handle("eu-2", Received(CLIENT, 0, [RestoreEntries(7, [MAP, saved.stored("eu-1", MAP)], 1000)]))
    assert cluster.holders(MAP) == []


def test_nothing_is_pruned_before_cluster_version_3():
    cluster, key = at_version_2(), identity_of("default", "board", "k")
    for name in NAMES:
        cluster.mutate("increment", name, 1, key=key)
        cluster.mutate("update", ["lww", name], "put", b"v", key=MAP, ttl_ms=1000)
    cluster.mutate("delete", key=key)
    cluster.run(25)
    assert parts(cluster, key) == 3 * [len(NAMES)]
    assert not cluster.counted("entries_voided")
    assert not Entry.from_bytes(cluster.stored("eu-1", MAP)).has_newer_form


def test_clients_cannot_make_the_operations_of_nodes():
    cluster = nodes()
    for operation in OF_NODES:
        assert "unknown operation" in repr(cluster.try_to_mutate(operation, key=RWSET))
