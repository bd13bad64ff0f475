"""After `set_expiry lift`, members show the same, and end only with their key."""

from functools import reduce
from itertools import permutations
from random import Random

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.cutoffs import COVER, LIFT, SET_EXPIRY
from crdtkv.crdt.entry import Entry
from tests.randomness import scaled


def after(entry, actor, now, expires_at, operation, *arguments):
    event = Event(Dot(actor, entry.context.highest(actor) + 1), now)
    delta = entry.delta(operation, [*arguments], event, None, expires_at, now)
    result = entry.merge(Entry.from_peer(delta.to_bytes(), entry.type_tag))
    assert not result.context.cloud
    return Entry.from_peer(result.to_bytes(), entry.type_tag)


def covered(entry, actor, now=60):
    result = after(entry, actor, now, None, COVER) if entry.needs_cover(now) else entry
    assert not result.needs_cover(now)
    return result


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


@pytest.mark.parametrize("actors", ["ab", "cd"])
def test_increments_count_once_whichever_nodes_lift_them(actors):
    entry = after(Entry.empty("board"), "a", 1, 100, "set", b"m", 1000)
    entry = after(after(entry, "a", 2, 100, "increment", b"m", 1, b"m", 2), "b", 3, 100, "increment", b"m", 10)
    sides = [after(lifted(entry, actor), actor, 60, None, "increment", b"m", 100) for actor in actors]
    [merged] = {one.merge(two).merge(three) for one, two, three in permutations([entry, *sides])}
    assert merged.state_at(999).score_of(b"m") == 1213


def test_a_lifted_field_stays_older_than_a_concurrent_put():
    entry = after(Entry.empty("map"), "a", 1, 100, "update", ["register", b"f"], "put", b"old")
    merged = lifted(entry, "a").merge(after(entry, "b", 2, None, "update", ["register", b"f"], "put", b"new"))
    [field] = merged.state_at(999).fields.values()
    assert max(field.versions, key=lambda one: one.timestamp).value == b"new"


WRITES = {
    "set": lambda name: [("add", name), ("remove", name)],
    "board": lambda name: [("increment", name, 1), ("set", name, 7), ("remove", name)],
    "map": lambda name: [
        ("update", ["counter", name], "increment", 1),
        ("update", ["register", name], "put", b"v"),
        ("update", [], "remove", name),
    ],
}


@pytest.mark.parametrize("type_tag", WRITES)
def test_a_concurrent_removal_wins(type_tag):
    *writes, removal = WRITES[type_tag](b"m")
    entry = reduce(lambda entry, write: after(entry, "a", 1, 100, *write), writes, Entry.empty(type_tag))
    for step in (removal, ["delete"]):
        assert lifted(entry, "a").merge(after(entry, "b", 50, None, *step)).is_tombstone


@pytest.mark.parametrize("size", [2, 70])
@pytest.mark.parametrize("type_tag", WRITES)
def test_a_lift_changes_no_value_and_replicas_converge(type_tag, size):
    first = Entry.empty(type_tag)
    for number in range(size):
        first = after(first, "a", 1, 100, *WRITES[type_tag](b"%d" % number)[0])
    for random in map(Random, range(scaled(12))):
        held = dict.fromkeys("abc", first)
        for now in range(2, 22):
            actor, other = random.sample("abc", 2)
            entry, end, draw = held[actor], now + random.choice((2, 5, 100)), random.random()
            if draw < 0.3:
                held[actor] = covered(entry.merge(held[other]), actor, now)
            elif draw < 0.5:
                held[actor] = after(entry, actor, now, end, SET_EXPIRY, LIFT)
                shown = entry.state_at(now)
                assert shown.is_empty or held[actor].state_at(end - 1).to_wire() == shown.to_wire()
                assert held[actor].merge(entry) == entry.merge(held[actor]) == held[actor]
            else:
                write = random.choice(WRITES[type_tag](b"%d" % random.randrange(3)))
                held[actor] = after(entry, actor, now, end, *write)
        assert len({reduce(Entry.merge, order) for order in permutations(held.values())}) == 1


@pytest.mark.parametrize("cutoff", [1000, None])
@pytest.mark.parametrize("writer", "ac")
@pytest.mark.parametrize(
    ("type_tag", "write"),
    [("counter", ("increment", 1)), *((tag, one) for tag in WRITES for one in WRITES[tag](b"m")[:-1])],
)
def test_a_concurrent_write_lasts_as_long_as_the_key(type_tag, write, writer, cutoff):
    entry = after(Entry.empty(type_tag), "a", 1, 100, *write)
    written = after(entry, writer, 50, 150, *write)
    merged = written.merge(after(entry, "b", 50, cutoff, SET_EXPIRY, LIFT))
    result = covered(merged, writer).merge(covered(merged, "b")).merge(written)
    assert result.state_at(999).to_wire() == written.state.to_wire()
    assert result.state_at(1000).is_empty == bool(cutoff)


def test_a_later_write_keeps_its_own_ttl_and_so_does_one_beside_a_plain_expiry():
    entry = after(Entry.empty("set"), "a", 1, None, "add", b"first")
    concurrent = after(entry, "a", 50, 150, "add", b"concurrent")
    later = after(lifted(entry, "b"), "b", 55, 150, "add", b"later")
    assert {*covered(later.merge(concurrent), "b").state_at(999).groups} == {b"first", b"concurrent"}
    assert covered(after(entry, "b", 50, 1000, SET_EXPIRY).merge(concurrent), "b").state_at(999).count == 1
