"""`Pulling` at a real nats-server: every message comes once, within the room there is."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import nats
import pytest
import pytest_asyncio
from nats.aio.client import Client as NatsClient
from nats.aio.msg import Msg
from nats.js import api

from crdtkv.bus.pulling import BATCH, Pulling
from crdtkv.config.model import NatsConfig
from crdtkv.local.nats_server import NatsServer
from crdtkv.local.ports import free_ports

from .waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")
STREAM, CONSUMER = "S", "to-us"
BYTES_MAX = 1024 * 1024


@pytest_asyncio.fixture(loop_scope="session")
async def server(tmp_path: Path) -> AsyncIterator[NatsServer]:
    port, monitor = free_ports(2)
    config = NatsConfig(url=f"nats://127.0.0.1:{port}", monitor_url=f"http://127.0.0.1:{monitor}")
    server = NatsServer("eu", config, tmp_path)
    await server.start()
    yield server
    await server.stop()


@pytest_asyncio.fixture(loop_scope="session")
async def nc(server: NatsServer) -> AsyncIterator[NatsClient]:
    """A connection to a server with a stream and a consumer."""
    nc = await nats.connect(server.url)
    await nc.jetstream().add_stream(name=STREAM, subjects=["s"])
    consumer = api.ConsumerConfig(durable_name=CONSUMER, ack_policy=api.AckPolicy.EXPLICIT, max_ack_pending=1000)
    await nc.jetstream().add_consumer(STREAM, consumer)
    yield nc
    await nc.close()


class Taker:
    """Takes messages, and holds at most `room` of them before it acknowledges."""

    def __init__(self, nc: NatsClient, room: int) -> None:
        self.taken: list[int] = []
        self.held: list[Msg] = []
        self.most_held = 0
        self.room = room
        self.pulling = Pulling(nc, STREAM, CONSUMER, BYTES_MAX, self._take, lambda: len(self.held) < self.room)

    def _take(self, message: Msg) -> None:
        self.taken.append(int(message.data))
        self.held.append(message)
        self.most_held = max(self.most_held, len(self.held))

    async def acknowledge(self) -> int:
        """Acknowledge all messages that are held; return how many were taken so far."""
        held, self.held = self.held, []
        for message in held:
            await message.ack()
        self.pulling.look()
        return len(self.taken)


async def publish(nc: NatsClient, numbers: range) -> None:
    for number in numbers:
        await nc.jetstream().publish("s", str(number).encode())


async def test_all_messages_come_once_in_order_and_no_more_are_requested_than_there_is_room_for(nc: NatsClient) -> None:
    taker = Taker(nc, room=1)
    pulling = asyncio.create_task(taker.pulling.run())
    await publish(nc, range(5 * BATCH))
    await eventually(taker.acknowledge, lambda count: count >= 5 * BATCH)
    assert taker.taken == [*range(5 * BATCH)]
    assert taker.most_held <= BATCH
    pulling.cancel()


async def test_it_ends_when_the_consumer_is_deleted(nc: NatsClient) -> None:
    taker = Taker(nc, room=BATCH)
    pulling = asyncio.create_task(taker.pulling.run())
    await publish(nc, range(1))
    await eventually(taker.acknowledge, lambda count: count == 1)
    await nc.jetstream().delete_consumer(STREAM, CONSUMER)
    async with asyncio.timeout(30):
        assert await pulling == "consumer to-us replied 409 Consumer Deleted"
