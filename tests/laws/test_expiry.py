"""An expired value is invisible on all replicas at one time, whatever was merged with what; and no other value is.

A bounded counter takes no part: rights do not expire, and nodes refuse a time to live for them.
"""

from itertools import combinations
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdtkv.causality.dot import Dot
from crdtkv.checking.specification.types import SPECIFICATIONS
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry, may_expire
from crdtkv.crdt.registry import TYPES
from crdtkv.crdt.visibility import certain_end, is_visible_at, seen_at, unless_tombstone
from crdtkv.sim.world.shown import values_of
from tests.laws.histories import History, histories
from tests.laws.law_book import LawBook
from tests.laws.specifications import expected
from tests.randomness import examples

EXPIRING = sorted(set(TYPES) - {"bcounter"})
laws, expiring_laws = LawBook(), LawBook()
every_type = pytest.mark.parametrize("type_tag", sorted(TYPES))
every_expiring_type = pytest.mark.parametrize("type_tag", EXPIRING)
#: Types whose elements expire one by one: to expire is to be deleted by somebody who saw nothing else.
DOTTED = ("register", "set", "rwset", "gset", "flag", "dwflag")


def end_of(history: History) -> int:
    """Return a time after all expiries."""
    return max(history.expiries.values(), default=1)


def moments(entry: Entry) -> list[int]:
    """Return the times at which something changes, and those right before and after."""
    return sorted({0, 2**63 - 1, *(at + more for at in entry.expiries.values() for more in (-1, 0, 1))})


@pytest.mark.long
@every_expiring_type
@examples(30)
@given(data=st.data())
def test_where_everything_expires_nothing_is_seen_at_the_end(type_tag: str, data: st.DataObject) -> None:
    history: History = data.draw(histories(type_tag, everything_expires=True))
    end = end_of(history)
    for entry in history.entries:
        assert entry.at(end).is_tombstone
    for one, other in combinations(history.entries[-6:], 2):
        assert one.merge(other).at(end).is_tombstone


@expiring_laws.add
def nothing_that_has_expired_is_left_in_what_a_reader_sees(history: History, random: Random) -> None:
    now = random.choice(sorted(history.expiries.values()) or [1])
    over = frozenset(dot for dot, expires_at in history.expiries.items() if expires_at <= now)
    if not SPECIFICATIONS[history.type_tag].is_collection:  # `set_expiry` replaces the time to live of a single value
        over = over.difference(*(one.held for one in history.operations.values() if one.name == "set_expiry"))
    for one, other in combinations(history.entries[-6:], 2):
        for entry in (one, other, one.merge(other)):
            seen = entry.at(now)
            # To take away what has expired once more takes nothing away.
            assert _shown(seen) == _shown(Entry(seen.state.without(over), seen.context))
            if history.type_tag in (*DOTTED, "maxreg", "minreg", "hll"):
                assert over.isdisjoint(seen.state.dots())
                assert over.isdisjoint(seen.expiries)


@laws.add
def who_has_seen_the_same_sees_the_same_at_any_time(history: History, random: Random) -> None:
    now = random.choice(sorted(history.expiries.values()) or [1]) + random.randint(-1, 1)
    bytes_of: dict[frozenset[Dot], bytes] = {}
    for entry in history.entries:
        seen = entry.at(now).to_bytes()
        assert bytes_of.setdefault(frozenset(entry.context.dots()), seen) == seen


@laws.add
def before_anything_expires_all_is_seen_and_no_context_changes_with_time(history: History, random: Random) -> None:
    for entry in history.entries:
        for now in moments(entry):
            assert entry.at(now).context == entry.context
        assert entry.at(0).state is entry.state or entry.has_newer_form
        assert _shown(entry.at(0)) == _shown(entry)
        assert not entry.at(0).has_newer_form
        assert frozenset(entry.state.dots()).issuperset(entry.expiries)


