"""Whole simulated runs: all faults, healing, and all invariants."""

import re
from collections import Counter
from dataclasses import replace

import pytest

from crdtkv.sim.plan.fault_classes import AT_LARGE, CLASSES, class_in_turn
from crdtkv.sim.plan.incidents import DATA_LOSSES, Incident
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.runs.runner import run_plan, run_seed

from .scripts import call, script


@pytest.mark.long
@pytest.mark.parametrize(("seed", "fault_class"), list(enumerate(("", *CLASSES))))
def test_every_invariant_holds_in_each_fault_class(seed, fault_class):
    """Any seed must pass. These are fixed only to keep the suite deterministic; `make night` draws fresh ones."""
    verdict = run_seed(seed, fault_class)
    assert verdict.failure is None, str(verdict)


@pytest.mark.long
@pytest.mark.parametrize("fault_class", ["", *CLASSES])
def test_incidents_strike_only_nodes_that_exist(fault_class):
    # `conditions` draws the size of its cluster a second time, after the nodes that share a host.
    for seed in range(1000 if fault_class == "conditions" else 40):
        plan = Plan.draw(seed, fault_class)
        names = " ".join(f"{one.target} {one.other}" for one in plan.incidents)
        numbers = [plan.shape.nodes_on_one_host, *map(int, re.findall(r"[a-z]-(\d+)", names))]
        assert max(numbers) <= plan.shape.nodes, seed


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_in_a_perfect_world_every_call_succeeds(seed: int) -> None:
    plan = Plan.draw(seed)
    shape = replace(plan.shape, nodes=3, calls_in_flight_max=20_000, outbox_max=1_000_000)
    verdict = run_plan(replace(plan, shape=shape).without_faults())
    assert verdict.failure is None, str(verdict)
    assert verdict.outcomes["fail"] == verdict.coverage.counts["rights_refused"]
    assert verdict.outcomes["info"] == 0
    for never in ("geo_republished_rows", "epoch_refusals", "junk_messages", "dead_letters", "members_down"):
        assert verdict.coverage.counts[never] == 0, never


def test_faults_make_calls_fail_or_leave_their_outcome_unknown():
    plan = script(
        call(0, "put", "acknowledged"),
        Incident(1, "kill", "eu-3", for_s=14),
        call(8, "put", "refused", level="LOCAL_ALL"),
        Incident(14, "pause", "eu-1", for_s=9),
        Incident(14, "pause", "eu-2", for_s=9),
        call(14.1, "put", "unanswered"),
    )
    verdict = run_plan(plan)
    assert verdict.failure is None, str(verdict)
    assert (verdict.outcomes["fail"], verdict.outcomes["info"]) == (1, 1)


def test_every_kind_of_incident_is_drawn() -> None:
    from crdtkv.sim.plan.incidents import KINDS

    drawn = {incident.kind for seed in range(200) for incident in Plan.draw(seed).incidents}
    assert drawn == set(KINDS)


def test_a_plan_survives_being_stored() -> None:
    for seed in range(3):
        for fault_class in ("", *CLASSES):
            plan = Plan.draw(seed, fault_class)
            assert Plan.from_json(plan.to_json()) == plan


@pytest.mark.long
@pytest.mark.parametrize("fault_class", CLASSES)
def test_most_lives_of_a_class_have_its_kinds_of_faults(fault_class: str) -> None:
    focus = CLASSES[fault_class]
    plans = [Plan.draw(seed, fault_class) for seed in range(60)]
    runs = Counter(kind for plan in plans for kind in {incident.kind for incident in plan.incidents})
    assert focus.kinds <= set(runs)
    assert [kind for kind in focus.kinds - DATA_LOSSES if runs[kind] < 24] == []
    if focus.disk_losses == ("never",):
        assert not any(plan.loses_data for plan in plans)
    elif "never" not in focus.disk_losses:
        assert all(plan.loses_data for plan in plans)


@pytest.mark.long
def test_a_few_rollbacks_suffice_to_discard_old_entries():
    """A nightly pass requires this path, and `mixed` alone reaches it too rarely."""
    assert any(run_seed(seed, "rollbacks").coverage.counts["old_entries_discarded"] for seed in range(5))


def test_every_class_has_its_turn_as_often_as_its_weight_says() -> None:
    weights = {"": AT_LARGE.weight, **{name: focus.weight for name, focus in CLASSES.items()}}
    turns = Counter(class_in_turn(seed) for seed in range(1000, 1000 + sum(weights.values())))
    assert turns == weights


def test_what_is_done_in_scans_and_sessions_is_drawn_in_most_lives() -> None:
    kinds = [{call.kind for call in Plan.draw(seed).calls} for seed in range(60)]
    assert sum("scan" in drawn for drawn in kinds) > 30
    assert sum("move" in drawn for drawn in kinds) > 20


def test_a_plan_is_one_line_that_names_what_is_on() -> None:
    line = str(Plan.draw(8))
    assert "\n" not in line
    assert "calls in" in line


def test_a_paused_node_takes_a_write_by_a_ring_that_is_several_steps_behind():
    """It pauses while it is being filled. That change is aborted, and the next ends without it. The timing is exact."""
    plan = script(
        Incident(0, "slow_link", "eu-1", "eu-2", for_s=4, strength=2),
        Incident(0, "slow_link", "eu-2", "eu-1", for_s=4, strength=2),
        Incident(0.0262, "reweighed", "eu-2", strength=0.5244),
        Incident(0.6174, "reweighed", "eu-1", strength=0.1205),
        Incident(0.7565, "ring_aborted", "eu"),
        Incident(1.1206, "reweighed", "eu-2", strength=0.6326),
        Incident(2.6017, "pause", "eu-2", for_s=4.9199, strength=0.8255),
        call(2.8468, "put", "v3", key="k3", client=1),
        Incident(2.8604, "ring_aborted", "eu"),
        nodes=2,
        replication_factor=1,
        partitions=8,
        clients=3,
        gossip_interval_s=0.5,
        compare_interval_s=2.0,
    )
    verdict = run_plan(replace(plan, seed=1799158661468, seconds=4.0))
    assert verdict.failure is None, str(verdict)
