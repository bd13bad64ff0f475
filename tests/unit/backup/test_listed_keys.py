from contextlib import closing
from pathlib import Path

import pytest

from crdtkv.backup import listed_keys
from crdtkv.backup.listed_keys import ListedKeys, Unfinished, UnfinishedKeys
from crdtkv.config.loader import load
from crdtkv.ids import Key

CLUSTER = load(Path(__file__).parents[3] / "datacenters.yaml")


def repeated(directory, command, selection):
    told = []
    (listed := ListedKeys(directory, CLUSTER, command, selection, told.append)).repeat()
    return listed, told[1:]


@pytest.mark.parametrize("selection", ["all", "carts"])
def test_the_lines_of_a_killed_run_are_repeated_until_one_succeeds(tmp_path, selection):
    told = []
    with closing(ListedKeys(tmp_path, CLUSTER, "restore", "all", told.append)) as listed:
        listed.add("a")
        listed.keep("b")
        beside, lines = repeated(tmp_path, "restore", "orders")
        beside.forget()
    assert (told, lines, repeated(tmp_path, "undelete", "all")[1]) == (["a"], [], [])
    listed, lines = repeated(tmp_path, "restore", selection)
    listed.forget()
    assert (lines, [*tmp_path.iterdir()]) == (["a", "b"], [])


def test_a_line_that_cannot_be_kept_is_printed(tmp_path):
    (tmp_path / "file").touch()
    told = []
    ListedKeys(tmp_path / "file", CLUSTER, "restore", "all", told.append).keep("a")
    assert told == ["a"]


def test_the_file_of_unfinished_keys_keeps_only_their_last_states(tmp_path, monkeypatch):
    monkeypatch.setattr(listed_keys, "OUTDATED_LINES_MAX", 10)
    keys = [Key("carts", "set", b"%d \n" % number) for number in range(100)]
    with closing(UnfinishedKeys(tmp_path, CLUSTER, "task")) as first:
        for number, key in enumerate(keys):
            first.note(key, Unfinished(number, True))
            first.note(key, None if number % 40 else Unfinished(number, False))
        first.note(keys[1], Unfinished(7, True))
    (file,) = tmp_path.iterdir()
    assert len(file.read_text().splitlines()) <= 14
    with file.open("a") as torn:
        torn.write("31200a 7 wh")
    second = UnfinishedKeys(tmp_path, CLUSTER, "task")
    assert [*filter(None, map(second.get, keys))] == [(0, False), (7, True), (40, False), (80, False)]
