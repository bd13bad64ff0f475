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
