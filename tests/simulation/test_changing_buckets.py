"""The monitors of steps and disks find mistakes in a bucket that is moved, or dropped and created again."""

import pytest

from crdtkv.ring.catalog import PAUSED, Definition, options_of
from crdtkv.sim.cluster import SimCluster
from crdtkv.sim.plan.incidents import BUCKET_CHANGED, Incident
from crdtkv.sim.runs.runner import run_plan

from . import planted_in_buckets as planted
from .scripts import call, mixed


def change(at_s, request):
    return Incident(at_s, BUCKET_CHANGED, "eu-1", request)


def apart(at_s, for_s):
    return [Incident(at_s, "bus_cut", *ends, for_s) for ends in (("eu", "us"), ("us", "eu"))]


TWO_SITES = {"datacenters": 2, "nodes": 1, "compare_interval_s": 2.0}
RECREATE = [change(0.5, "drop {}"), change(0.6, "create {}")]
MOVE = change(0.5, 'alter {"datacenters": ["us"]}')
PUTS = [call(0, "put", "old"), call(5, "put", "new")]

RECREATED = mixed((), *PUTS, incidents=RECREATE, **TWO_SITES)
PUTS_IN_US = [call(5 + number / 10, "put", "v", client=1, datacenter="us") for number in range(10)]
MOVED = mixed((), *PUTS_IN_US, incidents=[MOVE], datacenters=2, nodes=2)
DELETED_APART = mixed((), *PUTS, call(6.5, "delete"), incidents=[*RECREATE, *apart(6, 12)], gc_grace_s=8.5, **TWO_SITES)
MOVED_AHEAD_OF_ITS_STREAM = mixed(
    (),
    call(0.2, "put", "v"),
    incidents=[Incident(0, "stream_refuse", "eu", "", 8), MOVE],
    datacenters=2,
    nodes=1,
)
DETECTED = [
    (planted.one_copy_is_a_quorum_after_a_move, MOVED, "level"),
    (planted.outbox_unused_after_a_drop, RECREATED, "outbox"),
    (planted.stream_entries_skipped_after_a_drop, RECREATED, "stream-ack"),
    (planted.tombstones_collected_unasked_after_a_change, DELETED_APART, "safe-collection"),
    (planted.bucket_given_up_without_giving_it, MOVED_AHEAD_OF_ITS_STREAM, "handover"),
]


@pytest.mark.long
@pytest.mark.interpreted
@pytest.mark.parametrize(("bug", "plan", "invariant"), DETECTED, ids=[bug.__name__ for bug, *_ in DETECTED])
def test_a_script_fails_only_with_its_bug(bug, plan, invariant):
    assert run_plan(plan).failure is None
    with bug():
        verdict = run_plan(plan)
    assert verdict.invariant == invariant
    assert plan.bucket in verdict.failure


@pytest.mark.long
@pytest.mark.parametrize(
    ("changes", "counter"), [(RECREATE, "collected_after_drop"), ([MOVE], "collected_after_change")]
)
def test_tombstones_are_collected_in_a_bucket_that_has_changed(changes, counter):
    verdict = run_plan(mixed((), *PUTS, call(6, "delete"), incidents=changes, gc_grace_s=8.5, **TWO_SITES))
    assert verdict.failure is None
    assert verdict.coverage.counts[counter] == 1


def test_a_call_has_one_decider_only_if_that_was_named_before_it_began():
    cluster = SimCluster(mixed((), call(0, "get"), incidents=[MOVE], **TWO_SITES))
    cluster.world.connect_clients()
    cluster.world.scheduler.run_until(1.0)
    calls, outcomes = cluster.users._calls, {}
    calls.read(call(0, "get"), lambda one: outcomes.update(before=one.has_one_decider))
    for version, decider in enumerate((PAUSED, "eu"), 1):
        options = options_of({"conditional_datacenter": decider}, version)
        cluster.monitors.bucket._in_use[Definition(cluster.world.plan.bucket, 0, options)] = None
    calls.read(call(0, "get"), lambda one: outcomes.update(after=one.has_one_decider))
    assert not outcomes
    cluster.world.scheduler.run_until(2.0)
    assert outcomes == {"before": False, "after": True}
