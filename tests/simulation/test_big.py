"""Collections that span keys, in mixed runs."""

import pytest

from crdtkv.crdt import packing
from crdtkv.sim.plan.big_uses import BIG
from crdtkv.sim.runs.runner import run_plan

from .scripts import call, mixed

pytestmark = pytest.mark.long


def big(type_tag, read, **shape):
    on = {"type": type_tag, "key": BIG}
    uses = call(0, "add", (1, 70), **on), call(0.2, "add", (70, 80), cancel_s=1e-6, **on), call(0.4, read, **on)
    return mixed((BIG,), *uses, nodes=1, **shape)


@pytest.mark.parametrize(("type_tag", "read"), [("set", "size"), ("map", "iterate"), ("board", "ranking")])
def test_reads_are_checked_after_an_acknowledged_and_a_canceled_write(type_tag, read):
    verdict = run_plan(big(type_tag, read))
    assert verdict.failure is None
    assert (verdict.coverage.counts["big_reads_checked"], verdict.coverage.counts["big_calls_canceled"]) == (2, 1)


@pytest.mark.interpreted
def test_a_node_without_a_cache_loads_the_fullest_key_packed(monkeypatch):
    loads, packed_at = [], packing.packed_at
    monkeypatch.setattr(packing, "packed_at", lambda *arguments: loads.append(1) or packed_at(*arguments))
    assert run_plan(big("set", "size", entry_cache_mib=0)).failure is None
    assert loads
