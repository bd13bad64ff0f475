"""`Import` with a source that blocks."""

import asyncio
import threading
from types import SimpleNamespace

from crdtkv.transfer.importing import Import
from crdtkv.transfer.tally import Tally


def test_a_canceled_import_does_not_wait_for_a_stalled_source():
    answered, ended = threading.Event(), []

    def pages():
        ended.append(answered.wait(10))
        yield []

    async def interrupted():
        running = asyncio.create_task(Import(SimpleNamespace(bucket=str), "b", Tally()).run_pages(pages()))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        running.cancel()

    asyncio.run(interrupted())
    assert ended == []
    answered.set()
