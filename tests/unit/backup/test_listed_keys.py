from contextlib import closing
from pathlib import Path

from crdtkv.backup import listed_keys
from crdtkv.backup.listed_keys import ListedKeys, Unfinished, UnfinishedKeys
from crdtkv.config.loader import load
from crdtkv.ids import Key

CLUSTER = load(Path(__file__).parents[3] / "datacenters.yaml")


def repeated(directory, task):
    told = []
    ListedKeys(directory, CLUSTER, task, told.append).repeat()
    return told[1:]


def test_the_lines_of_a_killed_run_are_repeated_until_one_succeeds(tmp_path):
    told = []
    with closing(ListedKeys(tmp_path, CLUSTER, "task", told.append)) as listed:
        listed.add("a")
        listed.keep("b")
        assert (told, repeated(tmp_path, "task"), repeated(tmp_path, "other")) == (["a"], ["a", "b"], [])
    listed.forget()
    assert not [*tmp_path.iterdir()]


def test_a_line_that_cannot_be_kept_is_printed(tmp_path):
    (tmp_path / "file").touch()
    told = []
    ListedKeys(tmp_path / "file", CLUSTER, "task", told.append).keep("a")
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
