"""Latency at a fixed request rate beside etcd, NATS KV and Redis: calm, and with one server throttled.

The systems are set up as in `side_by_side`. A throttled server is stopped for 80 ms of every 100, as by a CPU quota.
Each of the three is throttled in turn, because it matters which: the table has the best case and the worst, by the p99
of puts. Every system gets two seconds to adapt before it is measured.

Run: python benchmarks fixed_rate [--rate 300] [--seconds 5] [--rounds 3]
"""

import argparse
import asyncio
import contextlib
import os
import signal
import tempfile
from pathlib import Path

from peers.crdtkv_cluster import Crdtkv
from peers.etcd import Etcd
from peers.nats_kv import NatsKv
from peers.open_loop import VALUES, Latencies, cells, offer, preload
from peers.redis import Redis
from peers.system import AbsentError, System

from crdtkv.cli.processes import run_loop

CLIENTS, SERVERS, ADAPT_S = 4, 3, 2.0
CASES = "Calm", "One server throttled, best case", "One server throttled, worst case"


async def throttle(pid: int) -> None:
    """Throttle a process until canceled."""
    while True:
        await asyncio.sleep(0.02)
        os.kill(pid, signal.SIGSTOP)
        try:
            await asyncio.sleep(0.08)
        finally:
            os.kill(pid, signal.SIGCONT)


async def measure(system: System, options: argparse.Namespace, throttled: int | None = None) -> Latencies:
    """Measure new clients of a running system."""
    async with contextlib.AsyncExitStack() as stack:
        variant = system.variants("put")[0]
        clients = [await stack.enter_async_context(system.client(32, variant, VALUES)) for _ in range(CLIENTS)]
        if throttled is None:
            await preload(clients[0])
        else:
            stack.callback(asyncio.create_task(throttle(throttled)).cancel)
        await offer(clients, system.failures, options.rate, ADAPT_S)
        return await offer(clients, system.failures, options.rate, options.seconds)


async def run(system: System, options: argparse.Namespace) -> list[Latencies]:
    """Return one round of the `CASES`."""
    with tempfile.TemporaryDirectory(prefix="crdtkv-fixed-rate-") as directory:
        async with system.running(Path(directory)) as pids:
            calm = await measure(system, options)
            throttled = [await measure(system, options, pid) for pid in pids[:SERVERS]]
    throttled.sort(key=lambda one: one.percentiles()[1])
    return [calm, throttled[0], throttled[-1]]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=int, default=300)
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if options.rate < 10 or min(options.seconds, options.rounds) < 1:
        parser.error("--rate must be at least 10, and --seconds and --rounds at least 1")
    results: dict[System, list[list[Latencies]]] = {}
    for system in Crdtkv(), Etcd(None), NatsKv(None), Redis(None):
        try:
            system.require()
            results[system] = []
        except AbsentError as error:
            print(f"{system.name} is skipped: {error}")
    for _ in range(options.rounds):
        for system, rounds in results.items():
            rounds.append(run_loop(run(system, options)))
    print("| Case | System | Put, p50 / p99 (ms) | Get, p50 / p99 (ms) | Failed |\n|---|---|--:|--:|--:|")
    for position, case in enumerate(CASES):
        for system, rounds in results.items():
            print(f"| {case} | {system.name} | {cells([one[position] for one in rounds])} |")


if __name__ == "__main__":
    main()
