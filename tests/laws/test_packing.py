"""A collection that is packed, outlined or loaded at any time behaves like one that is parsed whole."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdtkv.causality.dot import Dot
from crdtkv.crdt import board as boards
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.expiries import next_expiry, written_by
from crdtkv.crdt.item_scan import highest_number, split
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.crdt.packing import Outline, is_in_chunks, loaded, packed
from crdtkv.crdt.queries import HIGHEST_FIRST, Query, answer
from crdtkv.crdt.visibility import bytes_at, certain_end, next_change
from crdtkv.encoding import cbor
from crdtkv.errors import ProtocolError
from tests.laws.histories import histories
from tests.laws.test_large_states import again, large_set, small_chunks, types_of_parts
from tests.laws.test_queries import ALL, MEMBERS, check
from tests.randomness import examples


def shrunk(entry, random):
    way = random.randrange(5)
    if way == 0 and is_in_chunks(entry):
        return Outline(entry).filled(entry.to_bytes())
    return entry if way == 1 else loaded(entry.to_bytes()) if way == 2 else packed(entry)


@pytest.mark.long
@types_of_parts
@examples(30)
@given(data=st.data(), seed=st.integers(0, 999))
def test_packing_changes_no_result(type_tag, data, seed):
    held = plain = Entry.empty(type_tag)
    random = Random(seed)
    for sent in data.draw(histories(type_tag, seed % 4 > 0, seed % 4 == 1)).deltas:
        delta, seen = sent.for_one_at(plain.context), plain.context
        plain = again(again(plain).merge(again(delta)))
        now = random.choice([1, *plain.expiries.values()]) - random.randrange(2)
        shown, end, last = plain.at(now).to_bytes(), plain.expires_at, certain_end(plain)
        newest, is_empty = plain.state.newest(), plain.is_tombstone
        with small_chunks(random.choice((2, 4, 6))):
            held = shrunk(held, random).merge(again(delta))
            assert (held.to_bytes(), held.is_tombstone) == (plain.to_bytes(), is_empty)
            assert newest <= held.state.newest_or_up_to(2**62)
            assert (held.expires_at, certain_end(held)) == (end, last)
            held = shrunk(held, random)
            for actor in plain.context.actors():
                assert [*written_by(held.own_expiries, actor, seen)] == [*written_by(plain.own_expiries, actor, seen)]
            assert (bytes_at(held, now), next_change(held, now)) == (shown, next_expiry(plain.expiries, now))
            if random.randrange(4) == 0:
                assert held.state.newest_or_up_to(0) == newest
                check(held, now, random)


@pytest.mark.interpreted
@pytest.mark.parametrize("seed", range(4))
def test_the_leaders_follow_a_board(monkeypatch, seed):
    monkeypatch.setattr(boards, "LEADERS", 6)
    random, board = Random(seed), Entry.empty("board")
    with small_chunks(6):
        for now in range(1, 300):
            operation, member = random.choice(("set", "increment", "remove")), random.choice(MEMBERS)
            arguments = [member] if operation == "remove" else [member, random.choice((0, 1, 1.0, -2, 2.5))]
            board = board.merge(board.delta(operation, arguments, Event(Dot("a", board.context.highest("a") + 1), now)))
            board, stop = shrunk(board, random) if now % 5 == 0 else board, random.randint(1, 3)
            top = answer(board, Query((), "range", (HIGHEST_FIRST, *ALL, None, stop)), now)
            assert repr(top[1:]) == repr([part for pair in again(board).state.ranking()[:stop] for part in pair])


def test_an_empty_range_beyond_the_leaders_keeps_its_position():
    scores = [part for number in range(100) for part in (cbor.encode(number), number)]
    board = packed(Entry.empty("board").delta("set", scores, Event(Dot("a", 1), 1)))
    assert answer(board, Query((), "range", (HIGHEST_FIRST, *ALL, 50, 5)), 1) == [50]


@pytest.mark.parametrize("amount", [MAX_WHOLE, -MAX_WHOLE])
def test_a_packed_ranking_keeps_a_score_beyond_64_bits(amount):
    board = Entry.empty("board")
    with small_chunks():
        for actor in "abcde":
            board = board.merge(board.delta("increment", [b"\1", amount], Event(Dot(actor, 1), 1)))
        board.state.ranked(False)
        assert packed(board).state.ranked(False).between(0, 1) == [(b"\1", 5 * amount)]


def test_a_member_that_looks_like_a_dot_is_not_taken_for_it():
    entry = large_set(100)
    entry = entry.merge(entry.delta("add", [cbor.encode(["a.1", 7])], Event(Dot("b", 1), 1)))
    assert packed(entry).state.containing({Dot("a.1", 7)}) == [cbor.encode(6)]


@pytest.mark.parametrize(("others_end", "own_end", "end"), [(None, 50, 90), (40, 50, 50), (40, 99, 90), (None, 90, 90)])
def test_a_key_ends_with_its_last_member_or_its_cutoff(others_end, own_end, end):
    entry = Entry.empty("set").delta("add", [*map(cbor.encode, range(100))], Event(Dot("a", 1), 1), None, others_end)
    entry = entry.merge(entry.delta("set_expiry", [], Event(Dot("b", 1), 2), None, 90))
    entry = entry.merge(entry.delta("add", [b"\1"], Event(Dot("b", 2), 3), None, own_end))
    assert packed(entry).expires_at == again(entry).expires_at == end


def test_an_outline_takes_no_other_bytes():
    entry = large_set(100)
    assert Outline(entry).filled(entry.to_bytes().replace(b"a.1", b"b.1")) is None


def test_a_stored_collection_that_is_cut_off_is_refused():
    data = large_set(64).to_bytes()
    for size in range(len(data)):
        with pytest.raises(ProtocolError):
            loaded(data[:size])


SCALARS = st.none() | st.integers(-(2**64), 2**64 - 1) | st.floats() | st.text()
LONG = st.sampled_from((23, 24, 255, 256, 70_000)).map(bytes) | st.sampled_from((23, 24, 256)).map([None].__mul__)


@examples(60)
@given(st.lists(SCALARS | LONG))
def test_a_scan_finds_the_items_that_were_encoded(items):
    encoded = [*map(cbor.encode, [*items, [[], [items]]])]
    assert split(b"".join(encoded), 1) == encoded
    assert highest_number(encoded[-1]) == max([0, *(item for item in items if type(item) is int)])
