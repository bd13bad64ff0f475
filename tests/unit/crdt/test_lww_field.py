"""An `lww` field keeps its concurrent versions, so that pruning its delete does not make the order of merges matter."""

import pytest

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.deltas import PRUNE, VOID
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.lww_field import LwwField
from crdtkv.crdt.traces import lasting_removals
from crdtkv.errors import InvalidRequest
from crdtkv.sim.world.shown import values_of

F, G = ["lww", b"f"], ["lww", b"g"]
EMPTY = Entry.empty("map")


def after(entry, actor, timestamp, operation, *arguments, dots=None, is_old=False):
    event = Event(Dot(actor, entry.context.highest(actor) + 1), timestamp, not is_old)
    return entry.merge(entry.delta(operation, [*arguments], event, dots and CausalContext(cloud=dots)))


def pruned(entry):
    return after(entry, "p", 99, PRUNE, dots=[dot for dots in lasting_removals(entry) for dot in dots])


PUT = after(EMPTY, "a", 5, "update", F, "put", b"v")
DELETED = after(EMPTY, "b", 10, "update", F, "delete")


def test_a_put_that_arrives_after_the_prune_survives_in_every_order():
    late = pruned(DELETED)
    assert PUT.merge(DELETED).is_tombstone
    assert PUT.merge(DELETED).merge(late) == PUT.merge(late).merge(DELETED)
    assert values_of(PUT.merge(late).state) == values_of(PUT.state)


def test_a_put_that_lost_before_the_prune_does_not_come_back():
    assert pruned(PUT.merge(DELETED)).merge(PUT).merge(DELETED).state.is_blank


def test_a_put_after_the_prune_wins_even_with_a_slow_clock():
    again = after(pruned(DELETED), "c", 1, "update", F, "put", b"v")
    assert values_of(DELETED.merge(again).state) == values_of(PUT.state)


def test_a_voided_put_still_hides_an_older_one():
    newer = after(EMPTY, "b", 10, "update", F, "put", b"w")
    assert after(newer, "b", 20, VOID, dots=[Dot("b", 1)]).merge(newer).merge(PUT).is_tombstone


def test_a_field_from_before_the_upgrade_stays_plain_and_is_never_pruned():
    deleted = after(after(EMPTY, "a", 5, "update", F, "put", b"v", is_old=True), "b", 10, "update", F, "delete")
    assert not deleted.has_newer_form
    assert (
        lasting_removals(deleted) == lasting_removals(deleted.merge(after(EMPTY, "c", 20, "update", F, "delete"))) == []
    )


def test_the_delete_of_a_map_gives_each_field_a_dot_and_deletes_none_twice():
    deleted = after(after(PUT, "a", 6, "update", ["map", b"in", *G], "put", b"v"), "b", 10, "delete")
    assert sorted(lasting_removals(deleted)) == [[("b", 2)], [("b", 3)]]
    assert after(deleted, "b", 20, "delete").state.to_wire() == deleted.state.to_wire()


def test_the_stored_form_is_fixed():
    wire = [[1, "a", 1, b"old"], ["b", 1, 2, b"v", "c", 1, 3, None, "d", 1, 4, 0]]
    field = LwwField.from_wire(wire)
    assert [tuple(one) for one in field.versions.values()] == [(2, b"v", False), (3, None, True), (4, None, False)]
    assert field.to_wire() == wire


@pytest.mark.parametrize(
    "wire",
    [
        [[], []],
        [[], ["a", 1, 0, b"v"]],
        [[], ["a", 1, 1, False]],
        [[], ["a", 1, 1, "v"]],
        [[1, "a", 1, None], ["a", 1, 1, None]],
        [None, ["a", 1, 1, None]],
    ],
)
def test_a_malformed_field_is_refused(wire):
    with pytest.raises(InvalidRequest):
        LwwField.from_wire(wire)
