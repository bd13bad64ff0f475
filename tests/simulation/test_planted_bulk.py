"""Scripted runs find the planted bugs of pages, queries and removals, and pass without them."""

import pytest

from crdtkv.sim.plan.incidents import DATACENTER_ADDED, Incident
from crdtkv.sim.runs.runner import run_plan

from . import planted_in_bulk as bugs
from .scripts import call, script

pytestmark = pytest.mark.interpreted

#: Backups of eu reach us, which no stream does.
RESTORED = script(
    Incident(0.0, "bus_cut", "us", "eu", 1.0),
    *(call(0.1 + 0.05 * number, "put", f"v{number}", key=f"k{number % 2}") for number in range(8)),
    datacenters=2,
    nodes=2,
    restore_share=1.0,
)
QUERIED = script(
    call(0.0, "add", "brief", type="set", ttl_ms=100),
    *(call(0.2 + 0.01 * number, "get", type="set") for number in range(8)),
    call(1.0, "get", type="set"),
    nodes=1,
    query_share=1.0,
)
#: The puts continue through all steps of the operator.
FILLED = script(
    call(0.0, "put", "first", key="old"),
    Incident(0.5, DATACENTER_ADDED, "us", "", 0.0),
    *(call(0.5 + 0.02 * number, "put", f"v{number}") for number in range(300)),
    datacenters=2,
    nodes=1,
)
JUMPED = script(
    call(0.0, "put", "lasting", ttl_ms=5000),
    Incident(0.5, "clock_jump", "eu-1", "", 3.0, 1.0),
    nodes=1,
)
UNCOMPARED = script(
    Incident(0.0, "bus_cut", "eu", "us", 4.0),
    call(0.1, "put", "here", ttl_ms=1500),
    call(0.2, "put", "there", datacenter="us"),
    datacenters=2,
    nodes=1,
)
JUMPED_IN_A_BOARD = script(
    call(0.0, "increment", ("stays", 1), type="board"),
    call(0.1, "increment", ("brief", 1), type="board", ttl_ms=5000),
    Incident(0.5, "clock_jump", "eu-1", "", 4.0, 1.0),
    nodes=1,
    whole_entry_bytes=0,
)
#: The delete in us wins against a concurrent put.
OVERRULED = script(
    Incident(0.0, "bus_cut", "us", "eu", 0.5),
    call(0.1, "update", (("lww", "f"), "put", "older"), type="map"),
    call(0.2, "update", (("lww", "f"), "delete"), type="map", datacenter="us"),
    call(15.0, "get", type="map"),
    datacenters=2,
    nodes=1,
    whole_entry_bytes=0,
    compare_interval_s=2.0,
)


@pytest.mark.long
@pytest.mark.parametrize(
    ("bug", "plan", "invariant"),
    [
        (bugs.restore_that_overwrites, RESTORED, "monotonic-context"),
        (bugs.restore_that_keeps_new_keys_to_itself, RESTORED, "restore"),
        (bugs.query_that_counts_expired_members, QUERIED, "query"),
        (bugs.fill_that_overwrites, FILLED, "monotonic-context"),
        (bugs.removal_that_trusts_the_clock, JUMPED, "expiry"),
        (bugs.removal_without_a_comparison, UNCOMPARED, "expiry"),
        (bugs.voiding_that_trusts_the_clock, JUMPED_IN_A_BOARD, "expiry"),
        (bugs.pruning_that_leaves_the_losers, OVERRULED, "expiry"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_a_bug_is_found(bug, plan, invariant):
    assert run_plan(plan).failure is None
    with bug():
        assert run_plan(plan).invariant == invariant
