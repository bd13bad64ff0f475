"""The laws of a join, for every type in the registry, over states that histories reach."""

from functools import reduce
from itertools import combinations, permutations
from random import Random

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.registry import TYPES
from tests.laws.histories import History, histories
from tests.laws.law_book import LawBook
from tests.laws.specifications import TRIED
from tests.randomness import examples

laws = LawBook()
every_type = pytest.mark.parametrize("type_tag", sorted(TYPES))
DATA = st.data()


def shuffled(items, random):
    return random.sample(items, len(items))


def joined(entries: list[Entry]) -> Entry:
    return reduce(Entry.merge, entries)


def test_every_type_has_a_specification() -> None:
    assert sorted(TRIED) == sorted(TYPES)
    for type_tag, state_type in TYPES.items():
        assert {name for name, _ in TRIED[type_tag].calls} == state_type.operations


@laws.add
def merging_changes_neither_side(history: History, random: Random) -> None:
    one, other = random.choices(history.entries, k=2)
    before = repr(one), repr(other)
    one.merge(other)
    assert (repr(one), repr(other)) == before
    for entry in (one, other):
        assert Entry(entry.state, entry.context, entry.own_expiries, cutoffs=entry.cutoffs) == entry


@laws.add
def merging_is_commutative(history: History, random: Random) -> None:
    for one, other in combinations(random.choices(history.entries, k=4), 2):
        assert one.merge(other).to_bytes() == other.merge(one).to_bytes()


@laws.add
def merging_is_associative(history: History, random: Random) -> None:
    for one, two, three in permutations(random.choices(history.entries, k=4), 3):
        assert one.merge(two).merge(three).to_bytes() == one.merge(two.merge(three)).to_bytes()


@laws.add
def merging_is_idempotent(history: History, random: Random) -> None:
    for one, other in permutations(random.choices(history.entries, k=4), 2):
        assert one.merge(one).to_bytes() == one.to_bytes()
        merged = one.merge(other)
        assert merged.merge(other).to_bytes() == merged.to_bytes()
        assert merged.merge(one).to_bytes() == merged.to_bytes()


@laws.add
def merging_forgets_no_operation_and_invents_none(history: History, random: Random) -> None:
    one, other = random.choices(history.entries, k=2)
    merged = one.merge(other)
    assert merged.context.descends(one.context)
    assert merged.context.descends(other.context)
    assert set(merged.context.dots()) == {*one.context.dots(), *other.context.dots()}


@laws.add
def merging_what_was_never_written_changes_nothing(history: History, random: Random) -> None:
    (entry,) = random.choices(history.entries, k=1)
    assert entry.merge(Entry.empty(history.type_tag)).to_bytes() == entry.to_bytes()
    assert Entry.empty(history.type_tag).merge(entry).to_bytes() == entry.to_bytes()


@laws.add
def all_deltas_in_any_order_and_repeated_are_all_there_is(history: History, random: Random) -> None:
    everything = joined(history.entries)
    held = Entry.empty(history.type_tag)
    for sent in shuffled(history.deltas + history.deltas[:3], random):
        held = held.merge(sent.for_one_at(held.context))
    assert held.to_bytes() == everything.to_bytes()


@laws.add
def entries_that_saw_the_same_operations_are_the_same_bytes(history: History, random: Random) -> None:
    bytes_of: dict[frozenset[object], bytes] = {}
    for entry in history.entries:
        assert bytes_of.setdefault(frozenset(entry.context.dots()), entry.to_bytes()) == entry.to_bytes()


@laws.add
def replicas_that_merge_each_other_in_any_order_hold_the_same_bytes(history: History, random: Random) -> None:
    """Extends the history, so it comes last."""
    pairs = [(at, other) for at in range(3) for other in range(3) if at != other]
    for at, other in shuffled(pairs, random) + shuffled(pairs, random):
        history.merge(at, other)
    assert len({replica.entry.to_bytes() for replica in history.replicas}) == 1


@pytest.mark.long
@every_type
@examples(50)
@given(data=st.data())
def test_the_merge_laws_hold(type_tag: str, data: st.DataObject) -> None:
    laws.check(data.draw(histories(type_tag, data.draw(st.booleans()))))


@pytest.mark.long
@every_type
@examples(50)
@given(data=DATA)
def test_merging_a_delta_is_merging_the_state_it_led_to(type_tag: str, data: st.DataObject) -> None:
    history: History = data.draw(histories(type_tag, data.draw(st.booleans())))
    replica = history.replicas[0]
    before = replica.entry
    happened = len(history.deltas)
    history.operate(0, data.draw(st.sampled_from(TRIED[type_tag].calls)), None)
    assume(len(history.deltas) > happened)  # a bounded counter may refuse
    delta = history.deltas[-1].delta
    for elsewhere in history.entries:
        assert elsewhere.merge(before).merge(delta).to_bytes() == elsewhere.merge(replica.entry).to_bytes()
