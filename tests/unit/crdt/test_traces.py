"""Pruning removes the traces of removed members, and changes no value, whatever is merged afterwards."""

import pytest

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.deltas import CLEAR, PRUNE
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.traces import lasting_removals, spent_slots
from crdtkv.errors import InvalidRequest

from .acting import act, everywhere

SCORED = act(Entry.empty("board"), ("a", 1), "increment", b"m", 5)
REMOVED = act(SCORED, ("b", 1), "remove", b"m")
PRUNED = act(REMOVED, ("a", 2), PRUNE, seen=CausalContext(cloud=spent_slots(REMOVED, "a")))


def test_only_its_actor_prunes_a_slot_and_only_when_it_is_reset():
    assert spent_slots(SCORED, "a") == spent_slots(REMOVED, "b") == []
    assert PRUNED.state.is_blank


def test_an_old_copy_does_not_bring_a_pruned_slot_back():
    concurrent = act(SCORED, ("c", 1), "increment", b"m", 1)
    assert everywhere(SCORED, PRUNED, concurrent).state.score_of(b"m") == 1


def test_an_old_reset_takes_nothing_from_an_increment_after_pruning():
    again = act(PRUNED, ("a", 3), "increment", b"m", 2)
    assert everywhere(again, act(SCORED, ("c", 1), "remove", b"m")).state.score_of(b"m") == 2


def test_a_removal_goes_with_the_adds_that_it_hides_unless_it_expires():
    added = act(Entry.empty("rwset"), ("a", 1), "add", b"m")
    lasting, brief = (act(Entry.empty("rwset"), ("b", 1), "remove", b"m", expires_at=at) for at in (None, 10))
    assert [sorted(dots) for dots in lasting_removals(everywhere(added, lasting))] == [[("a", 1), ("b", 1)]]
    assert lasting_removals(everywhere(added, brief)) == []


@pytest.mark.parametrize(
    ("type_tag", "write", "removal"),
    [
        ("rwset", ("add", b"m"), ("remove", b"m")),
        ("map", ("update", ["dwflag", b"f"], "enable"), ("update", ["dwflag", b"f"], "disable")),
    ],
)
def test_a_removal_that_ends_with_its_key_takes_no_write_along_that_outlasts_it(type_tag, write, removal):
    other = ("add", b"other") if type_tag == "rwset" else ("update", ["flag", b"other"], "enable")
    first = act(Entry.empty(type_tag), ("c", 1), *other)
    written, removed = act(first, ("a", 1), *write), act(first, ("b", 1), *removal)
    outlasted = everywhere(written, act(removed, ("b", 2), "set_expiry", expires_at=10))
    assert not outlasted.at(10).state.is_empty
    assert lasting_removals(outlasted) == []
    covered = act(everywhere(written, removed), ("b", 2), "set_expiry", expires_at=10)
    assert [sorted(dots) for dots in lasting_removals(covered)] == [[("a", 1), ("b", 1)]]


def test_a_key_with_a_value_cannot_be_cleared():
    with pytest.raises(InvalidRequest):
        act(SCORED, ("a", 2), CLEAR)
