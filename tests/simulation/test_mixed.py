"""Mixed runs: what their plans cover, and that their checks notice a mistake."""

from dataclasses import replace

import pytest

from crdtkv.client.core.early_retries import FIRST_LIMIT
from crdtkv.sim.actors.lockers import Lockers
from crdtkv.sim.monitors.refusing import _gives_up
from crdtkv.sim.plan.big_uses import BIG
from crdtkv.sim.plan.incidents import (
    AGAIN,
    ASLEEP,
    BUCKET_CHANGED,
    CLOCK_WRONG,
    DATACENTER_ADDED,
    DATACENTER_LOST,
    DATACENTER_REMOVED,
    DATACENTER_ROLLED_BACK,
    FOR_GOOD,
    NODE_LOST,
    NODE_REMOVED,
    ONE_EMPTY,
    REPLACED,
    RESTORING,
    RING_ABORTED,
    STOPPED,
    UPGRADED,
    WITH_IDENTITIES,
    Incident,
)
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.plan.switches import MIXED, OPERATIONS, ROLLBACK, SOLE, pairs_of
from crdtkv.sim.plan.uses import GROWING, LOCK, LONG_MS, VALUE
from crdtkv.sim.runs.run import Run
from crdtkv.sim.runs.runner import run_plan
from crdtkv.wire.client_messages import DatacenterRequest

from . import planted_in_mixed_runs as planted
from .planted_in_datacenters import removal_that_does_not_wait, writes_before_a_data_center_is_added
from .planted_in_rollbacks import empty_disk_filled_by_a_suspect, rollback_taken_for_a_reboot
from .planting import replaced
from .scripts import call, mixed, script


def lock(at_s, user):
    return call(at_s, "lock", 0.01, client=user, key=LOCK, ttl_ms=1500)


def test_every_switch_is_on_in_some_plans_and_off_in_others():
    switches = [set(Plan.draw(seed, "mixed").switches) for seed in range(60)]
    assert set.union(*switches) == {*MIXED, ROLLBACK, SOLE, BIG}
    assert not set.intersection(*switches)


def test_features_meet_only_if_their_operations_succeed():
    plan = mixed(("conditional", "modify", "locks"), call(0, "claim", key=VALUE), call(0.1, "modify", key=VALUE))
    coverage = run_plan(plan).coverage
    assert set(pairs_of(OPERATIONS)) - set(coverage.pairs_apart()) == {"conditional + modify"}


def grow(at_s, member):
    return call(at_s, "grow", member, type="set", key=GROWING)


