"""Runs in which collections are packed, outlined and loaded all the time; other runs load one at most."""

from collections import Counter

import pytest

from crdtkv.crdt.packing import Outline
from crdtkv.node.replica import entry_cache, stored_entries
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.runs.runner import run_plan
from tests.laws.test_large_states import small_chunks


@pytest.mark.long
@pytest.mark.interpreted
def test_mixed_runs_hold_with_packed_collections(monkeypatch):
    calls = Counter()

    def count(owner, name):
        function = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *arguments: calls.update([name]) or function(*arguments))

    count(entry_cache, "packed")
    count(Outline, "filled")
    monkeypatch.setattr(stored_entries, "EntryCache", lambda _: entry_cache.EntryCache(8_000))
    for module in (entry_cache, stored_entries):
        monkeypatch.setattr(module, "TINY_BYTES", 0)
    with small_chunks(4):
        for seed in (5, 10, 11):
            assert run_plan(Plan.draw(seed, "mixed")).failure is None, seed
    assert set(calls) == {"packed", "filled"}
