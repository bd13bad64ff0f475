"""Entries as bytes: read back as written, one encoding for one entry, and nothing else accepted from outside."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.registry import TYPES
from crdtkv.encoding import cbor
from crdtkv.errors import ProtocolError
from tests.damaged import damaged, padded
from tests.laws.histories import History, histories, reachable
from tests.laws.law_book import LawBook
from tests.randomness import examples

laws = LawBook()
every_type = pytest.mark.parametrize("type_tag", sorted(TYPES))


def fresh(entry: Entry) -> Entry:
    """Return the same entry without the bytes it may have been parsed from."""
    return Entry(entry.state, entry.context, entry.own_expiries, cutoffs=entry.cutoffs)


@st.composite
def entries(draw: st.DrawFn, type_tag: str) -> Entry:
    (entry,) = draw(reachable(type_tag, 1))
    return entry


@laws.add
def an_entry_is_read_back_as_it_was_written(history: History, random: Random) -> None:
    entry = random.choice(history.entries)
    for again in (Entry.from_bytes(entry.to_bytes()), Entry.from_peer(entry.to_bytes(), history.type_tag)):
        assert repr(again) == repr(entry)
        assert again.context == entry.context
        assert again.expiries == entry.expiries
        assert again == entry
        assert hash(again) == hash(entry)


@laws.add
def the_bytes_of_an_entry_are_those_of_its_parts(history: History, random: Random) -> None:
    entry = random.choice(history.entries)
    again = Entry.from_bytes(entry.to_bytes())
    assert fresh(again).to_bytes() == entry.to_bytes()


@laws.add
def entries_that_differ_in_anything_are_different_bytes(history: History, random: Random) -> None:
    one, other = random.choices(history.entries, k=2)
    # Some types show less than they hold: their wire form is all of it.
    parts = [
        (e.state.to_wire(), list(e.context.dots()), sorted(e.own_expiries.items()), sorted(e.cutoffs.items()))
        for e in (one, other)
    ]
    same = parts[0] == parts[1] and repr(parts[0]) == repr(parts[1])
    assert (one.to_bytes() == other.to_bytes()) == same
    assert (one == other) == same
    for dot in one.state.dots():
        assert Entry(one.state, one.context, {**one.expiries, dot: 2**62}) != one


@laws.add
def the_same_entry_in_longer_cbor_is_refused_or_made_canonical(history: History, random: Random) -> None:
    # Valid CBOR, and the same entry, but other bytes: kept as they are, replicas would never be byte-identical.
    entry = random.choice(history.entries)
    try:
        parsed = Entry.from_peer(padded(cbor.decode(entry.to_bytes())), history.type_tag)
    except ProtocolError:
        return
    assert parsed.to_bytes() == entry.to_bytes()


@laws.add
def a_cut_or_extended_entry_is_refused(history: History, random: Random) -> None:
    encoded = random.choice(history.entries).to_bytes()
    for end in range(len(encoded)):
        with pytest.raises(ProtocolError):
            Entry.from_peer(encoded[:end], history.type_tag)
    with pytest.raises(ProtocolError):
        Entry.from_peer(encoded + b"\0", history.type_tag)


@pytest.mark.long
@every_type
@examples(40)
@given(data=st.data())
def test_the_encoding_laws_hold(type_tag: str, data: st.DataObject) -> None:
    laws.check(data.draw(histories(type_tag, data.draw(st.booleans()))))


@pytest.mark.long
@every_type
@examples(15)
@given(data=st.data())
def test_a_damaged_entry_is_refused_or_is_another_canonical_one(type_tag: str, data: st.DataObject) -> None:
    for wire in damaged(cbor.decode(data.draw(entries(type_tag)).to_bytes())):
        encoded = cbor.encode(wire)
        try:
            parsed = Entry.from_peer(encoded, type_tag)
        except ProtocolError:
            continue
        assert fresh(parsed).to_bytes() == encoded


@pytest.mark.long
@every_type
@examples(40)
@given(data=st.data())
def test_an_entry_with_one_other_byte_is_refused_or_can_be_merged(type_tag: str, data: st.DataObject) -> None:
    one, other = data.draw(entries(type_tag)), data.draw(entries(type_tag))
    encoded = bytearray(one.to_bytes())
    encoded[data.draw(st.integers(0, len(encoded) - 1))] ^= data.draw(st.integers(1, 255))
    try:
        parsed = Entry.from_peer(bytes(encoded), type_tag)
    except ProtocolError:
        return
    merged = parsed.merge(other)
    assert merged.context.descends(other.context)
    assert Entry.from_bytes(merged.to_bytes()) == merged


@every_type
@examples(40)
@given(data=st.data(), junk=st.binary(max_size=40))
def test_any_bytes_are_an_entry_or_refused(type_tag: str, data: st.DataObject, junk: bytes) -> None:
    for parse in (lambda: Entry.from_peer(junk, type_tag), lambda: Entry.from_bytes(junk).state):
        try:
            parse()
        except ProtocolError:
            continue


@every_type
def test_an_entry_of_another_type_is_refused(type_tag: str) -> None:
    for other in sorted(TYPES):
        if other != type_tag:
            with pytest.raises(ProtocolError, match=f"an entry of type {other} under a key of type {type_tag}"):
                Entry.from_peer(Entry.empty(other).to_bytes(), type_tag)
