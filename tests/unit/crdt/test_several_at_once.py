"""One operation on several fields of a map, or on several members of a board."""

from typing import Any

import pytest

from crdtkv.client.codecs import CBOR
from crdtkv.client.map_changes import change_of
from crdtkv.client.values import value_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.registry import changes_several
from crdtkv.errors import InvalidRequest
from tests.unit.crdt.acting import act, everywhere

P, Q = b"\x61p", b"\x61q"


def do(on: Entry, actor: str, *operation: Any, **options: Any) -> Entry:
    after = act(on, (actor, on.context.highest(actor) + 1), *operation, **options)
    assert not after.context.cloud, "no counter is skipped"
    assert len(set(after.state.dots())) == len([*after.state.dots()]), "no two values share a dot"
    return Entry.from_peer(after.to_bytes(), after.type_tag)


def update(
    on: Entry, actor: str = "a", path: tuple[Any, ...] = (), expires_at: int | None = None, **changes: Any
) -> Entry:
    given = [changes.get(name) for name in ("put", "increment", "add", "remove")]
    operation, steps = change_of(*given, changes.get("delete", ()), CBOR)
    return do(on, actor, "update", [*path], operation, *steps, expires_at=expires_at)


USER = update(Entry.empty("map"), put={"name": "Ada", "city": "Rome"}, increment={"n": 5}, add={"tags": ["x", "y"]})


def test_removals_take_effect_before_writes() -> None:
    after = update(
        USER, put={"name": "Bo"}, increment={"n": 2}, add={"tags": ["z"]}, delete=["name", "n", "tags", "no"]
    )
    assert value_of(after.state, None) == {"name": "Bo", "city": "Rome", "n": 2, "tags": {"z"}}
    after = update(after, put={"n": "many"}, add={"tags": ["z", "w"]}, remove={"tags": ["z"]}, delete=["n"])
    assert value_of(after.state, None) == {"name": "Bo", "city": "Rome", "n": "many", "tags": {"z", "w"}}
    after = update(after, increment={"n": 1}, put={"last": 0}, delete=["n", "city"])  # the counter's slot restarts
    assert value_of(after.state, None) == {"name": "Bo", "n": 1, "tags": {"z", "w"}, "last": 0}


def test_each_field_merges_with_concurrent_changes_by_its_type() -> None:
    here = update(USER, "a", delete=["city", "tags"], increment={"n": 1})
    there = update(USER, "b", put={"city": "Oslo"}, increment={"n": 10}, add={"tags": ["y"]}, delete=["name"])
    assert value_of(everywhere(here, there).state, None) == {"city": "Oslo", "n": 16, "tags": {"y"}}


def test_a_nested_map_is_changed_and_nothing_beside_it() -> None:
    after = update(USER, path=("map", b"inner"), put={"name": 1, "other": 2})
    after = update(after, path=("map", b"inner"), delete=["name", "city"])
    assert value_of(after.state, None) == {**value_of(USER.state, None), "inner": {"other": 2}}
    assert update(USER, delete=["absent"]).state.to_wire() == USER.state.to_wire()


def test_a_time_to_live_does_not_shorten_the_life_of_earlier_increments() -> None:
    assert value_of(update(USER, put={"name": "Bo"}, expires_at=9).at(9).state, None).keys() == {"city", "n", "tags"}
    assert value_of(update(USER, increment={"n": 1}, expires_at=9).at(9).state, None)["n"] == 6


@pytest.mark.parametrize("path", [(), ("map", b"inner")])
def test_a_lasting_counter_does_not_prolong_the_other_changes_of_an_update(path: tuple[Any, ...]) -> None:
    before = update(Entry.empty("map"), path=path, increment={"n": 5, "reset": 5})
    changes = {"put": {"token": 1}, "increment": {"n": 1, "new": 1, "reset": 1}, "add": {"tags": ["x"]}}
    after = update(before, "a", path, 9, delete=["reset"], **changes)
    early, late = (value_of(after.at(now).state, None) for now in (8, 9))
    assert (early["inner"] if path else early) == {"token": 1, "n": 6, "new": 1, "reset": 1, "tags": {"x"}}
    assert (late["inner"] if path else late) == {"n": 6}


@pytest.mark.parametrize(
    "steps",
    [
        [],
        [7],
        [["counter", b"n", "increment", 1]] * 2,
        [["register", b"a", "put", P], ["counter", b"n", "increment", "one"]],
        [["", b"a", "put", P]],
        [["", [], "delete"]],
        [["map", b"a", "remove", b"b"]],
        [["lww", b"a", "touch"]],
    ],
)
def test_a_wrong_step_refuses_all(steps: list[Any]) -> None:
    for expires_at in (None, 9):
        with pytest.raises(InvalidRequest):
            do(USER, "a", "update", [], "batch", *steps, expires_at=expires_at)


@pytest.mark.parametrize(
    "changes", [{}, {"delete": "name"}, {"add": {"tags": "xy"}}, {"put": [1]}, {"increment": {"n": 0.5}}]
)
def test_wrong_arguments_are_refused_by_the_client(changes: dict[str, Any]) -> None:
    with pytest.raises(InvalidRequest):
        update(USER, **changes)


def test_scores_that_were_set_together_are_superseded_one_by_one() -> None:
    board = do(do(Entry.empty("board"), "a", "increment", P, 9), "a", "set", P, 1, Q, 2, P, 3)
    assert value_of(board.state, None) == {"p": 3, "q": 2}
    assert value_of(do(board, "b", "remove", P).state, None) == {"q": 2}
    concurrent = everywhere(do(board, "b", "remove", P, Q), do(board, "c", "increment", Q, 5))
    assert value_of(concurrent.state, None) == {"q": 5}
    for wrong in ((P, 1, Q, float("nan")), (P, 1, Q), (P, 1, 2, 3)):
        with pytest.raises(InvalidRequest):
            do(board, "a", "set", *wrong)


def test_a_section_is_removed_as_its_coordinator_sees_it() -> None:
    board = do(Entry.empty("board"), "a", "set", P, 1, Q, 2, b"\x61r", 3)
    assert value_of(do(board, "a", "remove", [2, float("inf"), None, -1]).state, None) == {"p": 1, "r": 3}
    concurrent = everywhere(do(board, "a", "remove", [0, 9, None, None]), do(board, "b", "set", P, 5))
    assert value_of(concurrent.state, None) == {"p": 5}
    for wrong in ([], [0, float("nan"), 0, 0], [0, 1, 0.5, 0]):
        with pytest.raises(InvalidRequest):
            do(board, "a", "remove", wrong)


@pytest.mark.parametrize(
    ("type_tag", "operation", "is_new"),
    [
        ("board", ["set", P, 1], False),
        ("board", ["set", P, 1, Q, 2], True),
        ("board", ["remove", P, Q], True),
        ("board", ["remove", [0, 1, None, None]], True),
        ("set", ["remove", P, Q], False),
        ("map", ["update", ["set", b"s"], "remove", P, Q], False),
        ("map", ["update", ["board", b"b"], "remove", P, Q], True),
        ("map", ["update", ["map", b"m"], "remove", b"a"], True),
        ("map", ["update", [], "batch", []], True),
    ],
)
def test_which_operations_wait_for_the_cluster_version(type_tag: str, operation: list[Any], is_new: bool) -> None:
    assert changes_several(type_tag, operation[0], operation[1:]) == is_new
