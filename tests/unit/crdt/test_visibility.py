"""The bytes of an entry tell a reader what the parsed entry does; the common entries are not parsed."""

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.crdt import visibility
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.visibility import is_visible_at, seen_at, unless_tombstone

NOW = 1_700_000_000_000 << 16
END = NOW + 1000
single_values = pytest.mark.parametrize("type_tag", ["register", "lww"])


def after(entry, operation, *arguments, dot=("a", 1), expires_at=END):
    event = Event(Dot(*dot), max(NOW, entry.state.newest() + 1))
    return entry.merge(entry.delta(operation, [*arguments], event, None, expires_at))


def check(entry):
    for now in (NOW, END - 1, END, END + 499, END + 500):
        seen = entry.at(now)
        if entry.type_tag == "register" and 0 < len(seen.state.versions) < len(entry.state.versions):
            # It tells of its expired siblings.
            seen = Entry(
                seen.state, seen.context, {**{dot: entry.expiries[dot] for dot in entry.expired(now)}, **seen.expiries}
            )
        assert seen_at(entry.to_bytes(), now) == seen.to_bytes()
        assert is_visible_at(entry.to_bytes(), now) is not seen.is_tombstone


@pytest.mark.interpreted
@single_values
@pytest.mark.parametrize("value", [b"", b"\x80\x83", bytes(24), bytes(256)], ids=len)
@pytest.mark.parametrize("actors", [["a"], ["a" * 24], ["b", "a"], [*"abcdefghijk"]], ids=len)
def test_an_expiring_value_is_judged_without_parsing(monkeypatch, type_tag, value, actors):
    entry = Entry.empty(type_tag)
    for counter in range(1, 26):
        for actor in actors:
            entry = after(entry, "put", value, dot=(actor, counter))
    monkeypatch.delattr(visibility, "Entry")
    check(entry)


@pytest.mark.interpreted
@pytest.mark.parametrize("type_tag", ["register", "set"])
def test_an_empty_state_is_judged_without_parsing(monkeypatch, type_tag):
    encoded = after(Entry.empty(type_tag), "delete", expires_at=None).to_bytes()
    monkeypatch.delattr(visibility, "Entry")
    assert not is_visible_at(encoded, NOW)
    assert unless_tombstone(encoded) is None


@single_values
def test_other_entries_of_single_values_are_not_mistaken_for_an_expiring_one(type_tag):
    empty = Entry.empty(type_tag)
    first, lasting = after(empty, "put", b"\1"), after(empty, "put", b"\1", expires_at=None)
    check(lasting)
    check(after(empty, "put", bytes(70_000)))
    check(after(empty, "put", b"\1", dot=("a", 3)))  # a gap in the context
    check(after(first, "delete", dot=("a", 2), expires_at=None))
    for expires_at in (None, END + 500):
        check(first.merge(after(empty, "put", b"\2", dot=("b", 1), expires_at=expires_at)))
        check(after(first, "set_expiry", dot=("b", 1), expires_at=expires_at))
        check(after(lasting, "set_expiry", dot=("b", 1), expires_at=expires_at))
