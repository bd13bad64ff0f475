"""Upkeep keeps its work through restarts, outages and upgrades, and reports what is left."""

from dataclasses import replace

import pytest

from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import TopologyChanged
from crdtkv.node.tombstone_gc.upkeep.batches import BATCH
from crdtkv.node.tombstone_gc.upkeep.rule import REST_MAX_S
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.wire.client_messages import MutateRequest

from .bucket_world import BUCKET, CONFIGURED, BucketWorld, traces_on
from .expiring_keys import cut_off, nodes, restart
from .several_nodes import KEY, is_write

LONG = b"s" * 1020
BOARD, RWSET, SET, MAP = (identity_of("default", tag, "k") for tag in ("board", "rwset", "set", "map"))
HOUR_S = 3600


def leave_traces(cluster):
    cluster.mutate("increment", LONG, 1, key=BOARD)
    cluster.mutate("remove", LONG, key=BOARD)
    cluster.mutate("remove", LONG, key=RWSET)


def write_expiring(cluster, ttl_s):
    cluster.mutate("add", b"lasts", key=SET)
    cluster.mutate("update", ["lww", b"lasts"], "put", b"v", key=MAP)
    for key, *call in ((KEY, "put", LONG), (SET, "add", LONG), (MAP, "update", ["lww", LONG], "put", b"v")):
        cluster.mutate(*call, key=key, ttl_ms=1000 * ttl_s)


def left(cluster):
    keys = (KEY, BOARD, RWSET, SET, MAP)
    return {key for key in keys for name in cluster.names if LONG in (cluster.stored(name, key) or b"")}


def backlogs(cluster):
    return cluster.cores[cluster.homes[0]].parts.upkeep.backlogs()


def run_briefly(cluster, times, down_s=0, up_s=2):
    for _ in range(times):
        cluster.now_s += down_s
        restart(cluster)
        cluster.run(up_s)


def test_a_sole_node_that_runs_for_two_seconds_an_hour_removes_everything():
    cluster = nodes(1)
    leave_traces(cluster)
    write_expiring(cluster, HOUR_S - 60)
    run_briefly(cluster, 3, HOUR_S)
    assert left(cluster) == set()


def test_one_start_of_a_sole_node_with_a_wrong_clock_destroys_nothing():
    cluster = nodes(1)
    write_expiring(cluster, HOUR_S)
    for offset_s in (2 * HOUR_S, 0, 2 * HOUR_S, 0):
        cluster.wall_offset_ms["eu-1"] = 1000 * offset_s
        run_briefly(cluster, 1, up_s=15)
    assert left(cluster) == {KEY, SET, MAP}


def test_a_cluster_counts_short_runs_but_not_what_its_clocks_call_downtime():
    cluster = nodes()
    write_expiring(cluster, 20)
    cluster.jump(HOUR_S)
    run_briefly(cluster, 4, up_s=4)
    assert left(cluster) == {KEY, SET, MAP}
    run_briefly(cluster, 10, up_s=4)
    assert left(cluster) == set()


def test_pruning_continues_after_each_restart_even_if_a_fast_clock_has_dated_its_rows():
    cluster = nodes()
    cluster.jump(HOUR_S)
    run_briefly(cluster, 1)
    leave_traces(cluster)
    cluster.jump(-HOUR_S)
    run_briefly(cluster, 4, up_s=4)
    assert left(cluster) == set()


def at_version(version):
    cluster = nodes()
    cluster.topology = replace(cluster.topology, cluster_version=version)
    run_briefly(cluster, 1, up_s=3)
    return cluster


@pytest.mark.parametrize("version", [3, 4])
def test_earlier_cluster_versions_prune_without_new_rows(version):
    cluster = at_version(version)
    leave_traces(cluster)
    write_expiring(cluster, 1)
    for _ in range(45):
        cluster.run(1)
        for store in cluster.stores.values():
            assert not store.scan(rows.due_range(rows.WINDOWS)[1], rows.EXPIRY_RANGE[1], 1)
            assert store.get(rows.RAN_UNTIL) is None
    assert left(cluster) == {SET}


def test_an_upgrade_moves_the_work_of_pruning_to_the_disk():
    cluster = at_version(4)
    leave_traces(cluster)
    cut_off(cluster, cluster.homes[2])
    cluster.run(12)
    cluster.topology = replace(cluster.topology, cluster_version=5, epoch=cluster.topology.epoch + 1)
    for name in cluster.names:
        cluster.handle(name, TopologyChanged(cluster.topology))
    cluster.run(2)
    assert RWSET in left(cluster)
    cut_off(cluster, None)
    run_briefly(cluster, 1, up_s=15)
    assert left(cluster) == set()