@pytest.mark.long
def test_bursts_of_adds_are_combined_and_their_set_is_paced():
    adds = [grow(0.1 * (number // 4), 3 * number) for number in range(12)]
    verdict = run_plan(mixed((), *adds, datacenters=2, whole_entry_bytes=0))
    assert verdict.failure is None
    assert verdict.coverage.counts["adds_combined"] == 8, "the first burst creates the set"
    assert verdict.coverage.counts["entries_paced"]


@pytest.mark.long
@pytest.mark.parametrize("switches", [(), ("archive",)])
def test_a_set_travels_in_deltas_also_if_it_is_archived(switches):
    adds = [grow(10 + number, number) for number in range(8)]
    verdict = run_plan(mixed(switches, *adds, datacenters=2, nodes=1, whole_entry_bytes=0))
    assert verdict.failure is None
    assert verdict.coverage.counts["geo_published_deltas"]


@pytest.mark.long
def test_writes_beyond_the_limit_of_early_retries_count_once_through_a_pause():
    writes = [call(0.2, "increment", 1, type="counter", key=f"k{number % 20}") for number in range(FIRST_LIMIT + 36)]
    retried = []
    for node in ("eu-1", "eu-2", "eu-3"):
        plan = mixed((), grow(0.2, 1), incidents=[Incident(0.1, "pause", node, "", 2.5)])
        verdict = run_plan(replace(plan, calls=(*plan.calls, *writes)))
        assert verdict.failure is None
        assert verdict.outcomes["fail"] == verdict.outcomes["info"] == 0
        retried.append(verdict.coverage.counts["operations_retried"])
    assert max(retried) >= len(writes)


@pytest.mark.long
@pytest.mark.parametrize(("lost_s", "final"), [(0.6, ()), (20.0, ("v",))], ids=["before the fill", "after the fill"])
def test_a_lost_data_center_recovers_what_an_added_one_has_received(lost_s, final):
    incidents = [Incident(0.5, DATACENTER_ADDED, "us", AGAIN), Incident(lost_s, DATACENTER_LOST, "eu", "", 0.5)]
    plan = mixed((), replace(grow(0.0, 1), level="EACH_QUORUM"), incidents=incidents, datacenters=2, nodes=1)
    run = Run(replace(plan, calls=(call(0.0, "put", "v"),)))
    run.execute()
    read = {(one.datacenter, tuple(one.values)) for one in run.history if one.kind == "final"}
    assert read == {("eu", final), ("us", final)}


@pytest.mark.long
@pytest.mark.parametrize(
    ("incident", "counter"),
    [
        ((UPGRADED, "eu"), "clusters_upgraded"),
        ((DATACENTER_REMOVED, "eu"), "datacenters_removed"),
        ((DATACENTER_LOST, "us", FOR_GOOD), "datacenters_removed"),
        ((NODE_REMOVED, "eu-1"), "nodes_removed"),
        ((NODE_LOST, "eu-1"), "lost_nodes_removed"),
        ((NODE_LOST, "eu-1", REPLACED), "nodes_replaced"),
    ],
)
def test_the_operator_completes_a_procedure_beside_writes(incident, counter):
    verdict = run_plan(mixed((), *ADDS, incidents=[Incident(0.5, *incident)], datacenters=2, replication_factor=2))
    assert (verdict.failure, verdict.coverage.counts[counter]) == (None, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("incident", "aborted_s", "stopped"),
    [
        pytest.param((NODE_REMOVED, "eu-1"), 4.7, 0, id="before its node starts"),
        pytest.param((NODE_REMOVED, "eu-1"), 5.0, 1, id="as its node starts"),
        pytest.param((NODE_LOST, "eu-1", REPLACED), 3.0, 1, id="as a replacement starts"),
    ],
)
def test_the_operator_repeats_a_join_that_is_aborted(incident, aborted_s, stopped):
    incidents = [Incident(0.5, *incident), Incident(aborted_s, RING_ABORTED, "eu")]
    verdict = run_plan(mixed((), *ADDS, incidents=incidents, replication_factor=2))
    assert (verdict.failure, verdict.coverage.counts["stopped_by_an_aborted_join"]) == (None, stopped)


LOCKS = [lock(0.3 * number, number % 3) for number in range(8)]
JUMP = Incident(0.1, CLOCK_WRONG, "eu-1", "", 0.5, 7200.0)
LOCKED_AFTER_A_JUMP = mixed(
    ("cancels",), *(replace(one, at_s=one.at_s + 1) for one in LOCKS), incidents=[JUMP], nodes=1
)
JUMPED = mixed(
    (),
    call(0.0, "grow", 1, type="counter", key=GROWING, ttl_ms=LONG_MS),
    call(1.0, "grow", 2, type="counter", key=GROWING, ttl_ms=LONG_MS, client=1, datacenter="us"),
    incidents=[Incident(0.5, CLOCK_WRONG, "us-1", "", 1.0, 7200.0)],
    datacenters=2,
    nodes=1,
)
RECREATED = mixed(
    (),
    call(0.0, "put", "v", key="old"),
    call(6.0, "get", key="old"),
    incidents=[Incident(4.0, BUCKET_CHANGED, "eu-1", "drop {}"), Incident(4.05, BUCKET_CHANGED, "eu-1", "create {}")],
    nodes=1,
    watchers=1,
)
ADDED_AGAIN = mixed((), grow(0.0, 1), incidents=[Incident(3.0, DATACENTER_ADDED, "us", AGAIN)], datacenters=2, nodes=1)
REMOVED_IN_A_CUT = mixed(
    (),
    grow(0.1, 1),
    incidents=[
        *(Incident(0.0, "bus_cut", *ends, 8.0) for ends in (("eu", "us"), ("us", "eu"))),
        Incident(0.5, DATACENTER_REMOVED, "eu"),
    ],
    datacenters=2,
    nodes=1,
)
ADDS = [grow(0.3 * number, 3 * number) for number in range(12)]
ARCHIVED_THROUGH_AN_OUTAGE = mixed(("archive",), *ADDS, incidents=[Incident(2.0, "bus_down", "eu", "", 20.0)], nodes=1)
LOST_WITH_ITS_BUCKET = mixed(
    ("archive", "move"),
    *[grow(2.0 * number, number) for number in range(12)],
    incidents=[
        Incident(0.0, BUCKET_CHANGED, "eu-1", 'alter {"datacenters": ["us"]}'),
        Incident(15.0, DATACENTER_LOST, "us", WITH_IDENTITIES, 0.5),
    ],
    datacenters=2,
    nodes=1,
)
ROLLED_BACK = script(
    *[call(at_s, "put", f"at {at_s}") for at_s in (0.0, 2.0, 6.0)],
    Incident(1.0, DATACENTER_ROLLED_BACK, "eu", STOPPED, 2.0, 6.0),
    datacenters=2,
    nodes=1,
)
ROLLED_BACK_PAST_A_COLLECTION = script(
    call(0.0, "put", "old"),
    Incident(1.0, DATACENTER_ROLLED_BACK, "eu", ONE_EMPTY, 60.0, 6.0),
    call(2.0, "delete"),
    call(68.0, "get", key="other"),
    datacenters=2,
    nodes=2,
    gc_grace_s=9.0,
)
DETECTED = [
    (empty_disk_filled_by_a_suspect, ROLLED_BACK_PAST_A_COLLECTION, "no-resurrection"),
    (rollback_taken_for_a_reboot, ROLLED_BACK, "unique-dots"),
    (planted.lost_bucket_served_empty, LOST_WITH_ITS_BUCKET, "restore"),
    (planted.wait_that_outlasts_the_fill, LOST_WITH_ITS_BUCKET, "convergence"),
    (planted.archive_that_ignores_delays, ARCHIVED_THROUGH_AN_OUTAGE, "archive"),
    (
        planted.restore_that_refuses_nobody,
        mixed((), *ADDS, incidents=[Incident(0.5, RESTORING, "eu", "", 2.0)]),
        "restore",
    ),
    (removal_that_does_not_wait, REMOVED_IN_A_CUT, "no-lost-write"),
    (writes_before_a_data_center_is_added, ADDED_AGAIN, "no-lost-write"),
    (planted.wall_clock_never_overruled, JUMPED, "no-lost-write"),
    (planted.watch_that_outlives_its_bucket, RECREATED, "watch"),
    (
        planted.turn_kept_for_a_caller_that_has_gone,
        mixed(("cancels", "modify"), call(0, "modify", key=VALUE)),
        "progress",
    ),
    (planted.lock_renewed_without_a_holder, mixed(("cancels",), *LOCKS), "lock"),
    (planted.lock_renewed_without_a_holder, LOCKED_AFTER_A_JUMP, "lock"),
    (planted.lock_held_beyond_its_lease, mixed((), *LOCKS[:2]), "lock"),
]


@pytest.mark.long
@pytest.mark.interpreted
@pytest.mark.parametrize(("bug", "plan", "invariant"), DETECTED, ids=[bug.__name__ for bug, *_ in DETECTED])
def test_a_script_fails_only_with_its_bug(bug, plan, invariant):
    assert run_plan(plan).failure is None
    with bug():
        assert run_plan(plan).invariant == invariant


def test_a_sole_node_sleeps_and_then_restarts_while_its_clock_is_ahead():
    incidents = [
        Incident(0.2, "pause", "eu-1", ASLEEP, 1.0),
        Incident(1.5, "clock_wrong", "eu-1", "", 1.0, 7200.0),
        Incident(1.6, "restart", "eu-1", "", 0.1),
    ]
    assert run_plan(mixed((), *ADDS, incidents=incidents, nodes=1)).failure is None


def test_only_the_removal_of_its_holder_ends_the_check_of_a_lost_bucket():
    assert [_gives_up(DatacenterRequest(0, "remove", name), "us") for name in ("us", "ap")] == [True, False]


@pytest.mark.interpreted
def test_a_lease_that_was_dated_during_a_jump_may_outlast_the_run():
    incidents = [replace(JUMP, for_s=1.0), Incident(0.6, "kill", "eu-1", "", 20.0)]
    plan = mixed((), replace(lock(0.3, 0), argument=1.0), incidents=incidents, nodes=1)
    assert run_plan(plan).failure is None
    with replaced(Lockers, "_ends_late", lambda *_: False):
        assert run_plan(plan).invariant == "lock"
