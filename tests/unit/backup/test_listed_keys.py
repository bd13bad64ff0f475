from contextlib import closing
from pathlib import Path

from crdtkv.backup.listed_keys import ListedKeys
from crdtkv.config.loader import load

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
