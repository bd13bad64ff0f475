"""The nightly search: outcomes, deadline and exit status."""

import math

import pytest

from crdtkv.sim.plan.switches import MIXED, pairs_of
from crdtkv.sim.runs.runner import Total, Verdict

from . import night
from .planted_in_nodes import ack_before_flush
from .scripts import script


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("invariants", "summary", "status"),
    [
        (["", "level", ""], "1 found", 0),
        ([], "missed: ack_before_flush", 1),
        (["level", "level"], "failed: ack_before_flush", 1),
        (["TypeError"], "failed: ack_before_flush", 1),
    ],
)
def test_a_bug_counts_as_found_only_if_it_causes_a_violation(invariants, summary, status, monkeypatch, capsys):
    verdicts = (Verdict(script(), name or None, name) for name in invariants)
    monkeypatch.setattr(night, "run_seed", lambda *_: next(verdicts, Verdict(script())))
    assert night.summarize([night.search(ack_before_flush, 0, math.inf)], []) == status
    assert summary in capsys.readouterr().out


def test_no_run_starts_after_the_deadline():
    assert night.search(ack_before_flush, 0, -math.inf).outcome == night.OUT_OF_TIME
    assert night.simulate(0, 1, -math.inf).runs == 0


def test_pairs_of_features_that_met_in_no_process_are_listed(capsys):
    totals = [Total(runs=1), Total(runs=1)]
    totals[0].coverage.counts.update(pairs_of(MIXED.keys() - {"drop"}))
    totals[1].coverage.counts.update(pairs_of(MIXED.keys() - {"watch"}))
    assert night.summarize([], totals) == 0
    assert "never met: drop + watch\n" in capsys.readouterr().out


def test_a_violation_or_an_unreached_code_path_fails_the_night():
    assert night.summarize([], [Total(runs=1)]) == 0
    assert night.summarize([], [Total(runs=1, failures=[Verdict(script(), "lost", "level")])]) == 1
    assert night.summarize([], [Total(runs=night.RUNS_FOR_COVERAGE)]) == 1
