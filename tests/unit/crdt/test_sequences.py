"""A sequence has the effect of its steps one after the other, in one delta."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.queries import Query, answer
from crdtkv.crdt.sequences import STEPS_MAX
from crdtkv.errors import InvalidRequest
from tests.randomness import examples

NAMES, NUMBERS = (b"a", b"b"), (1, 5)
STEPS = {
    "counter": [["increment", number] for number in NUMBERS],
    "set": [[operation, name] for operation in ("add", "remove") for name in NAMES],
    "board": [[operation, name, 2] for operation in ("set", "increment") for name in NAMES] + [["remove", b"a"]],
    "map": [["update", ["counter", name], "increment", 1] for name in NAMES]
    + [["update", ["register", b"a"], "put", b"\x01"], ["update", [], "remove", b"a"]],
}


def written(entry, step, actor, now, expires_at=None):
    event = Event(Dot(actor, entry.context.highest(actor) + 1), now)
    return entry.merge(entry.delta(step[0], step[1:], event, None, expires_at, now))


@pytest.mark.parametrize("type_tag", STEPS)
@examples(40)
@given(data=st.data())
def test_a_sequence_equals_its_steps(type_tag, data):
    steps, ends = st.sampled_from([*STEPS[type_tag], ["delete"]]), st.sampled_from([None, 50, 500])
    entry = Entry.empty(type_tag)
    for step in data.draw(st.lists(steps | st.just(["set_expiry"]), max_size=5)):
        entry = written(entry, step, data.draw(st.sampled_from("xy")), 10, data.draw(ends))
    sequence = data.draw(st.lists(steps, min_size=1, max_size=5)) + data.draw(st.sampled_from([[], [["set_expiry"]]]))
    expires_at, apart = data.draw(st.sampled_from([None, 900])), entry
    for step in sequence:
        is_timed = step == ["set_expiry"] or sequence[-1] != ["set_expiry"]
        apart = written(apart, step, "x", 100, expires_at if is_timed else None)
    assert written(entry, ["sequence", *sequence], "x", 100, expires_at) == apart


@pytest.mark.parametrize(
    ("type_tag", "steps"),
    [
        ("set", []),
        ("set", [["delete"]] * (STEPS_MAX + 1)),
        ("set", [["set_expiry"], ["delete"]]),
        ("set", [["sequence", ["delete"]]]),
        ("set", [["prune"]]),
        ("set", [[], 1, [[]]]),
        ("set", [["add", b"a"], ["add", 1]]),
        ("register", [["delete"]]),
    ],
)
def test_a_malformed_sequence_is_refused(type_tag, steps):
    with pytest.raises(InvalidRequest):
        written(Entry.empty(type_tag), ["sequence", *steps], "x", 1)


def test_the_count_of_names_follows_the_changes_of_a_large_map():
    fields = [["register", b"%d" % number, "put", b"\x01"] for number in range(100)]
    entry, counts = written(Entry.empty("map"), ["update", [], "batch", *fields], "x", 1), []
    for step in (
        [["counter", b"7"], "increment", 1],
        [["counter", b"new"], "increment", 1],
        [["register", b"7"], "delete"],
        [[], "remove", b"7"],
    ):
        entry = written(entry, ["update", *step], "x", 2)
        counts.append(answer(entry, Query((), "names", ()), 3))
    assert counts == [100, 101, 101, 100]
