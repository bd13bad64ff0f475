"""Which figure of a node predicts latency: its CPU use, or the time for which requests wait for its thread.

Clients send requests at random times, whatever the answers do, and double the rate until the p99 exceeds `LIMIT_MS`.
All nodes are confined to one core and the clients to another, so three nodes stand for a shared host or a CPU quota.

Run: python benchmarks load_signals [--seconds 5] [--first-rate 250] [--last-rate 16000]
"""

import argparse
import asyncio
import contextlib
import gc
import math
import os
import random
import statistics
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import crdtkv
from cluster.one_datacenter import config_of
from crdtkv.autoscale.utilisation import measured
from crdtkv.cli.processes import run_loop
from crdtkv.local.cluster import LocalCluster

CLIENTS, KEYS, LIMIT_MS = 16, 5000, 100


class Load(NamedTuple):
    """A cluster, and what its clients do."""

    nodes: int
    put_share: float
    value_bytes: int


class Row(NamedTuple):
    """The figures of one rate."""

    p50_ms: float
    p99_ms: float
    cpu: float
    wait_ms: float


LOADS = Load(1, 0.3, 2000), Load(1, 1.0, 4000), Load(3, 0.3, 2000), Load(3, 1.0, 100)


async def offer(clients: list[crdtkv.Client], load: Load, rate: float, seconds: float) -> list[float]:
    """Return the latencies in milliseconds, each from the time at which its request was due."""
    took_ms, value = [], os.urandom(load.value_bytes)

    async def request(since_s: float) -> None:
        client, key = random.choice(clients), str(random.randrange(KEYS))
        with contextlib.suppress(crdtkv.CrdtkvError):
            await (client.put(key, value) if random.random() < load.put_share else client.get(key))
        took_ms.append(1000 * (time.monotonic() - since_s))

    due_s = began_s = time.monotonic()
    async with asyncio.TaskGroup() as requests:
        while (due_s := due_s + random.expovariate(rate)) < began_s + seconds:
            if due_s > time.monotonic():
                await asyncio.sleep(max(due_s - time.monotonic(), 0.001))
            requests.create_task(request(min(due_s, time.monotonic())))
    return took_ms


async def climb(cluster: LocalCluster, load: Load, options: argparse.Namespace, rows: list[Row]) -> None:
    async with contextlib.AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(crdtkv.connect(cluster.config)) for _ in range(CLIENTS)]
        await clients[0].put_many({str(key): os.urandom(load.value_bytes) for key in range(KEYS)}, timeout=60)
        await offer(clients, load, options.first_rate, options.seconds)
        gc.freeze()
        rate, p99_ms = options.first_rate, 0.0
        while rate <= options.last_rate and p99_ms < LIMIT_MS:
            own_s = time.process_time()
            took_ms, uses = await asyncio.gather(
                offer(clients, load, rate, options.seconds),
                measured(cluster.config.nodes, options.seconds, cluster.config.security),
            )
            cuts = statistics.quantiles(took_ms, n=100)
            cpu = statistics.fmean(one.cpu for one in uses.values())
            wait_ms = statistics.fmean(1000 * (one.wait_s or 0) for one in uses.values())
            print(
                f"| {load.nodes} | {load.put_share:.0%} of {load.value_bytes:,} B | {rate:,} | {cuts[49]:.1f} / "
                f"{cuts[98]:.0f} | {cpu:.0%} | {wait_ms:.2f} | {(time.process_time() - own_s) / options.seconds:.0%} |",
                flush=True,
            )
            rows.append(Row(cuts[49], cuts[98], cpu, wait_ms))
            rate, p99_ms = 2 * rate, cuts[98]


async def run(load: Load, options: argparse.Namespace, cores: list[int], rows: list[Row]) -> None:
    os.sched_setaffinity(0, cores[:1])  # the servers inherit this core
    with tempfile.TemporaryDirectory() as directory:
        async with LocalCluster(config_of(1, load.nodes), Path(directory)) as cluster:
            os.sched_setaffinity(0, cores[-1:])
            await climb(cluster, load, options, rows)
    os.sched_setaffinity(0, cores)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--first-rate", type=int, default=250)
    parser.add_argument("--last-rate", type=int, default=16000)
    options = parser.parse_args()
    if options.first_rate * options.seconds < 20:
        parser.error("--first-rate and --seconds must give at least 20 requests")
    print("| Nodes | Puts | Requests/s | p50 / p99 (ms) | CPU of a node | Wait (ms) | CPU of the clients |")
    print("|--:|---|--:|--:|--:|--:|--:|")
    rows: list[Row] = []
    for load in LOADS:
        run_loop(run(load, options, sorted(os.sched_getaffinity(0)), rows))
    p50, p99, cpu, wait = ([math.log(max(one, 1e-6)) for one in column] for column in zip(*rows, strict=True))
    for name, signal in (("CPU", cpu), ("wait", wait)):
        both = " and ".join(f"{statistics.correlation(signal, latency):.2f}" for latency in (p50, p99))
        print(f"correlation of the logarithms of {name} with those of p50 and p99: {both}")


if __name__ == "__main__":
    main()
