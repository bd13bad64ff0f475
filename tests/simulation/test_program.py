"""The program `python -m crdtkv.sim`."""

import json
import subprocess
import sys
from dataclasses import replace

import pytest

from crdtkv.sim.__main__ import main
from crdtkv.sim.plan.fault_classes import AT_LARGE, CLASSES, class_in_turn
from crdtkv.sim.plan.plan import Plan

from .planted_in_group_commit import released_before_its_own_commit
from .scripts import call, script


@pytest.fixture
def run(monkeypatch, capsys):
    """Run the program in this process, where every seed draws the same short script."""
    plan = script(call(0, "put", "x"), call(0.1, "get"))
    monkeypatch.setattr(Plan, "draw", lambda seed, name="": replace(plan, seed=seed, fault_class=name))

    def run(*arguments):
        monkeypatch.setattr(sys, "argv", ["sim", *arguments])
        try:
            status = main()
        except SystemExit as stopped:
            status = stopped.code
        return subprocess.CompletedProcess(arguments, status, *capsys.readouterr())

    return run


def test_one_run_ends_in_one_line(run):
    done = run("3")
    assert done.returncode == 0
    assert done.stdout.startswith("seed 3: ")
    assert len(done.stdout.splitlines()) == 1


def test_a_trace_reads_like_the_protocol(run):
    text = run("3", "--trace").stdout
    for part in (" * everything heals", "MutateRequest(", "WriteReplica", " final "):
        assert part in text


@pytest.mark.long
def test_many_runs_over_two_processes_end_in_their_sum_and_what_they_reached():
    command = [sys.executable, "-m", "crdtkv.sim", "--seeds", "2..4", "--jobs", "2", "--coverage"]
    output = subprocess.check_output(command, text=True)
    assert output.startswith("2 runs, ")
    assert "a quorum read wrote back to a replica that lacked something" in output


def test_a_run_of_a_class_of_faults_is_named_by_both_its_class_and_its_seed(run):
    done = run("3", "--class", "disks")
    assert done.returncode == 0
    assert done.stdout.startswith("seed 3 --class disks: ")


def test_all_classes_take_turns_and_are_counted(run):
    done = run("--seeds", "3..8", "--class", "each")
    assert done.returncode == 0
    for seed in range(3, 8):
        assert CLASSES.get(class_in_turn(seed), AT_LARGE).about in done.stdout


@pytest.mark.interpreted
def test_a_failure_names_seed_faults_and_replay_and_is_cut_down(run, tmp_path):
    saved = str(tmp_path / "plan.json")
    with released_before_its_own_commit():
        many = run("--seeds", "1..3")
        assert many.returncode == 1
        assert "seed 2 FAILED\n  durability: " in many.stdout
        assert "replay: python -m crdtkv.sim 2 --trace" in many.stdout
        shrunk = run("2", "--shrink", "--save", saved)
        assert shrunk.returncode == 1
        assert "The smallest run found" in shrunk.stdout
        assert run("--plan", saved).returncode == 1
    assert run("--plan", saved).returncode == 0


def test_a_history_is_stored_and_checked_by_the_same_checkers(run, tmp_path):
    file = tmp_path / "history.jsonl"
    assert run("5", "--history", str(file)).returncode == 0
    assert all(json.loads(line)["client"] for line in file.read_text().splitlines())
    checked = subprocess.run(
        [sys.executable, "-m", "crdtkv.checking", str(file)], capture_output=True, text=True, check=False
    )
    assert checked.stdout.endswith("0 violations\n")


@pytest.mark.parametrize(
    "arguments",
    [
        [],
        ["1", "--seeds", "0..2"],
        ["--seeds", "5"],
        ["--seeds", "a..b"],
        ["1", "--jobs", "0"],
        ["x"],
        ["1", "--class", "x"],
        ["--plan", "x", "--class", "disks"],
    ],
)
def test_wrong_arguments_are_reported_in_one_line_and_exits_with_2(run, arguments):
    done = run(*arguments)
    assert done.returncode == 2
    assert done.stderr.splitlines()[-1].startswith("python -m crdtkv.sim: error: ")


def test_a_plan_that_is_missing_or_no_plan_is_reported_in_one_line(run, tmp_path):
    junk = tmp_path / "junk.json"
    junk.write_text("{}")
    for file in (tmp_path / "absent.json", junk):
        done = run("--plan", str(file))
        assert done.returncode == 2
        assert len(done.stderr.splitlines()) == 1
