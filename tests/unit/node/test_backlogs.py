"""Every background process reports its backlog and whether it is behind, at a cost that no backlog changes."""

import sys

import pytest

from crdtkv.admin.backlog_findings import REMEDIES, behind, uncollected
from crdtkv.admin.metrics import exposition
from crdtkv.admin.node_status import NodeStatus
from crdtkv.ids import identity_of
from crdtkv.node.attempts import operations
from crdtkv.node.kernel.events import BusDown, ConsumerIdle, DiskSpace
from crdtkv.node.ownership import bucket_follower
from crdtkv.node.replica import outbox
from crdtkv.ring.token import storage_key_of
from crdtkv.wire.bulk_messages import CheckHeld, ReadShard
from crdtkv.wire.conditional_messages import Accept
from tests.unit.node.bucket_world import BucketWorld, hold_up_purge
from tests.unit.node.counted_rows import Counted, numbered
from tests.unit.node.default_world import DefaultWorld
from tests.unit.node.paxos import Paxos
from tests.unit.node.several_nodes import GRACE_S, Cluster, Ring, config
from tests.unit.node.two_datacenters import World

HOUR_S = 3600
KILOBYTE = b"\x59\x04\x00" + bytes(1024)


def backlog(host, process, at="eu-1"):
    return host.cores[at].status()["backlogs"][process]


def state(host, process, at="eu-1"):
    found = backlog(host, process, at)
    return found["items"], found["is_behind"]


def skip(host, seconds):
    host.now_s += seconds
    for name in host.cores:
        host.step(name)
    host.flow()


def told(host):
    nodes = [(name[:2], name, NodeStatus(**core.status())) for name, core in host.cores.items()]
    return [*behind(nodes), *uncollected(nodes)]


def lines_run_by(work):
    lines = 0

    def trace(frame, event, argument):
        nonlocal lines
        lines += event == "line"
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(before)
    return lines


@pytest.mark.interpreted
def test_a_status_and_the_periodic_steps_cost_the_same_at_ten_times_the_backlog(monkeypatch):
    monkeypatch.setattr(outbox, "SEARCHED_ROWS", 50)

    def costs(count):
        world = World(gossip={"interval_s": 0.5})
        world.crash("eu-3")
        world.step("eu-1", BusDown("cut"))
        core = world.cores["eu-1"]
        for number in range(count):
            storage_key = storage_key_of(identity_of("default", "register", f"{number:05}"))
            core.parts.outbox.record(storage_key, world.now_s)
            core.parts.hints.add_ref(storage_key, "eu-3", world.now_s - 2 * (count - number))
        for outbox_seq, _ in core.parts.outbox.next_batch(count, world.now_s)[::2]:
            core.parts.outbox.set_aside(outbox_seq)
        world.settle(1)
        assert backlog(world, "outbox")["items"] == backlog(world, "hints")["items"] == count
        world.now_s += 60
        return lines_run_by(core.status), lines_run_by(lambda: world.step("eu-1", ConsumerIdle("us", 0.0)))

    costs(100)  # fills the caches of the process
    assert costs(100) == costs(1000)


def test_every_process_of_a_new_node_is_on_time_and_has_metrics_and_a_remedy():
    core = Cluster().cores["eu-1"]
    backlogs, metrics = core.status()["backlogs"], exposition(core, []).decode()
    assert {*backlogs, "erasure"} == {*REMEDIES}
    assert [process for process, one in backlogs.items() if one["items"] or one["age_s"]] == ["scrub"]
    for process, one in backlogs.items():
        for name, value in {"items": one["items"], "age_seconds": one["age_s"], "behind": 0}.items():
            assert f'crdtkv_backlog_{name}{{process="{process}"}} {float(value)}\n' in metrics
    assert "crdtkv_disk_full_in_seconds +Inf\n" in metrics


def test_hints_expiry_and_tombstones_fall_behind_while_a_replica_is_down_and_recover():
    cluster = Cluster(config(3))
    first, _, absent = cluster.homes
    cluster.stop(absent)
    cluster.mutate("delete", at=first)
    cluster.mutate("put", KILOBYTE, at=first, key=identity_of("default", "register", "session"), ttl_ms=1000)
    cluster.run(GRACE_S + 5)
    assert cluster.cores[first].status()["tombstones"]["waiting_for"]
    assert told(cluster) == []
    skip(cluster, 2 * HOUR_S)
    cluster.run(3)
    *processes, waiting = told(cluster)
    assert {text.split("`")[1] for text in processes} >= {"tombstones", "hints"}
    assert f"tombstones are waiting for {absent}" in waiting
    cluster.start(absent)
    for _ in range(40):
        skip(cluster, 100)
        cluster.run(1)
    assert told(cluster) == []


def test_the_outbox_is_behind_when_its_oldest_row_is_old():
    world = World()
    world.is_cut = True
    world.do("increment", 1, "eu-1")
    skip(world, 590)
    assert state(world, "outbox") == (1, False)
    skip(world, 20)
    assert backlog(world, "outbox") == {"items": 1, "unit": "rows", "age_s": 610, "is_behind": True}


