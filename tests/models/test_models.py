"""Spin explores the models in `specs/`: each holds with all of its rules, and fails without any one of them."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
#: REVERSE tries the steps of the first round first, which finds counterexamples sooner. MEMLIM is in MiB.
SEARCH = ["-DSAFETY", "-DNOREDUCE", "-DREVERSE", "-DPRINTF", "-DMEMLIM=2048"]
#: Stops a search whose state space has exploded; it is no budget.
TIMEOUT_S = 900

CONDITIONAL, TENTATIVE = "conditional_writes", "tentative_writes"
CHANGING, FIXED = "CHANGING_RING", "FIXED_RING"
COLLECTION, LOST_DISK, OLD_DISK, REVIVED = "tombstone_collection", "LOST_DISK", "OLD_DISK", "stays_deleted"
TWICE, REFUSED, LOST = "at_most_once", "never_refused_yet_applied", "never_lost"

#: By model and scenario: the outcomes that only the other scenario reaches.
UNREACHED = {
    (CONDITIONAL, CHANGING): {"a replica is in doubt"},
    (CONDITIONAL, FIXED): {"the new ring recovers a proposal"},
    (TENTATIVE, CHANGING): {"a retry starts afresh although two replicas are in doubt"},
    (TENTATIVE, FIXED): set(),
    (COLLECTION, LOST_DISK): set(),
    (COLLECTION, OLD_DISK): set(),
}

#: Each rule, with a scenario that needs it and the property that fails first without it.
RULES = [
    (CONDITIONAL, "PROMISE", CHANGING, TWICE),
    (CONDITIONAL, "RECOVERY", CHANGING, LOST),
    (CONDITIONAL, "FSYNC", CHANGING, LOST),
    (CONDITIONAL, "SAME_EPOCH", CHANGING, LOST),
    (CONDITIONAL, "JOINT_QUORUM", CHANGING, TWICE),
    (CONDITIONAL, "INHERIT", CHANGING, LOST),
    (CONDITIONAL, "COMPARISON", CHANGING, LOST),
    (CONDITIONAL, "INHERIT_FIRST", CHANGING, LOST),
    (CONDITIONAL, "RECORD", CHANGING, TWICE),
    (CONDITIONAL, "TENURE", CHANGING, TWICE),
    (CONDITIONAL, "NEW_TENURE", CHANGING, TWICE),
    (CONDITIONAL, "FENCE", CHANGING, REFUSED),
    (CONDITIONAL, "CARRY", FIXED, TWICE),
    (CONDITIONAL, "DOUBT", FIXED, TWICE),
    (CONDITIONAL, "OUTRANK", FIXED, REFUSED),
    (TENTATIVE, "TENTATIVE", CHANGING, TWICE),
    (TENTATIVE, "RECORD", CHANGING, TWICE),
    (TENTATIVE, "SEARCH_FENCE", CHANGING, TWICE),
    (TENTATIVE, "FENCED_START", CHANGING, TWICE),
    (TENTATIVE, "FENCED_OFFER", CHANGING, TWICE),
    (TENTATIVE, "DURABLE_FENCE", CHANGING, TWICE),
    (TENTATIVE, "IN_DOUBT", CHANGING, TWICE),
    (TENTATIVE, "LASTING_DOUBT", CHANGING, TWICE),
    (TENTATIVE, "SETTLE_FENCE", CHANGING, TWICE),
    (TENTATIVE, "NOTE", CHANGING, TWICE),
    (TENTATIVE, "FORGETFUL", CHANGING, TWICE),
    (TENTATIVE, "ALL_BUT_ONE", CHANGING, TWICE),
    (TENTATIVE, "EVERY_HOME", CHANGING, TWICE),
    (TENTATIVE, "SAME_RING", CHANGING, TWICE),
    (TENTATIVE, "ASK_TRIED", CHANGING, TWICE),
    (TENTATIVE, "EXPIRY", CHANGING, TWICE),
    (TENTATIVE, "TIMEOUT", CHANGING, REFUSED),
    (TENTATIVE, "VERDICT", CHANGING, REFUSED),
    (COLLECTION, "ALL_NODES", LOST_DISK, REVIVED),
    (COLLECTION, "BASIS", LOST_DISK, REVIVED),
    (COLLECTION, "FIRST_WAIT", LOST_DISK, REVIVED),
    (COLLECTION, "FENCES", LOST_DISK, REVIVED),
    (COLLECTION, "SECOND_WAIT", LOST_DISK, REVIVED),
    (COLLECTION, "ERA", LOST_DISK, REVIVED),
    (COLLECTION, "DIGEST", LOST_DISK, REVIVED),
    (COLLECTION, "HINT", LOST_DISK, REVIVED),
    (COLLECTION, "DEPARTURE", LOST_DISK, REVIVED),
    (COLLECTION, "RECHECK", LOST_DISK, "drops_only_tombstones"),
    (COLLECTION, "HORIZON", OLD_DISK, REVIVED),
]


def text_of(model: str) -> str:
    return (ROOT / "specs" / f"{model}.pml").read_text()


def explore(directory: Path, model: str, *flags: str, optimization: str) -> str:
    """Return the report of a search that stores every state, and stops at the first violation."""
    assert shutil.which("spin"), "the models need Spin: apt-get install spin"
    shutil.copy(ROOT / "specs" / f"{model}.pml", directory)
    for command in (
        ["spin", *[f"-D{flag}" for flag in flags], "-a", f"{model}.pml"],
        ["gcc", optimization, "-w", *SEARCH, "-o", "pan", "pan.c"],
        ["./pan", "-E", "-n", "-w22"],  # -E: any message may be lost, so a run may end anywhere
    ):
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize(("model", "scenario"), UNREACHED)
def test_a_model_holds_in_every_state_and_reaches_its_outcomes(tmp_path, model, scenario):
    report = explore(tmp_path, model, scenario, optimization="-O1")
    assert "Full statespace search" in report, report
    assert "errors: 0" in report, report
    assert not re.search("not completed|too small|MEMLIM|out of memory", report), report
    outcomes = set(re.findall(r'OUTCOME\("(.*?)"\)', text_of(model)))
    assert outcomes
    assert outcomes - set(report.splitlines()) == UNREACHED[model, scenario]
    print(model, scenario, *re.findall(r"\d+ states, stored", report))


@pytest.mark.parametrize(("model", "rule", "scenario", "violated"), RULES)
def test_a_model_fails_without_a_rule(tmp_path, model, rule, scenario, violated):
    report = explore(tmp_path, model, scenario, f"NO_{rule}", optimization="-O0")
    assert re.findall(r"assertion violated (\w+)", report) == [violated], report


@pytest.mark.parametrize("model", [CONDITIONAL, TENTATIVE, COLLECTION])
def test_every_rule_is_tested_and_names_a_function_of_the_product(model):
    text = text_of(model)
    cited = re.findall(r"/\* ([A-Z_]+): [^*]*\(([\w./]+\.py), (\w+)\)", text)
    tested = {rule for one, rule, _, _ in RULES if one == model}
    assert set(re.findall(r"#ifn?def NO_(\w+)", text)) == {rule for rule, _, _ in cited} == tested
    for rule, path, function in cited:
        assert f"def {function}(" in (ROOT / "crdtkv" / "node" / path).read_text(), rule
