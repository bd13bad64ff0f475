"""After `set_expiry lift`, members show the same, and end only with their key."""

from itertools import permutations

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.cutoffs import LIFT, SET_EXPIRY
from crdtkv.crdt.entry import Entry


def after(entry, actor, now, expires_at, operation, *arguments):
    event = Event(Dot(actor, entry.context.highest(actor) + 1), now)
    delta = entry.delta(operation, [*arguments], event, None, expires_at, now)
    result = entry.merge(Entry.from_peer(delta.to_bytes(), entry.type_tag))
    assert not result.context.cloud
    return Entry.from_peer(result.to_bytes(), entry.type_tag)


def lifted(entry, actor, now=50):
    return after(entry, actor, now, 1000, SET_EXPIRY, LIFT)


@pytest.mark.parametrize("size", [2, 300])
@pytest.mark.parametrize("cutoff", [None, 500])
def test_live_members_last_as_long_as_the_key_and_expired_ones_stay_away(size, cutoff):
    entry = after(Entry.empty("set"), "a", 1, 20, "add", b"gone")
    entry = after(entry, "a", 2, cutoff, SET_EXPIRY)
    entry = after(entry, "a", 3, 100, "add", *[b"%d" % number for number in range(size)])
    result = entry.merge(lifted(entry, "b"))
    assert [result.state_at(now).count for now in (50, 999, 1000)] == [size, size, 0]


def test_an_expired_key_stays_expired():
    entry = after(after(Entry.empty("set"), "a", 1, 100, "add", b"m"), "a", 2, 20, SET_EXPIRY)
    assert lifted(entry, "a").state_at(50).is_empty


def test_increments_count_once_if_both_of_their_nodes_lift_them():
    entry = after(Entry.empty("board"), "a", 1, 100, "set", b"m", 1000)
    entry = after(after(entry, "a", 2, 100, "increment", b"m", 1, b"m", 2), "b", 3, 100, "increment", b"m", 10)
    sides = [after(lifted(entry, actor), actor, 60, None, "increment", b"m", 100) for actor in "ab"]
    [merged] = {one.merge(two).merge(three) for one, two, three in permutations([entry, *sides])}
    assert merged.state_at(999).score_of(b"m") == 1213


def test_a_lifted_field_stays_older_than_a_concurrent_put():
    entry = after(Entry.empty("map"), "a", 1, 100, "update", ["register", b"f"], "put", b"old")
    merged = lifted(entry, "a").merge(after(entry, "b", 2, None, "update", ["register", b"f"], "put", b"new"))
    [field] = merged.state_at(999).fields.values()
    assert max(field.versions, key=lambda one: one.timestamp).value == b"new"
