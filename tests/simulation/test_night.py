"""The nightly pass: outcomes, deadline, resumption and exit status."""

import math
import shutil
import subprocess

import pytest

from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.plan.switches import MIXED, pairs_of
from crdtkv.sim.runs.runner import Verdict

from . import night, night_progress, traits
from .night_progress import Progress, fingerprint
from .scripts import script

BUG = "ack_before_flush"


@pytest.fixture(autouse=True)
def no_exposing_seeds(monkeypatch, tmp_path):
    monkeypatch.setattr(night_progress, "EXPOSING_SEEDS", tmp_path / "seeds.json")
    Progress("code", 0).save_seeds()


@pytest.fixture
def seeds(monkeypatch):
    """The seeds that are run; all pass."""
    run = []
    monkeypatch.setattr(night, "run_seed", lambda seed, fault_class: run.append(seed) or Verdict(script()))
    return run


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("invariants", "summary", "status"),
    [
        (["", "level", ""], "1 found", 0),
        ([], f"missed: {BUG}", 1),
        (["level", "level"], f"failed: {BUG}", 1),
        (["TypeError"], f"failed: {BUG}", 1),
    ],
)
def test_a_bug_counts_as_found_only_if_it_causes_a_violation(invariants, summary, status, monkeypatch, capsys):
    verdicts = (Verdict(script(), name or None, name) for name in invariants)
    monkeypatch.setattr(night, "run_seed", lambda *_: next(verdicts, Verdict(script())))
    progress = Progress("code", 0, is_finished=True)
    list(night.search_all(progress, [BUG], math.inf))
    assert night.summarize(progress) == status
    assert summary in capsys.readouterr().out


def test_nothing_starts_after_the_deadline_and_the_pass_is_not_complete(seeds):
    progress = Progress("code", 0)
    assert night.search(BUG, [1], -math.inf).seeds == []
    assert [*night.simulate(progress, 5, 1, -math.inf), *night.run_commands(progress, ["true"], -math.inf)] == []
    for work in (([BUG], 0, []), ([], 1, []), ([], 0, ["true"])):
        assert not night.is_finished(progress, *work)
    assert (night.summarize(progress), seeds) == (night.UNFINISHED, [])


@pytest.mark.interpreted
def test_an_interrupted_pass_continues_with_the_next_seed(seeds, tmp_path):
    path = tmp_path / "night.json"
    for first_seed in (100, 900):
        progress = Progress.resume(path, "code", first_seed)
        next(night.search_all(progress, [BUG], math.inf))
        next(night.simulate(progress, 5, 1, math.inf))
        progress.save(path)
    assert seeds == [*range(100, 108), 100, *range(108, 116), 101]


def test_a_search_begins_with_small_plans_that_have_what_the_bug_needs(monkeypatch):
    monkeypatch.setattr(traits, "DRAWS", 30)
    seeds = [*traits.seeds_for(traits.needs("three replicas")(lambda: None), "", 0)]
    first, last = (Plan.draw(seed).shape for seed in (seeds[0], seeds[-1]))
    assert sorted(seeds) == [*range(30)]
    assert first.replicas >= 3 > last.replicas
    assert first.datacenters * first.nodes < last.datacenters * last.nodes


def test_a_failed_command_is_not_repeated_until_it_passes():
    progress = Progress("code", 0, is_finished=True)
    assert len([*night.run_commands(progress, ["true", "false"], math.inf)]) == 2
    assert [*night.run_commands(progress, ["true", "false"], math.inf)] == []
    assert night.summarize(progress) == 1


def test_a_change_of_the_code_discards_all_results_but_the_seeds_to_try_first(tmp_path):
    path = tmp_path / "night.json"
    before = Progress("older", 0, {BUG: 7}, {BUG: 8}, {BUG: night.FOUND}, runs=9)
    before.save(path)
    before.save_seeds()
    progress = Progress.resume(path, "code", 50)
    assert (progress.outcomes, progress.runs, night.next_seeds(progress, BUG)) == ({}, 0, [7])
    progress.searched[BUG] = 1
    assert night.next_seeds(progress, BUG)[:2] == [50, 51]


CODE = ["crdtkv/ids.py", "crdtkv/admin/page/cluster.js", "pyproject.toml", "deploy/Dockerfile", ".ci/run"]
OTHER_FILES = ["deploy/README.md", "docs/figures/peers.svg", "tests/simulation/exposing_seeds.json", "build/night.json"]


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
@pytest.mark.parametrize("name", CODE + OTHER_FILES)
def test_only_a_change_of_code_changes_the_fingerprint(name, tmp_path):
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    (tmp_path / ".gitignore").write_text("/build/")
    path = tmp_path / name
    path.parent.mkdir(parents=True, exist_ok=True)
    absent = fingerprint(tmp_path)
    path.write_text("1")
    untracked = fingerprint(tmp_path)
    subprocess.run(["git", "add", "."], cwd=tmp_path, check=True)
    assert fingerprint(tmp_path) == untracked
    path.write_text("2")
    assert len({absent, untracked, fingerprint(tmp_path)}) == (3 if name in CODE else 1)
    path.unlink()
    assert fingerprint(tmp_path) == absent


def test_a_complete_pass_is_followed_by_one_with_fresh_seeds(tmp_path):
    Progress("code", 0, runs=9, is_finished=True).save(tmp_path / "night.json")
    assert Progress.resume(tmp_path / "night.json", "code", 50) == Progress("code", 50)


def test_pairs_of_features_that_never_met_are_listed(capsys):
    met = dict.fromkeys([*pairs_of(MIXED.keys() - {"drop"}), *pairs_of(MIXED.keys() - {"watch"})], 1)
    night.summarize(Progress("code", 0, runs=night.RUNS_FOR_COVERAGE, counts=met, is_finished=True))
    assert "never met: drop + watch\n" in capsys.readouterr().out


def test_a_violation_or_an_unreached_code_path_fails_the_night():
    assert night.summarize(Progress("code", 0, runs=1, is_finished=True)) == 0
    assert night.summarize(Progress("code", 0, runs=1, failures=["level"])) == 1
    assert night.summarize(Progress("code", 0, runs=night.RUNS_FOR_COVERAGE, is_finished=True)) == 1


@pytest.mark.parametrize(
    "flaw",
    [
        {},
        {"code": "older"},
        {"is_finished": False},
        {"runs": 0},
        {"outcomes": {}},
        {"commands": {}},
        {"commands": {"a": 0}},
        {"commands": {"a": 0, "b": 1}},
    ],
)
def test_a_release_requires_a_whole_pass_of_its_code(flaw, monkeypatch, tmp_path):
    monkeypatch.setattr(night, "RUNS", 1)
    monkeypatch.setattr(night, "fingerprint", lambda: "code")
    path, commands, outcomes = tmp_path / "night.json", {"a": 0, "b": 0}, dict.fromkeys(night.BY_NAME, night.FOUND)
    assert night.check(path, commands) == night.UNFINISHED
    passed = {"code": "code", "runs": 1, "outcomes": outcomes, "commands": commands, "is_finished": True}
    Progress(first_seed=0, **passed | flaw).save(path)
    assert bool(night.check(path, commands)) == bool(flaw)


def test_a_check_without_commands_is_refused(monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", ["night", "--check"])
    with pytest.raises(SystemExit, match="2"):
        night.main()
    assert "make night-check" in capsys.readouterr().err
