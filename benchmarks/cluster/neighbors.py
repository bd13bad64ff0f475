"""The latency of light clients beside heavy work on the same three nodes, and the rate of that work.

Four clients send small puts and quorum gets at a fixed rate. The heavy client is a process of its own. `refill` empties
a node, and `collection` lets the tombstones of all keys fall due at once; both are measured until they end.

Run: python benchmarks neighbors [put_many get_many scan large_puts refill collection] [--keys 100000]
"""

import argparse
import asyncio
import contextlib
import multiprocessing
import os
import shutil
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from multiprocessing.sharedctypes import Synchronized
from pathlib import Path

from endurance.service import tombstones_in
from endurance.soak import SoakCluster
from peers.open_loop import VALUES, Latencies, cells, offer, preload

import crdtkv
from cluster.one_datacenter import config_of
from crdtkv.cli.processes import run_loop
from crdtkv.client.for_each import for_each
from crdtkv.config.model import ClusterConfig, CollectionConfig
from crdtkv.loadgen.benchmark import verbs_of
from crdtkv.local.cluster import LocalCluster
from crdtkv.quorum.level import LOCAL_QUORUM

BATCH, VALUE_BYTES = 2_000, 200
CLIENTS = "put_many", "get_many", "scan", "large_puts"
CASES = *CLIENTS, "refill", "collection"

Offer = Callable[[float], Awaitable[Latencies]]


def key_of(number: int) -> str:
    return f"bulk:{number}"


async def work(kv: crdtkv.Client, case: str) -> AsyncIterator[int]:
    """Do one round of heavy work, yielding the numbers of keys that are done."""
    keys = [*map(key_of, range(BATCH))]
    if case == "put_many":
        yield [*(await kv.put_many(dict.fromkeys(keys, bytes(VALUE_BYTES)))).values()].count(None)
    elif case == "get_many":
        yield sum(isinstance(value, bytes) for value in (await kv.get_many(keys)).values())
    elif case == "scan":
        async for _ in kv.scan("bulk:"):
            yield 1
    else:
        await asyncio.gather(kv.put(f"large:{time.monotonic()}", os.urandom(400 * 1000)), asyncio.sleep(0.05))
        yield 1


def heavy_client(config: ClusterConfig, case: str, done: "Synchronized[int]") -> None:
    async def run() -> None:
        async with crdtkv.connect(config) as kv:
            while True:
                async for keys in work(kv, case):
                    done.value += keys

    run_loop(run())


async def beside_client(config: ClusterConfig, case: str, light: Offer, seconds: int) -> str:
    context = multiprocessing.get_context("spawn")
    done = context.Value("q", lock=False)
    process = context.Process(target=heavy_client, args=(config, case, done))
    process.start()
    try:
        await asyncio.sleep(2)
        alone = -done.value
        await asyncio.sleep(seconds)
        alone += done.value
        await light(1)
        before = done.value
        latencies = await light(seconds)
        return f"{cells([latencies])} | {(done.value - before) / seconds:,.0f} | {alone / seconds:,.0f}"
    finally:
        process.kill()
        process.join()


async def until(is_over: Callable[[], Awaitable[bool]], light: Offer, keys: int) -> str:
    total, began_s = Latencies(), time.monotonic()
    async with asyncio.timeout(120 + keys / 100):
        while not total.of["put"] or not await is_over():
            second = await light(1)
            total.failed += second.failed
            for kind, samples in second.of.items():
                total.of[kind] += samples
    return f"{cells([total])} | {keys / (time.monotonic() - began_s):,.0f} |"


async def beside_refill(cluster: LocalCluster, kv: crdtkv.Client, light: Offer, keys: int) -> str:
    async def is_over() -> bool:
        status = (await kv.status()).get("eu-3")
        return bool(status and status["counters"].get("entries_copied") and not status["comparing"])

    await cluster.nodes["eu-3"].stop()
    shutil.rmtree(cluster.directory / "eu-3")
    await cluster.start_node("eu-3", ready=False)
    return await until(is_over, light, keys)


async def beside_collection(kv: crdtkv.Client, light: Offer, keys: int) -> str:
    async def is_over() -> bool:
        return not await tombstones_in([kv])

    await for_each(map(key_of, range(keys)), kv.delete, 256)
    backlog = await tombstones_in([kv])
    async with asyncio.timeout(300):
        while await tombstones_in([kv]) >= backlog:
            await light(1)
    return await until(is_over, light, keys)


async def measure(directory: Path, options: argparse.Namespace) -> None:
    config = config_of(1, 3).model_copy(update={"collection": CollectionConfig(interval_s=1)})
    async with SoakCluster(config, directory) as cluster, contextlib.AsyncExitStack() as stack:
        kv, *others = [await stack.enter_async_context(crdtkv.connect(config)) for _ in range(5)]
        clients = [verbs_of(other, LOCAL_QUORUM, VALUES) for other in others]

        def light(seconds: float) -> Awaitable[Latencies]:
            return offer(clients, (crdtkv.CrdtkvError,), options.rate, seconds)

        await for_each(range(options.keys), lambda number: kv.put(key_of(number), os.urandom(VALUE_BYTES)), 256)
        await preload(clients[0])
        print("| Beside | Put, p50 / p99 (ms) | Get, p50 / p99 (ms) | Failed | Its keys/s | Its keys/s alone |")
        print(f"|---|--:|--:|--:|--:|--:|\n| nothing | {cells([await light(options.seconds)])} | | |")
        for case in sorted(options.cases, key=CASES.index):
            if case in CLIENTS:
                row = await beside_client(config, case, light, options.seconds)
            elif case == "refill":
                row = await beside_refill(cluster, kv, light, options.keys)
            else:
                row = await beside_collection(kv, light, options.keys)
            print(f"| {case} | {row} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cases", nargs="*", default=CASES, metavar="CASE")
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--rate", type=int, default=300)
    parser.add_argument("--seconds", type=int, default=10)
    options = parser.parse_args()
    if not set(options.cases) <= set(CASES):
        parser.error(f"a case is one of {', '.join(CASES)}")
    if options.keys < BATCH or options.rate < 10 or options.seconds < 1:
        parser.error(f"--keys must be at least {BATCH}, --rate at least 10, and --seconds at least 1")
    with tempfile.TemporaryDirectory(prefix="crdtkv-neighbors-") as directory:
        run_loop(measure(Path(directory), options))


if __name__ == "__main__":
    main()
