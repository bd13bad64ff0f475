"""A failing run is cut down to one that is short enough to read."""

from dataclasses import replace

import pytest

from crdtkv.sim.plan.incidents import Incident
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.runs.runner import Verdict, run_plan
from crdtkv.sim.runs.shrink import shrink

from .planted_in_group_commit import released_after_a_failed_sync
from .scripts import call, script


@pytest.mark.interpreted
def test_a_failing_run_shrinks_to_its_cause():
    cause = Incident(1, "sync_error", "eu-1", for_s=1)
    reads = [call(tenths / 10, "get") for tenths in range(8)]
    noise = [Incident(0.1, "slow_disk", "eu-2", for_s=0.2), Incident(0.2, "stream_junk", "eu")]
    plan = script(*reads, *noise, cause, call(1.1, "put", "x"))
    with released_after_a_failed_sync():
        verdict = run_plan(plan)
        smallest = shrink(verdict)
        stored = Plan.from_json(smallest.plan.to_json())
        again = run_plan(stored)
    assert smallest.invariant == verdict.invariant == "durability"
    assert (stored.incidents, len(stored.calls), stored.shape.nodes) == ((cause,), 1, 1)
    assert (again.failure, again.digest) == (smallest.failure, smallest.digest)
    assert run_plan(stored).failure is None


def test_a_shrunk_life_says_how_to_replay_it() -> None:
    whole = Verdict(Plan.draw(1), "it failed")
    assert "replay: python -m crdtkv.sim 1 --trace" in str(whole)
    of_class = replace(whole, plan=Plan.draw(1, "disks"))
    assert "replay: python -m crdtkv.sim 1 --class disks --trace" in str(of_class)
    whole.plan = Plan.from_json(whole.plan.to_json().replace('"seconds": ', '"seconds": 1'))
    assert "--plan FILE" in str(whole)
