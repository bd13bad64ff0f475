"""A data center that is away for most of an hour, while streams are lost and refuse messages, and outboxes overflow."""

import pytest

from crdtkv.sim.plan.incidents import Incident
from crdtkv.sim.runs.runner import run_plan

from .scripts import call, script

HOUR_S = 3600.0


@pytest.mark.long
def test_nothing_is_lost_and_all_replicas_converge():
    writes = [
        call(minute * 60, "increment", 1, type="counter", key=f"k{minute % 7}", datacenter=datacenter)
        for minute in range(0, 60, 2)
        for datacenter in ("eu", "us")
    ]
    plan = script(
        *writes,
        Incident(0.1 * HOUR_S, "bus_cut", "eu", "us", 0.8 * HOUR_S),
        Incident(0.1 * HOUR_S, "bus_cut", "us", "eu", 0.8 * HOUR_S),
        Incident(0.3 * HOUR_S, "stream_wipe", "us"),
        Incident(0.4 * HOUR_S, "stream_refuse", "eu", for_s=0.2 * HOUR_S),
        Incident(0.5 * HOUR_S, "consumer_lost", "us"),
        Incident(0.7 * HOUR_S, "stream_lose_suffix", "eu"),
        datacenters=2,
        nodes=2,
        outbox_max=2,
        gossip_interval_s=20.0,
    )
    verdict = run_plan(plan)
    assert verdict.failure is None, str(verdict)
    assert verdict.coverage.counts["comparisons_done"], "the outbox was meant to overflow"
