"""A ring change is reported as refused only if no node can begin it, and as aborted if it was."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from crdtkv.client import ring_change
from crdtkv.client.admin import Admin
from crdtkv.errors import InvalidRequest
from crdtkv.wire.client_messages import RingRequest, StatusReply


def change_ring(**nodes):
    """Request a change from nodes that each accept, refuse or are stalled."""

    async def run(call):
        asked = {name: state for name, state in nodes.items() if call._only in ("", name)}
        if isinstance(call._request(1), RingRequest):
            assert "stalled" not in asked.values()
            if "refuses" in asked.values():
                raise InvalidRequest("a node is down")
        return {name: StatusReply(1, b"{}") for name, state in asked.items() if state != "stalled"}

    host = SimpleNamespace(run=run, check_loop=lambda: None)
    executor = SimpleNamespace(host=host, timeout_s=1.0, view=SimpleNamespace(links=nodes))
    return Admin(executor).change_ring("weight", "", {"a": 2}, "", ("", 1), "", 1.0)


async def test_one_node_that_accepts_is_enough():
    assert await change_ring(a="refuses", b="accepts") == {"a": None, "b": {}}


async def test_a_stalled_node_gets_no_request_that_it_could_carry_out_later():
    with pytest.raises(InvalidRequest, match="down"):
        await change_ring(a="stalled", b="refuses")


async def test_the_wait_for_a_change_ends_when_it_is_aborted(monkeypatch):
    monkeypatch.setattr(ring_change, "_ABORTED_AFTER_S", 0)
    monkeypatch.setattr(ring_change, "_LOOK_EVERY_S", 0)
    idle = {"node": "a", "ring": {"a": 1.0}, "ring_change": None, "comparing": {}, "former_shards": 0}
    changing = idle | {"ring_change": {"change": "a gets 2", "phase": "filling", "waits_for": ["a"]}}
    client = SimpleNamespace(status=AsyncMock(side_effect=[{"a": idle}, {"a": changing}, {"a": idle}]))
    with pytest.raises(InvalidRequest, match="aborted"):
        await ring_change.completed(client, ring_change.Change("weight", weights={"a": 2}), 3600, print)


IDLE = {"node": "a", "ring": {"a": 1.0, "b": 1.0}, "ring_change": None, "comparing": {}, "former_shards": 0}
FILLING = IDLE | {"ring_change": {"change": "a: weight 1 → 2", "phase": "filling", "waits_for": ["a"]}}
DONE, HEAVIER = IDLE | {"ring": {"a": 2.0}}, ring_change.Change("weight", weights={"a": 2})


@pytest.fixture
def waited(monkeypatch):
    """Wait for a change with these statuses, which are 20 seconds apart."""

    def wait(change, statuses, wait_s=3600, **options):
        client = SimpleNamespace(status=AsyncMock(side_effect=[{"a": one} for one in statuses]))
        monkeypatch.setattr(ring_change, "time", SimpleNamespace(monotonic=lambda: 20 * client.status.call_count))
        return ring_change.completed(client, change, wait_s, print, **options)

    monkeypatch.setattr(ring_change, "_LOOK_EVERY_S", 0)
    return wait


@pytest.mark.parametrize("copied", [0, 1])
async def test_only_a_change_without_progress_is_given_up(waited, copied):
    statuses = [FILLING | {"counters": {"entries_copied": copied * number}} for number in range(50)]
    assert await waited(HEAVIER, [*statuses, DONE], stalled_s=60) == bool(copied)


async def test_a_change_that_waits_for_the_trees_of_another_node_makes_progress(waited):
    source = FILLING | {"ring_change": FILLING["ring_change"] | {"waits_for": ["b"]}}
    statuses = [source | {"backlogs": {"tree_build": {"items": 50 - number}}} for number in range(50)]
    assert await waited(HEAVIER, [*statuses, DONE], stalled_s=60)


@pytest.mark.parametrize("other", [IDLE | {"former_shards": 5}, FILLING, None])
async def test_a_change_that_never_began_is_not_said_to_continue(waited, other):
    with pytest.raises(InvalidRequest, match="not started"):
        await waited(ring_change.Change("lost", weights={"b": 0}), [other] * 5, wait_s=1)


@pytest.mark.parametrize(("lag_s", "is_done"), [(1, False), (60, True)])
async def test_a_cleanup_is_not_awaited_while_another_datacenter_holds_it_up(waited, lag_s, is_done, capsys):
    assert await waited(HEAVIER, [DONE | {"former_shards": 5, "lag": {"us": {"age_s": lag_s}}}], wait_s=1) == is_done
    assert ("until us has caught up" in capsys.readouterr().out) == is_done


async def test_a_node_without_a_share_is_leaving_only_if_the_topology_says_so(waited):
    leave, idle = ring_change.Change("leave", weights={"b": 0}), IDLE | {"ring": {"a": 1, "b": 0}, "leaving_nodes": []}
    assert not await waited(leave, [idle | {"leaving_nodes": ["b"]}], wait_s=1)
    with pytest.raises(InvalidRequest, match="not started"):
        await waited(leave, [idle] * 5, wait_s=1)