def test_an_outbox_that_overflows_is_behind_and_so_is_the_repair_that_cannot_begin():
    world = BucketWorld(geo={"outbox_max": 100})
    world.step("eu-1", BusDown("cut"))
    for number in range(101):
        world.put(str(number), bucket="default")
    assert (state(world, "outbox"), state(world, "remote_repair")) == ((91, True), (3, False))
    skip(world, HOUR_S + 1)
    assert state(world, "remote_repair") == (3, True)
    world.crash("eu-1")
    world.start("eu-1")
    world.settle(10)
    assert state(world, "outbox") == state(world, "remote_repair") == (0, False)


@pytest.mark.interpreted
def test_a_long_purge_is_behind_only_when_it_stops(monkeypatch):
    monkeypatch.setattr(bucket_follower, "PAGE_ROWS", 1)
    world = BucketWorld()
    world.change("create")
    world.complete()
    assert all(world.put(str(number)) for number in range(8))
    world.change("drop")
    assert state(world, "purge") == (1, False)
    for _ in range(4):
        skip(world, HOUR_S)
    assert backlog(world, "purge") == {"items": 1, "unit": "buckets", "age_s": 4 * HOUR_S, "is_behind": False}
    go_on = hold_up_purge(world.cores["eu-1"])
    skip(world, HOUR_S + 1)
    assert state(world, "purge") == (1, True)
    go_on()
    world.complete()
    assert state(world, "purge") == (0, False)


def test_a_backfill_that_a_full_disk_has_paused_is_behind_although_nobody_has_asked_before():
    cluster = Counted(version=2)
    cluster.fill(numbered(b"k", 900))
    assert state(cluster, "key_index") == (0, False)
    cluster.upgrade()
    cluster.handle("eu-1", DiskSpace(False))
    skip(cluster, 10)
    skip(cluster, HOUR_S + 1)
    assert state(cluster, "key_index") == (2, True)
    cluster.handle("eu-1", DiskSpace(True))
    cluster.run(1)
    assert state(cluster, "key_index") == (0, False)


def test_a_repair_is_not_behind_while_the_copy_that_it_waits_for_advances():
    cluster = Counted(3, partitions=16)
    cluster.loses = lambda _, __, message: type(message) is ReadShard
    repair = cluster.parts.anti_entropy
    repair.begin_full_comparison("eu-2")
    for left in (16, 15, 14):
        repair.copy_first(repair.own[:left])
        skip(cluster, HOUR_S + 1)
        assert (state(cluster, "shard_copy"), state(cluster, "local_repair")) == ((left, False), (16, False))
    skip(cluster, HOUR_S + 1)
    assert (state(cluster, "shard_copy"), state(cluster, "local_repair")) == ((14, True), (16, True))


def test_a_cleanup_that_gets_no_answer_is_behind():
    ring = Ring()
    leaving = ring.homes[0]
    ring.mutate("put", b"\x01")
    ring.loses = lambda _, __, message: type(message) is CheckHeld
    ring.change("leave", leaving)
    ring.run(20)
    assert state(ring, "cleanup", leaving) == (1, False)
    skip(ring, HOUR_S + 1)
    assert state(ring, "cleanup", leaving) == (1, True)


def test_the_scrub_is_behind_if_one_pass_takes_weeks():
    cluster, states = Counted(), []
    for _ in range(5):
        skip(cluster, 5 * 24 * HOUR_S)
        states.append(state(cluster, "scrub"))
    assert states == [(3, False), (2, False), (1, True), (0, False), (3, False)]


@pytest.mark.interpreted
def test_operation_records_that_are_dropped_too_slowly_are_behind(monkeypatch):
    monkeypatch.setattr(operations, "DROPPED_AT_ONCE", 0)
    cluster = Cluster(config(3))
    for _ in range(20):
        cluster.mutate("put", b"\x01")
        skip(cluster, 61)
    assert state(cluster, "operation_records") == (20 - operations.KEPT_MINUTES, True)


def test_an_undecided_proposal_is_a_backlog():
    paxos = Paxos()
    paxos.loses = lambda _, __, message: type(message) is Accept
    paxos.send(paxos.request("put", b"\x01"), at=paxos.homes[0])
    assert state(paxos, "proposals", paxos.homes[0]) == (1, False)
    paxos.loses = lambda *_: True
    for name in paxos.homes[1:]:
        paxos.stop(name)
    skip(paxos, 601)
    assert state(paxos, "proposals", paxos.homes[0]) == (1, True)


@pytest.mark.long
def test_nothing_is_behind_in_a_healthy_cluster_whose_keys_die_all_the_time():
    world = DefaultWorld(partitions=4, collection={"gc_grace_s": 900})
    world.tick_s = 30
    for minute in range(150):
        keys = [identity_of("default", "register", f"{minute}:{number}") for number in range(4)]
        world.write(keys[:2], "put", KILOBYTE, ttl_ms=60_000, at="us-2")
        world.write(keys[2:], "delete")
        world.settle(60)
        assert told(world) == []
    assert world.counted("tombstones_collected") > 6 * 4 * 60
