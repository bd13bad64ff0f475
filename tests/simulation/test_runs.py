"""A run records only what clients are promised, and makes its final checks only once the cluster is quiet."""

from dataclasses import replace

import pytest

from crdtkv.causality.seen import Seen
from crdtkv.client.core.effects import Dial
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Durable, TopologyChanged
from crdtkv.ring.token import storage_key_of
from crdtkv.sim.actors.chaos import Chaos
from crdtkv.sim.cluster import SimCluster
from crdtkv.sim.plan.incidents import Incident
from crdtkv.sim.runs.run import Run
from crdtkv.sim.runs.runner import run_plan
from crdtkv.sim.world.host import SimNode
from crdtkv.storage import rows
from tests.unit.checking.histories import broken, delete, final, get, put

from .scripts import call, script

FLAG = identity_of("default", "dwflag", "k")


def finished(*steps, **shape):
    run = Run(script(*steps, **shape))
    run.execute()
    return run


def wait(cluster, seconds):
    cluster.world.scheduler.run_until(cluster.world.now + seconds)


def test_healing_ends_a_rolling_restart():
    cluster = SimCluster(script(Incident(0, "rolling_restart", "eu", for_s=1)))
    chaos = Chaos(cluster.world, cluster.operator)
    wait(cluster, 0.1)
    chaos.heal()
    wait(cluster, 4)
    assert [node.process for node in cluster.world.nodes.values()] == [2, 1, 1]


def test_the_final_reads_wait_for_retries():
    run = finished(call(0, "put", "x"), nodes=1)
    world = run.cluster.world
    world.stop(world.nodes["eu-1"])
    world.scheduler.after(0.2, lambda: world.start(world.nodes["eu-1"]))
    run._read_everything()
    assert [read.values for read in run.history if read.kind == "final"] == [["x"]] * 3  # get, scan, range


@pytest.mark.parametrize("is_adopted", [False, True])
def test_a_cluster_is_not_quiet_while_its_topology_has_a_wrong_address(is_adopted):
    run = finished(nodes=1)
    world = run.cluster.world
    node, bucket = world.nodes["eu-1"], world.nats.buckets["eu"]
    right = node.core.topology.nodes
    world.nats.change_ring("eu")
    if is_adopted:
        world.nats.streams["eu"].is_up = False  # loses the node's first correction
        node.put(TopologyChanged(bucket.read()[0]))
        wait(run.cluster, 0.5)
        world.nats.streams["eu"].is_up = True
    run._wait_for_quiet()
    assert bucket.read()[0].nodes == right


def run_with_a_late_deletion(phase, by_collector=True):
    """Run a script in which every replica clears a disabled flag just as a phase of the final checks ends."""
    run = Run(script(call(0, "disable", type="dwflag"), watchers=1))
    proceed, pending = getattr(run, phase), list(run.cluster.world.nodes.values())

    def disturbed():
        proceed()
        while pending:
            node = pending.pop()
            assert node.core.parts.replica.clear(node.core.parts.keys.from_peer(FLAG))
            node.core.stats.count("tombstones_cleared", int(by_collector))
            node.put(Durable(0))
        wait(run.cluster, 0)

    setattr(run, phase, disturbed)
    run.execute()
    return run


@pytest.mark.parametrize("phase", ["_wait_for_watchers", "_read_everything"])
def test_a_final_check_is_repeated_if_a_collector_deletes_a_key_meanwhile(phase):
    run = run_with_a_late_deletion(phase)
    assert {len(read.context) for read in run.history if read.kind == "final"} == {3}


def test_replicas_that_differ_after_the_final_reads_get_time_to_converge():
    nodes = run_with_a_late_deletion("_read_everything", by_collector=False).cluster.world.nodes
    assert len({node.disk.visible(rows.data_row(storage_key_of(FLAG))) for node in nodes.values()}) == 1


@pytest.mark.parametrize(("switches", "session"), [(False, "client-0"), (True, "")])
def test_a_scan_page_that_spans_two_sessions_belongs_to_neither(switches, session):
    cluster = finished(call(0, "put", "x"), clients=2).cluster
    scanning, other, _ = cluster.clients
    scanning.observations.seen, other.observations.seen = Seen(), Seen()
    scanning.scanner.scan(call(0, "scan", 10))
    if switches:
        other.hand_session_to(scanning)
    wait(cluster, 1)
    assert (scanning.history[-1].values, scanning.history[-1].session) == (["x"], session)


@pytest.mark.parametrize(("remove_after_s", "violated"), [(0, ["visibility"]), (60, [])])
def test_a_write_at_one_may_be_missed_if_its_node_can_be_taken_over(remove_after_s, violated):
    write = finished(call(0, "put", "x", level="ONE"), remove_after_s=remove_after_s).history[0]
    assert broken(write, get([], write.ended + 1, {}, reads=3)) == violated


def test_a_delete_may_miss_a_write_that_a_wiped_replica_has_lost():
    history = put("x", 0, "a1"), delete(5, "b1"), final(["x"], {"a": [1], "b": [1]})
    assert broken(*history, lost_disks=2) == []
    assert broken(*history) == ["no-resurrection"]


def test_a_write_that_was_applied_twice_is_recognized_by_either_dot():
    first, second = put("x", 0, "a1"), put("y", 5, "c1", outcome="info")
    read = get(["y"], 9, {"a": [1], "b": [1]})
    assert broken(first, replace(second, repeated=[("b", 1), ("c", 1)]), read, lost_disks=2) == []
    assert broken(first, second, read, lost_disks=2) == ["no-lost-write"]


def test_a_node_learns_that_a_client_has_hung_up_to_dial_it_again(monkeypatch):
    run, gone = Run(script(call(0.0, "get"))), []
    run.execute()
    host = run.cluster.clients[0].hosts["eu"]
    monkeypatch.setattr(SimNode, "client_gone", lambda node, name: gone.append((node.place.node, name)))
    host.given = ()
    host._dial(Dial(99, "eu-1", "127.0.0.1", 2))
    assert gone == [("eu-1", host.name)]


def test_a_touch_without_a_ttl_may_keep_the_expiry_of_its_key():
    calls = call(0.0, "put", "v", type="lww"), call(0.2, "set_expiry", type="lww"), call(0.4, "touch", type="lww")
    assert run_plan(script(*calls)).failure is None
