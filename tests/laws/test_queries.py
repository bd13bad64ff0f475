"""Every query equals the answer that follows from the whole value, while merges update what earlier queries built."""

import math
from itertools import product
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdtkv.causality.dot import Dot
from crdtkv.crdt.board import Board
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.map import ANY_TYPE, FIELD_TYPES, Map
from crdtkv.crdt.parts import Parts
from crdtkv.crdt.queries import BY_TEXT, BY_TEXT_REVERSED, HIGHEST_FIRST, Query, answer, query_from_wire
from crdtkv.encoding import cbor
from crdtkv.resp.stored.values import shown_member
from tests.laws.histories import histories
from tests.laws.test_large_states import again, small_chunks, types_of_parts
from tests.randomness import examples

ALL = (-math.inf, math.inf)
ABSENT = b"\x66absent"


def check(entry: Entry, now: int, random: Random) -> None:
    """Compare the queries of an entry, and of its fields, with a copy that is parsed from its bytes."""
    copy = again(entry)
    assert entry.state.newest() == copy.state.newest()
    _check_at(entry, now, (), copy.state, copy.at(now), copy.at(now).state, random)


def _check_at(
    entry: Entry, now: int, path: tuple[Any, ...], stored: Any, whole: Entry, state: Any, random: Random
) -> None:
    def ask(kind: str, *arguments: object) -> Any:
        query = query_from_wire(entry.type_tag, Query(path, kind, arguments).to_wire())
        return answer(entry, query, now)

    if isinstance(state, Map):
        shown = [field for field, _ in state.shown()]
        names = [*{name: None for _, name in stored.fields}, ABSENT]
        assert ask("size") == len(shown)
        assert [*map(sorted, ask("types", *names))] == [[tag for tag, one in shown if one == name] for name in names]
        for type_tag, name in [*stored.fields, *((ANY_TYPE, name) for name in names)]:
            wanted = Map(
                {one: part for one, part in state.fields.items() if one.name == name and type_tag in ("", one[0])}
            )
            found = Entry.from_peer(ask("fields", type_tag, name), "map")
            assert (found.state.to_wire(), found.context) == (wanted.to_wire(), whole.context)
            assert found.expiries == {dot: at for dot, at in whole.expiries.items() if dot in wanted.dots()}
        for field, inner in stored.fields.items():
            if isinstance(inner, Parts):
                visible = state.fields.get(field, FIELD_TYPES[field.type_tag]())
                _check_at(entry, now, (*path, *field), inner, whole, visible, random)
        return
    members = [*stored.parts, ABSENT]
    if not isinstance(state, Board):
        assert (ask("size"), ask("has", *members)) == (len(state.members), [one in state.members for one in members])
        return
    ranking = state.ranking()
    assert ask("size") == len(ranking)
    assert repr(ask("scores", *members)) == repr([dict(ranking).get(member) for member in members])
    orders = {HIGHEST_FIRST: ranking}
    if ranking and all(member in MEMBERS for member in stored.parts):
        by_text = sorted(ranking, key=lambda pair: (pair[1], shown_member(pair[0]), pair[0]))
        orders |= {BY_TEXT: by_text, BY_TEXT_REVERSED: by_text[::-1]}
    scores = [*ALL, 0.25, *(score for _, score in ranking)]
    indexes = [None, *range(-len(ranking) - 1, len(ranking) + 2)]
    for order, ordered in orders.items():
        ranks = {member: rank for rank, (member, _) in enumerate(ordered)}
        assert [ask("rank", order, member) for member in members] == [ranks.get(member) for member in members]
        for bounds, cut in product([ALL, random.choices(scores, k=2)], [(None, None), random.choices(indexes, k=2)]):
            inside = [pair for pair in ordered if bounds[0] <= pair[1] <= bounds[1]]
            assert ask("count", order, *bounds) == len(inside)
            first, *flat = ask("range", order, *bounds, *cut)
            assert repr(flat) == repr([part for pair in inside[slice(*cut)] for part in pair])
            assert not flat or first == ranks[flat[0]]


@pytest.mark.long
@types_of_parts
@examples(45)
@given(data=st.data())
def test_queries_follow_every_history(type_tag: str, data: st.DataObject) -> None:
    history, random = data.draw(histories(type_tag, is_timed=data.draw(st.booleans()))), Random(0)
    times = [0, *(at + step for at in history.expiries.values() for step in (-1, 0))]
    with small_chunks():
        held = Entry.empty(type_tag)
        for sent in history.deltas:
            held = held.merge(again(sent.for_one_at(held.context)))
            for now in random.choices(times, k=2):
                check(held, now, random)


MEMBERS = [
    cbor.encode_value(one) for one in (*"abcdefgh", "", "aa", "z" * 30, b"a", b"\xff", 7, 10, 1.5, (1, "x"), None)
]


@pytest.mark.parametrize("seed", range(4))
def test_rankings_follow_a_board_with_many_ties(seed: int) -> None:
    random = Random(seed)
    with small_chunks():
        board = Entry.empty("board")
        for now in range(1, 60):
            actor, members = random.choice(("a.1", "b.1")), random.sample(MEMBERS, random.randint(1, 4))
            score = random.choice((0, 1, 1.0, -2, 2.5, 2**53 + 1, float(2**53)))
            operation, arguments = random.choice(
                (
                    ("set", [part for member in members for part in (member, score)]),
                    ("increment", [members[0], score]),
                    ("remove", [*members[:2]]),
                )
            )
            event = Event(Dot(actor, board.context.highest(actor) + 1), now)
            board = board.merge(board.delta(operation, arguments, event, None, now + 9 if seed % 2 else None))
            check(board, now + seed, random)
