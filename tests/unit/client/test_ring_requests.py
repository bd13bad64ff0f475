"""A ring change is reported as refused only if no node can begin it."""

from types import SimpleNamespace

import pytest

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