def test_what_waits_through_an_outage_is_counted_keeps_its_age_and_goes_within_minutes():
    cluster = nodes(storage={"erase_within_s": 0})  # the search for leftovers would add a row for the rwset
    for number in range(BATCH + 1):
        cluster.mutate("put", LONG, key=identity_of("default", "register", str(number)), ttl_ms=1000)
    write_expiring(cluster, 1)
    assert backlogs(cluster)["expiry"] == (0, 0)
    leave_traces(cluster)
    cut_off(cluster, cluster.homes[2])
    cluster.run(40)
    restart(cluster)
    for hours in range(1, 4):
        cluster.now_s += HOUR_S - 5
        cluster.run(5)
        assert {name: one.due for name, one in backlogs(cluster).items()} == {
            "expiry": BATCH + 2,
            "voiding": 1,
            "pruning": 2,
        }
        assert all(0 < one.oldest_age_s - hours * HOUR_S <= 40 for one in backlogs(cluster).values())
    cut_off(cluster, None)
    for _ in range(3):
        cluster.now_s += REST_MAX_S - 12
        cluster.run(12)
    assert left(cluster) == set()
    assert set(backlogs(cluster).values()) == {(0, 0)}


def test_a_key_that_keeps_changing_in_an_outage_has_one_row_in_each_backlog():
    cluster = nodes()
    cut_off(cluster, cluster.homes[2])
    for turn in range(4):
        cluster.mutate("remove", LONG + bytes(turn), key=RWSET, level="ONE")
        cluster.mutate("put", LONG, ttl_ms=5000, level="ONE")
        cluster.run(11)
    cluster.run(11)
    assert (backlogs(cluster)["pruning"].due, backlogs(cluster)["expiry"].due) == (1, 1)


def test_a_write_that_leaves_no_trace_gives_pruning_no_work():
    cluster = nodes()
    cluster.mutate("increment", LONG, 1, key=BOARD)
    cluster.run(12)
    cluster.mutate("increment", b"m", 1, key=BOARD)
    assert not any(store.scan(*rows.EXPIRY_RANGE, 1) for store in cluster.stores.values())


def test_the_rows_go_with_their_bucket():
    world = BucketWorld(buckets=CONFIGURED)
    for operation, ttl_ms in (("remove", 0), ("add", 1000)):
        key = identity_of(BUCKET, "rwset", "k")
        world.request("eu-1", MutateRequest(0, key, operation, [LONG + bytes(ttl_ms)], None, 0, "ONE", 1000, ttl_ms))
    world.settle(13)
    assert sum(core.parts.upkeep.backlogs()["pruning"].due for core in world.cores.values()) == 2
    world.change("drop")
    world.complete()
    world.settle(2)
    for name, core in world.cores.items():
        assert (traces_on(world, name), set(core.parts.upkeep.backlogs().values())) == ([], {(0, 0)})


def test_a_key_that_has_lived_again_unnoticed_gets_a_new_grace_period():
    cluster = nodes()
    cluster.mutate("put", LONG[:150], ttl_ms=1000, at="eu-1")
    cluster.now_s += HOUR_S
    cluster.loses = lambda _, receiver, message: receiver == "eu-3" and is_write(message)
    cluster.run(0.25)
    cluster.mutate("put", b"again", at="eu-1", level="ONE")
    assert b"again" not in cluster.stored("eu-3")
    cut_off(cluster, None)
    cluster.mutate("delete", at="eu-1", level="ONE")
    parts = cluster.cores["eu-3"].parts
    assert parts.replica.entries.tombstones.get(storage_key_of(KEY)).queued_ms == parts.kernel.step.now.wall_ms


@pytest.mark.parametrize(
    ("type_tag", "write", "removal"), [("lww", "put", ["delete"]), ("rwset", "add", ["remove", b"v"])]
)
def test_a_write_that_loses_against_a_tombstone_begins_a_new_grace_period(type_tag, write, removal):
    cluster, key = nodes(), identity_of("default", type_tag, "k")
    cut_off(cluster, "eu-3")
    cluster.mutate(write, b"v", key=key, at="eu-3", level="ONE")
    cluster.run(1)
    cluster.mutate(*removal, key=key, at="eu-1", level="ONE")
    parts = cluster.cores["eu-1"].parts
    shown_until_ms = parts.kernel.step.now.wall_ms + 1000 * HOUR_S
    cluster.now_s += HOUR_S
    cut_off(cluster, None)
    cluster.run(8)
    assert parts.replica.entries.tombstones.get(storage_key_of(key)).queued_ms >= shown_until_ms
