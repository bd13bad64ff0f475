"""A restore continues after the pages that are done without a gap, and only in the very same cluster."""

from dataclasses import replace
from pathlib import Path

import pytest

from crdtkv.backup.restore_progress import RestoreProgress
from tests.unit.node.several_nodes import config

TOPOLOGY = config().first_topology("eu")
RUNNING = {"eu-1": ("a", 100.0), "eu-2": ("b", 100.0)}


def start_of(directory: Path, what: str = "nightly", topology=TOPOLOGY, resumes: bool = True, nodes=RUNNING) -> bytes:
    return RestoreProgress(directory, what, print, resumes).begin([topology], {}, {"eu": nodes})


def interrupted(directory: Path, *done: int, failed: int = -1) -> tuple[RestoreProgress, list[str]]:
    told: list[str] = []
    progress = RestoreProgress(directory, "nightly", told.append)
    progress.begin([TOPOLOGY], {}, {"eu": RUNNING})
    for _ in range(4):
        progress.page_begun()
    for number in done:
        progress.page_done(number, bytes([number + 1]) * 8, number == failed)
    progress.save()
    return progress, told


@pytest.mark.parametrize(("done", "failed", "pages"), [((1, 0, 3), -1, 2), ((1, 2), -1, 0), ((0, 1, 2, 3), 1, 1)])
def test_it_continues_at_the_first_page_that_is_unfinished_or_has_failed(tmp_path, done, failed, pages) -> None:
    interrupted(tmp_path, *done, failed=failed)
    assert start_of(tmp_path) == (bytes([pages]) * 8 if pages else b"")


@pytest.mark.parametrize(
    "other",
    [
        {"what": "weekly"},
        {"topology": TOPOLOGY.with_node(replace(TOPOLOGY.nodes[0], incarnation="7"))},
        {"resumes": False},
        {"nodes": {"eu-1": ("a2", 200.0), "eu-2": ("b2", 200.0)}},
    ],
    ids=["another backup", "another disk", "restart", "perhaps rolled back"],
)
def test_anything_else_starts_over(tmp_path, other) -> None:
    interrupted(tmp_path, 0)
    assert start_of(tmp_path, **other) == b""


@pytest.mark.parametrize("witness", [("b", 200.0), ("b2", 100.5)], ids=["proven start", "same process"])
def test_one_witness_rules_out_a_rollback(tmp_path, witness) -> None:
    interrupted(tmp_path, 0)
    assert start_of(tmp_path, nodes={"eu-1": ("a2", 200.0), "eu-2": witness}) == b"\1" * 8


def test_a_finished_restore_leaves_nothing(tmp_path) -> None:
    interrupted(tmp_path, 0)[0].finish()
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"target": 1}'])
def test_a_damaged_file_is_ignored(tmp_path, text) -> None:
    interrupted(tmp_path, 0)
    next(tmp_path.iterdir()).write_text(text)
    assert start_of(tmp_path) == b""


def test_a_directory_that_cannot_be_written_is_reported_once(tmp_path) -> None:
    (tmp_path / "file").touch()
    progress, told = interrupted(tmp_path / "file" / "restores", 0)
    progress.save()
    assert ["XDG_STATE_HOME" in line for line in told] == [True]
