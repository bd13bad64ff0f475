"""Measure reads that wait for the disk, and what they do to cached reads beside them, on real processes.

A data center is filled, then restarted with small caches and a library that delays every read of a file. Cold gets ask
for random keys: first one at a time, then from many workers as fast as possible, then at `--times` the serial rate.
Meanwhile another process gets a few cached keys, one at a time. Its latency beside the same rate of cached gets shows
how much of the increase is due to sharing the CPU. Last, it runs while anti-entropy repairs a node that has missed some
writes. Needs Linux and a C compiler.

Run: python benchmarks cold_reads [--keys 40000] [--value-bytes 900] [--pread-us 1000] [--level ONE] [--seconds 4]
"""

import argparse
import asyncio
import multiprocessing
import os
import random
import subprocess
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import crdtkv
from cluster.one_datacenter import config_of
from crdtkv.client.for_each import for_each
from crdtkv.config.model import ClusterConfig, HandoffConfig, StorageConfig
from crdtkv.local.cluster import LocalCluster

HOT = 20
WORKERS = 64
#: The share of keys that a node misses before it is repaired.
MISSED = 0.05
#: A paced load starts its gets in ticks of this length.
TICK_S = 0.002


async def closed_loop(kv: crdtkv.Client, keys: range, workers: int, seconds: float) -> list[float]:
    """Get random keys for a while; return the durations, sorted."""
    durations: list[float] = []
    until = time.perf_counter() + seconds

    async def work() -> None:
        while (began := time.perf_counter()) < until:
            assert await kv.get(f"key:{random.choice(keys)}") is not None
            durations.append(time.perf_counter() - began)

    await asyncio.gather(*(work() for _ in range(workers)))
    return sorted(durations)


async def paced(kv: crdtkv.Client, keys: range, rate: float, seconds: float) -> float:
    """Get random keys at a rate, with a bounded number in flight; return the rate that was reached."""
    began, count = time.perf_counter(), 0
    running: set[asyncio.Task[object]] = set()
    while (elapsed := time.perf_counter() - began) < seconds:
        while count < rate * elapsed and len(running) < 4 * WORKERS:
            count += 1
            running.add(asyncio.ensure_future(kv.get(f"key:{random.choice(keys)}")))
        await asyncio.sleep(TICK_S)
        for task in [task for task in running if task.done()]:
            running.remove(task)
            assert task.result() is not None
    await asyncio.gather(*running)
    return count / (time.perf_counter() - began)


def cached_p99_ms(config: ClusterConfig, level: str, seconds: float) -> float:
    """Return the 99th percentile of sequential gets of the hot keys."""

    async def measure() -> float:
        async with crdtkv.connect(config, timeout=30, consistency=level) as kv:
            await closed_loop(kv, range(HOT), 1, 0.1 * seconds)
            durations = await closed_loop(kv, range(HOT), 1, 0.8 * seconds)
        return 1000 * durations[int(0.99 * len(durations))]

    return asyncio.run(measure())


async def report(config: ClusterConfig, arguments: argparse.Namespace) -> None:
    """Print the rates of cold gets and the latencies of cached ones."""
    cold, seconds, loop = range(HOT, arguments.keys), arguments.seconds, asyncio.get_running_loop()
    async with crdtkv.connect(config, timeout=30, consistency=arguments.level) as kv:
        await closed_loop(kv, cold, WORKERS, seconds / 2)  # loads the indexes and filters
        serial = len(await closed_loop(kv, cold, 1, seconds)) / seconds
        most = len(await closed_loop(kv, cold, WORKERS, seconds)) / seconds
        print(f"cold gets/s: {serial:,.0f} serial, {most:,.0f} with {WORKERS} workers ({most / serial:.1f} x)")
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            alone = await loop.run_in_executor(pool, cached_p99_ms, config, arguments.level, seconds)
            print(f"p99 of cached gets: {alone:.2f} ms alone")
            for name, keys in (("cached", range(HOT)), ("cold", cold)):
                probe = loop.run_in_executor(pool, cached_p99_ms, config, arguments.level, seconds)
                rate = await paced(kv, keys, arguments.times * serial, seconds)
                p99 = await probe
                print(f"  {p99:.2f} ms ({p99 / alone:.1f} x) beside {rate:,.0f} {name} gets/s", flush=True)


async def report_repair(cluster: LocalCluster, arguments: argparse.Namespace) -> None:
    """Print the latencies of cached gets while anti-entropy brings a node up to date."""
    name = max(cluster.nodes)
    await cluster.nodes[name].kill()
    async with crdtkv.connect(cluster.config, timeout=60, consistency=arguments.level) as kv:
        missed = random.sample(range(HOT, arguments.keys), int(MISSED * (arguments.keys - HOT)))
        await for_each(missed, lambda key: kv.put(f"key:{key}", random.randbytes(arguments.value_bytes)), WORKERS)
        await cluster.start_node(name)
        await closed_loop(kv, range(HOT), 1, 1.0)
        durations = await closed_loop(kv, range(HOT), 1, 3 * arguments.seconds)
        nodes = [node for node in (await kv.status()).values() if node]
    repaired = sum(node["counters"].get("merkle_repaired", 0) for node in nodes)
    print(
        f"slowest cached get: {1000 * durations[-1]:,.0f} ms beside the repair of {repaired:,} of {len(missed):,} keys"
    )


async def main(arguments: argparse.Namespace, directory: Path, library: Path) -> None:
    """Fill a cluster, restart it on the slow disk, and measure."""
    storage = StorageConfig(entry_cache_mib=2, block_cache_mib=16, write_buffer_mib=8)
    settings = {"storage": storage, "handoff": HandoffConfig(hints_max=1), "partitions": arguments.partitions}
    config = config_of(1, arguments.nodes).model_copy(update=settings)
    async with LocalCluster(config, directory) as cluster:
        async with crdtkv.connect(config, timeout=60, consistency="LOCAL_ALL") as kv:

            async def put(number: int) -> None:
                await kv.put(f"key:{number}", random.randbytes(arguments.value_bytes))

            await for_each(range(arguments.keys), put, 2 * WORKERS)
        await asyncio.gather(*(node.kill() for node in cluster.nodes.values()))
        os.environ.update(LD_PRELOAD=str(library), PREAD_US=str(arguments.pread_us))
        await asyncio.gather(*map(cluster.start_node, cluster.nodes))
        await report(config, arguments)
        if arguments.nodes >= 3:
            await report_repair(cluster, arguments)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--keys", type=int, default=40_000)
    parser.add_argument("--value-bytes", type=int, default=900)
    parser.add_argument("--pread-us", type=int, default=1000)
    parser.add_argument("--level", default="ONE")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--partitions", type=int, default=16, help="few, for Merkle leaves as full as a large store's")
    parser.add_argument("--seconds", type=float, default=4.0)
    parser.add_argument("--times", type=float, default=8.0, help="the paced load, as a multiple of the serial rate")
    options = parser.parse_args()
    if options.keys <= HOT or min(options.value_bytes, options.nodes, options.seconds, options.times) <= 0:
        parser.error(f"--keys must be above {HOT}, and sizes, counts and times above 0")
    with tempfile.TemporaryDirectory(prefix="crdtkv-cold-") as place:
        source, built = Path(__file__).parents[1] / "faults" / "slow_disk.c", Path(place) / "slow_disk.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", built, source, "-ldl"], check=True)
        asyncio.run(main(options, Path(place) / "cluster", built))
