"""Requests on a fixed schedule, which a stall does not slow down: each one that is due meanwhile counts as late."""

import asyncio
import contextlib
import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random

from crdtkv.client.for_each import for_each
from crdtkv.loadgen.workloads import Call
from peers.system import CarryOut

RECORDS = 2_000
VALUES = [bytes(100)]


@dataclass
class Latencies:
    """Milliseconds by operation, failed requests included."""

    of: dict[str, list[float]] = field(default_factory=lambda: {"put": [], "get": []})
    failed: int = 0

    def percentiles(self) -> list[float]:
        """Return p50 and p99 of puts, then of gets."""
        cuts = [statistics.quantiles(samples, n=100) for samples in self.of.values()]
        return [cut[percent - 1] for cut in cuts for percent in (50, 99)]


async def preload(client: CarryOut) -> None:
    """Write every record."""
    await for_each(range(RECORDS), lambda record: client(Call("put", record)), 16)


async def offer(
    clients: Sequence[CarryOut], failures: tuple[type[Exception], ...], rate: float, seconds: float
) -> Latencies:
    """Send as many puts as gets, at `rate` in all."""
    result, random = Latencies(), Random()

    async def request(kind: str, since_s: float) -> None:
        result.failed += 1
        with contextlib.suppress(*failures):
            await random.choice(clients)(Call(kind, random.randrange(RECORDS)))
            result.failed -= 1
        result.of[kind].append(1000 * (time.monotonic() - since_s))

    due_s = time.monotonic()
    async with asyncio.TaskGroup() as requests:
        for kind in ["put", "get"] * round(rate * seconds / 2):
            due_s += 1 / rate
            await asyncio.sleep(due_s - time.monotonic())  # timers may fire a little early
            requests.create_task(request(kind, min(due_s, time.monotonic())))
    return result


def cells(rounds: Sequence[Latencies]) -> str:
    """Return the table cells of puts and gets, as medians over rounds, and of all failures."""
    medians = map(statistics.median, zip(*[one.percentiles() for one in rounds], strict=True))
    return "{:.1f} / {:.1f} | {:.1f} / {:.1f}".format(*medians) + f" | {sum(one.failed for one in rounds)}"
