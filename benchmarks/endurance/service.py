"""The writes of a busy service: half of them create keys that expire, and half overwrite a fixed set of records."""

import asyncio
import contextlib
import itertools
import os
import time
from collections.abc import Awaitable, Callable
from random import Random

from faults.outages import until_equal

from crdtkv.client.client import Client
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import CrdtkvError
from endurance.workload import SESSIONS

VALUE_BYTES = 1000
WORKERS = 128


class Service:
    """The writes on `records` long-lived keys. Each record has its data center, so that none gets siblings."""

    def __init__(self, clients: list[Client], records: int, expires: bool = True) -> None:
        self._bucket = SESSIONS if expires else "default"
        self._clients = clients
        self._records = records
        self._random = Random(1)
        self._numbers = itertools.count()

    async def write(self, *_: object) -> None:
        """Make the next write."""
        number, is_record = divmod(next(self._numbers), 2)
        if is_record:
            await self.put_record(self._random.randrange(self._records))
        else:
            await self._client_of(number).bucket(self._bucket).put(f"visit:{number:032}", os.urandom(VALUE_BYTES))

    async def write_for(self, seconds: float) -> int:
        """Write as fast as the cluster allows; return the number of acknowledged writes."""
        until_s = time.monotonic() + seconds

        async def work() -> int:
            count = 0
            while time.monotonic() < until_s:
                with contextlib.suppress(CrdtkvError):
                    await self.write()
                    count += 1
            return count

        return sum(await asyncio.gather(*[work() for _ in range(WORKERS)]))

    async def put_record(self, number: int) -> None:
        """Write one record."""
        await self._client_of(number).put(f"record:{number}", os.urandom(VALUE_BYTES))

    def _client_of(self, number: int) -> Client:
        return self._clients[number % len(self._clients)]


async def tombstones_in(clients: list[Client]) -> int:
    """Return the number of tombstones on all nodes, with the keys that have yet to expire."""
    return sum([status["tombstones"]["rows"] for kv in clients for status in (await kv.status(timeout=30)).values()])


async def peak_rate(config: ClusterConfig, count: int, write: Callable[[int], Awaitable[object]]) -> float:
    """Make writes as fast as the cluster takes them; return their rate, up to when all data centers have them."""
    numbers, began_s = iter(range(count)), time.monotonic()

    async def work() -> None:
        for number in numbers:
            await write(number)

    await asyncio.gather(*[work() for _ in range(WORKERS)])
    await until_equal(config)
    return count / (time.monotonic() - began_s)
