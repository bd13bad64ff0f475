"""A join of deltas has the effect of merging them one by one, however they are grouped."""

from itertools import permutations

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from tests.unit.crdt.acting import act, delta, everywhere


@pytest.mark.parametrize(("type_tag", "write"), [("set", ["add", b"m"]), ("board", ["increment", b"m", 1])])
def test_a_concurrent_write_does_not_bring_back_a_replaced_expiry(type_tag, write):
    base = act(act(Entry.empty(type_tag), ("a", 1), *write), ("a", 2), "set_expiry", expires_at=900)
    shortened = base.delta("set_expiry", [], Event(Dot("a", 3), 1), None, 100)
    later, concurrent = delta(base.merge(shortened), ("a", 4), *write), delta(base, ("b", 1), *write)
    one_by_one = base.merge(shortened).merge(later).merge(concurrent)
    assert Dot("a", 2) not in one_by_one.cutoffs
    for first, second, third in permutations([shortened, later, concurrent]):
        assert base.merge(everywhere(first, second.merge(third))).to_bytes() == one_by_one.to_bytes()
