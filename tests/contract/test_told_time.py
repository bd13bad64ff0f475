"""How the time gets from a node to its clients."""

import asyncio
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

import crdtkv
from crdtkv.client.internal import clock_of, executor_of
from crdtkv.config.loader import load
from crdtkv.encoding import cbor, messagepack
from crdtkv.links.link import Link
from crdtkv.node.kernel.events import Now
from crdtkv.server.node_links import NodeLinks
from crdtkv.server.stepper import clock
from crdtkv.wire.codec import encode_frame
from crdtkv.wire.frames import framed
from crdtkv.wire.messages import BUS_VERSION, Beat, ReadsVersion
from tests.contract.link_ends import Raw
from tests.unit.client.test_host import CLIENT, NODE, Node

TIME_MS = 1_000_000_000
THEN = pytest.approx(TIME_MS / 1000, abs=600)


@pytest.fixture
async def node():
    node = Node()
    server = await asyncio.get_running_loop().create_server(
        lambda: Link(node, NODE, lambda: 0, agreed_time=lambda: (TIME_MS, True)), "127.0.0.1", 0
    )
    node.port = server.sockets[0].getsockname()[1]
    yield node
    server.close()


async def test_the_time_is_known_when_connect_returns(node):
    async with crdtkv.connect(f"127.0.0.1:{node.port}") as kv:
        assert executor_of(kv).host.cluster_clock.now_s() == THEN


@pytest.mark.parametrize(("later_ms", "ahead_s"), [(0, 0), (7_200_000, 7200)])
async def test_a_heartbeat_counts_from_when_it_was_sent(node, later_ms, ahead_s):
    async with crdtkv.connect(f"127.0.0.1:{node.port}") as kv:
        sent_ms = int(1000 * time.monotonic())
        for link in node.links:
            link.send([Beat(sent_ms + later_ms)])
            link.send([Beat(sent_ms, TIME_MS, True)])
        await kv.put("k", 1)
        assert (await clock_of(kv)).now_s() - ahead_s == THEN


@pytest.mark.parametrize("announced", [[], [ReadsVersion(2)]], ids=["0.1.0", "0.3.0"])
async def test_clients_that_reject_new_fields_get_none(node, announced):
    raw = Raw(*await asyncio.open_connection("127.0.0.1", node.port))
    raw.write(framed(encode_frame(0, [CLIENT, *announced], BUS_VERSION)))
    await raw.payload()
    beat = await raw.payload()
    raw.close()
    assert len(messagepack.decode(beat, 99)[3][0] if announced else cbor.decode(beat, 99)[2][0][1:]) == 1


async def test_a_node_tells_its_agreed_time_and_not_its_clock():
    links = NodeLinks(load(Path(__file__).parents[2] / "datacenters.yaml"), "eu", "eu-1", None, print)
    last = Now(clock().monotonic_s - 3600, TIME_MS - 7_200_000, 0.0, clock().slept_s - 3600)
    step = SimpleNamespace(now=last, time=SimpleNamespace(is_pending=True))
    links.core = SimpleNamespace(parts=SimpleNamespace(kernel=SimpleNamespace(step=step)))
    time_ms, is_sure = links._agreed_time()
    assert (time_ms / 1000, is_sure) == (THEN, False)