@laws.add
def what_is_seen_later_is_what_is_seen_now_and_then_later(history: History, random: Random) -> None:
    for entry in history.entries[-5:]:
        for sooner, later in combinations(moments(entry), 2):
            assert _shown(entry.at(sooner).at(later)) == _shown(entry.at(later))


@expiring_laws.add
def from_when_an_entry_is_over_nothing_is_seen_and_right_before_something_is(history: History, random: Random) -> None:
    for entry in history.entries:
        expires_at = entry.expires_at
        for now in moments(entry):
            is_over = expires_at is not None and expires_at <= now
            assert entry.at(now).is_tombstone or not is_over
        if expires_at is None:
            assert not entry.at(2**63 - 1).is_tombstone
        elif expires_at:
            assert not entry.at(expires_at - 1).is_tombstone


@laws.add
def the_bytes_of_an_entry_tell_that_it_may_expire(history: History, random: Random) -> None:
    for entry in history.entries:
        assert may_expire(entry.to_bytes()) or not (entry.expiries or entry.has_newer_form)


@laws.add
def the_bytes_of_an_entry_tell_what_a_reader_sees(history: History, random: Random) -> None:
    for entry in history.entries[-6:]:
        now = random.choice(moments(entry))
        seen = entry.at(now)
        sent = Entry.from_bytes(seen_at(entry.to_bytes(), now))
        assert (sent.at(now).to_bytes(), sent.expires_at) == (seen.to_bytes(), seen.expires_at)
        assert sent.state.to_wire() == seen.state.to_wire()
        assert is_visible_at(entry.to_bytes(), now) is not seen.is_tombstone
        assert unless_tombstone(seen.to_bytes()) == (None if seen.is_tombstone else seen)


@pytest.mark.long
@every_type
@examples(30)
@given(data=st.data())
def test_the_expiry_laws_hold(type_tag: str, data: st.DataObject) -> None:
    history = data.draw(histories(type_tag, is_timed=True))
    laws.check(history)
    if type_tag in EXPIRING:
        expiring_laws.check(history)


@pytest.mark.long
@every_expiring_type
@examples(100)
@given(data=st.data())
def test_a_value_is_a_function_of_the_operations_seen_and_of_time(type_tag: str, data: st.DataObject) -> None:
    history: History = data.draw(histories(type_tag, is_timed=True))
    one, other = history.entries[-1], data.draw(st.sampled_from(history.entries))
    for entry in (*history.entries[-4:], one.merge(other)):
        seen = history.operations_in(entry.context)
        for now in moments(entry):
            assert repr(_shown(entry.at(now))) == expected(type_tag, seen, history.operations, now)


def _shown(entry: Entry) -> Any:
    return values_of(entry.state)


@pytest.mark.long
@every_expiring_type
@given(data=st.data())
def test_entries_that_have_certainly_ended_show_nothing_when_merged(type_tag: str, data: st.DataObject) -> None:
    history = data.draw(histories(type_tag, is_timed=True))
    ended = [(end, entry) for entry in history.entries[-12:] if (end := certain_end(entry)) is not None]
    for (end, entry), (other_end, other) in combinations(ended, 2):
        assert entry.merge(other).at(max(end, other_end)).is_tombstone


def test_an_add_that_a_removal_hides_has_no_certain_end() -> None:
    def after(entry: Entry, operation: str, actor: str, expires_at: int | None = None) -> Entry:
        event = Event(Dot(f"{actor}.{'0' * 16}", entry.context.highest(f"{actor}.{'0' * 16}") + 1), 1)
        return entry.merge(entry.delta(operation, [b"\1"], event, None, expires_at))

    empty = Entry.empty("rwset")
    removed = after(empty, "remove", "a")
    hidden, added_for_a_while = removed.merge(after(empty, "add", "b")), after(removed, "add", "a", 5)
    assert (hidden.expires_at, certain_end(added_for_a_while)) == (0, 5)
    assert not hidden.merge(added_for_a_while).at(5).is_tombstone
    assert certain_end(hidden) is None
