"""Which of the checkpoints on the nodes' disks is `latest`."""

import json
import shutil
import time
from contextlib import closing
from itertools import permutations

import pytest

from crdtkv.backup.backup_files import backup_in
from crdtkv.server.backups import ABOUT, Backups
from crdtkv.storage.identity import Owner
from crdtkv.storage.rocks import RocksStore
from crdtkv.wire.client_messages import BackupRequest


def back_up(directory, name, hours):
    """Make a copy on each node of `hours`, whose clock shows that time."""
    for node, hour in hours.items():
        (directory / node).mkdir(exist_ok=True)
        with closing(RocksStore(directory / node / "db")) as store:
            correction_ms = round(1000 * (3600 * hour - time.time()))
            backups = Backups(directory / node, store, Owner("main", "eu", node), lambda ms=correction_ms: ms)
            backups.carry_out(BackupRequest(1, "create", name))


def take_away(directory, name):
    """Move a checkpoint off the disk of n1."""
    (directory / "n1" / "backups" / name).rename(directory / f"copy-of-{name}")


def latest_in(directory, warn=pytest.fail):
    with closing(backup_in([directory], "latest", warn=warn)) as backup:
        return backup.nodes[0].name


@pytest.mark.parametrize("names", [("a", "b"), ("b", "a")])
@pytest.mark.parametrize(
    ("older", "newer"),
    [
        pytest.param({"n1": 9}, {"n1": 2}, id="the only clock was fast"),
        pytest.param({"n1": 9, "n2": 1, "n3": 1}, {"n1": 2, "n2": 2, "n3": 2}, id="one clock was fast"),
        pytest.param({"n1": 9, "n2": 1}, {"n2": 2, "n3": 2}, id="the node with the fast clock is down"),
        pytest.param({"n1": 5, "n2": 5}, {"n1": 1, "n2": 6}, id="one clock is slow"),
    ],
)
def test_a_wrong_clock_does_not_make_an_older_checkpoint_the_latest(tmp_path, names, older, newer):
    back_up(tmp_path, names[0], older)
    back_up(tmp_path, names[1], newer)
    assert latest_in(tmp_path) == names[1]


@pytest.mark.parametrize(
    ("older", "newer", "chosen", "other"),
    [
        pytest.param({"n1": 9, "n2": 5, "n3": 5}, {"n4": 6}, "newer", "older", id="one clock was fast"),
        pytest.param({"n1": 5}, {"n2": 1, "n3": 1, "n4": 6}, "older", "newer", id="most clocks are slow"),
        pytest.param({"n1": 5}, {"n2": 1, "n3": 6}, "older", "newer", id="one of two clocks is slow"),
    ],
)
def test_dates_that_disagree_are_reported_if_no_node_has_both_checkpoints(tmp_path, older, newer, chosen, other):
    back_up(tmp_path, "older", older)
    back_up(tmp_path, "newer", newer)
    warnings = []
    assert latest_in(tmp_path, warnings.append) == chosen
    advice = f"so it may have newer data: to read it, pass --name {other}"
    assert warnings == [f"a copy of {other} has a later date than one of {chosen}, {advice}"]


@pytest.mark.parametrize("others", [["n1"], ["n1", "n2"]])
def test_a_copy_that_was_added_later_does_not_make_its_checkpoint_the_latest(tmp_path, others):
    back_up(tmp_path, "older", dict.fromkeys(others, 1))
    back_up(tmp_path, "newer", dict.fromkeys([*others, "late"], 1.2))
    back_up(tmp_path, "older", {"late": 1.4})
    warnings = []
    assert latest_in(tmp_path, warnings.append) == "newer"
    assert warnings == ["some nodes made older after newer, so it may have newer data: to read it, pass --name older"]


@pytest.mark.parametrize("names", list(permutations("abc")))
def test_the_order_holds_across_nodes(tmp_path, names):
    for name, hours in zip(names, [{"n1": 9}, {"n1": 2, "n2": 2}, {"n2": 3}], strict=True):
        back_up(tmp_path, name, hours)
    assert latest_in(tmp_path) == names[-1]


def test_a_wrong_date_does_not_pass_to_later_checkpoints(tmp_path):
    back_up(tmp_path, "misdated", {"n1": 9})
    back_up(tmp_path, "older", {"n1": 2})
    take_away(tmp_path, "misdated")
    take_away(tmp_path, "older")
    back_up(tmp_path, "newer", {"n1": 3})
    assert latest_in(tmp_path) == "newer"


@pytest.mark.parametrize("is_taken_away", [False, True])
@pytest.mark.parametrize("stale", [[], ["n2"], ["n2", "n3"]])
def test_a_reused_name_is_a_new_checkpoint_even_if_other_nodes_keep_the_old_one(tmp_path, stale, is_taken_away):
    back_up(tmp_path, "nightly", dict.fromkeys(["n1", *stale], 1))
    back_up(tmp_path, "weekly", dict.fromkeys(["n1", *stale], 2))
    if is_taken_away:
        take_away(tmp_path, "weekly")
    shutil.rmtree(tmp_path / "n1" / "backups" / "nightly")
    back_up(tmp_path, "nightly", {"n1": 3})
    warnings = []
    assert latest_in(tmp_path, warnings.append) == "nightly"
    assert len(warnings) == bool(stale)


@pytest.mark.parametrize("damage", ["[]", "{", "[" * 200_000], ids=["a list", "cut short", "nested"])
def test_a_damaged_copy_is_reported_and_does_not_stop_later_checkpoints(tmp_path, damage):
    back_up(tmp_path, "damaged", {"n1": 1})
    file = tmp_path / "n1" / "backups" / "damaged" / "n1" / ABOUT
    file.write_text(damage)
    back_up(tmp_path, "intact", {"n1": 2})
    warnings = []
    assert latest_in(tmp_path, warnings.append) == "intact"
    assert [warning.split(": ")[0] for warning in warnings] == [str(file)]


@pytest.mark.parametrize("date", [float("inf"), float("nan"), 1e18])
def test_a_copy_with_an_impossible_date_is_damaged(tmp_path, date):
    back_up(tmp_path, "damaged", {"n1": 1})
    back_up(tmp_path, "intact", {"n1": 2})
    file = tmp_path / "n1" / "backups" / "damaged" / "n1" / ABOUT
    file.write_text(json.dumps(json.loads(file.read_text()) | {"made_at_s": date, "period_ms": [date, date]}))
    warnings = []
    assert latest_in(tmp_path, warnings.append) == "intact"
    assert [warning.split(": ")[0] for warning in warnings] == [str(file)]


def test_checkpoints_of_earlier_releases_are_ordered_by_date_even_with_one_slow_clock(tmp_path):
    back_up(tmp_path, "older", {"n1": 5, "n2": 5})
    back_up(tmp_path, "newer", {"n1": 1, "n2": 6})
    for file in tmp_path.rglob(ABOUT):
        about = json.loads(file.read_text())
        del about["follows"]
        file.write_text(json.dumps(about))
    warnings = []
    assert latest_in(tmp_path, warnings.append) == "newer"
    assert [warning.split()[-1] for warning in warnings] == ["older"]
