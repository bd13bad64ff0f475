"""Requests, comparisons and searches for rights avoid remote nodes that do not answer. Time is simulated."""

import pytest

from crdtkv.node.geo_rpc.remote_calls import ATTEMPT_S
from crdtkv.node.repair.exchange import SILENCE_S
from crdtkv.wire.client_messages import EntriesReply, MutateReply
from tests.unit.node.test_remote_levels import US, get, put
from tests.unit.node.two_datacenters import World


@pytest.mark.parametrize("dead", US)
def test_requests_avoid_a_dead_node_until_it_returns(dead):
    world = World()
    put(world, "EACH_QUORUM")
    world.settle(1)
    world.crash(dead)
    first = [put(world, "EACH_QUORUM") for _ in range(6)] + [get(world, "EACH_QUORUM", "eu-1") for _ in range(6)]
    world.settle(ATTEMPT_S / 2)
    later = [put(world, "EACH_QUORUM") for _ in range(6)] + [get(world, "EACH_QUORUM", "eu-1") for _ in range(6)]
    world.flow()
    assert {type(outcome.answer) for outcome in first + later} == {MutateReply, EntriesReply}

    world.start(dead)
    world.settle(2)
    get(world, "EACH_QUORUM", "eu-1")
    world.flow()
    for _ in range(6):
        get(world, "EACH_QUORUM", "eu-1")
    world.flow()
    assert world.cores[dead].stats.counters["geo_reads"] == 2


def test_a_refusal_moves_the_request_to_another_node_at_once():
    world = World()
    world.cores["us-2"].parts.remote_service._calls_max = 0
    outcomes = [get(world, "EACH_QUORUM", "eu-1") for _ in range(3)]
    world.flow()
    assert {type(outcome.answer) for outcome in outcomes} == {EntriesReply}


def test_comparisons_wait_for_a_dead_node_once():
    world = World(geo={"compare_interval_s": 1.0})
    world.crash("us-2")
    world.settle(SILENCE_S + 5)
    counters = world.cores["eu-1"].stats.counters
    before = counters["geo_exchanges"]
    world.settle(10)
    assert counters["geo_exchanges"] - before == 10


def test_rights_are_requested_from_a_live_owner_first():
    world = World()
    world.do("increment", 1000, "us-1")
    world.do("increment", 100, "us-2")
    world.settle(1)
    world.crash("us-1")
    assert repr(world.do("decrement", 50, "eu-1")) == "ok"
    world.settle(1)
    outcome = world.do("decrement", 25, "eu-1")
    assert (repr(outcome), outcome.took_s) == ("ok", 0)
