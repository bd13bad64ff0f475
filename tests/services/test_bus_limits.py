"""The rows of `docs/reference/limits.md` that NATS takes part in, at twice their limit or more."""

import asyncio

import pytest

from crdtkv.bus.pulling import BATCH
from crdtkv.config.memory import MIB
from crdtkv.node.kernel.events import BusMessage, StreamMessage

from .nats_setups import STREAM, Buses, config_of, jetstream, until
from .test_nats_setups import Site

SUBJECT = "crdtkv.shop.eu.log.eu-1"


class Holding(Buses):
    """Acknowledges nothing by itself."""

    def _put(self, event):
        if isinstance(event, (StreamMessage, BusMessage)):
            self.received.append(event)
        else:
            super()._put(event)


@pytest.fixture
async def holding(tmp_path):
    async with Site(tmp_path) as site:
        server = await site.server()

        def make(**settings):
            buses = Holding(config_of({"url": server.url, "monitor_url": server.monitor_url}, **settings))
            site.push_async_callback(buses.close)
            return buses

        yield make


@pytest.mark.parametrize(("size", "limit", "requested"), [(1, 64, BATCH), (MIB, 8, 8)])
async def test_fetching_pauses_while_batches_are_being_applied(holding, size, limit, requested):
    buses, count, applied = holding(), 3 * limit, []
    await buses.start()
    async with jetstream(buses.config) as js:
        for _ in range(count):
            await js.publish(SUBJECT, bytes(size))
    while len(applied) < count:
        await until(lambda: len(buses.received) >= min(limit, count - len(applied)))
        assert len(buses.received) < limit + requested
        while buses.received:
            applied.append(buses.received.pop())
            buses.remote.ack(applied[-1].handle, applied=True)


async def test_direct_messages_are_dropped_and_the_subscription_goes_on(holding):
    buses, is_free = holding(storage={"memory_mib": 256}), asyncio.Event()
    heard = buses.home._heard

    async def when_free(message):
        await is_free.wait()
        await heard(message)

    buses.home._heard = when_free
    await buses.start()
    session, subject = buses.home._connection.session, "crdtkv.shop.eu.geo.us.eu-1"
    for _ in range(12):  # 1.3 MiB and one message of 4 MiB may wait, beside the one that is being handled
        await session.publish(subject, bytes(MIB))
    await buses.home._connection.js.stream_info(STREAM)  # its answer follows them
    is_free.set()
    await session.publish(subject, b"again")
    await until(lambda: any(event.payload == b"again" for event in buses.received))
    assert len(buses.received) - 1 in (5, 6)


async def test_a_full_stream_drops_its_oldest_messages(holding):
    buses = holding(geo={"stream_max_mib": 8})
    await buses.start()
    async with jetstream(buses.config) as js:
        for _ in range(16):
            last = await js.publish(SUBJECT, bytes(MIB))
        state = (await js.stream_info(STREAM)).state
    assert state.first_seq == last.seq - 6
    assert state.bytes <= 8 * MIB
