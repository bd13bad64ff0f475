"""A node stops while a NATS session is slow to close."""

import asyncio
import gc

from crdtkv.bus.connection import Connection, canceled
from crdtkv.bus.session import Session


def test_a_close_that_is_cut_short_logs_nothing(caplog):
    class Slow(Session):
        async def close(self):
            await asyncio.Event().wait()

    async def stop():
        using = asyncio.create_task(Connection("nats://x", "test")._use(Slow(), lambda _: asyncio.Event().wait()))
        await asyncio.sleep(0)
        await canceled([using])

    asyncio.run(stop())
    gc.collect()
    assert "never retrieved" not in caplog.text
