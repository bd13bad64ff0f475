"""The synchronous client with 1, 16 and 64 threads, beside redis-py.

One data center of three nodes, puts at LOCAL_QUORUM and gets at ONE. Redis has two replicas, fsyncs every write before
it answers, and each write waits for one replica (`WAIT 1`); gets ask the primary. Values have 100 bytes. The systems
take turns; the figures are medians of all rounds, in operations a second.

Needs: redis-server, and the Python packages redis hiredis; without them only crdtkv is measured.

Run: python benchmarks sync_client [--seconds 3] [--rounds 3] [--threads 1,16,64]
"""

import argparse
import asyncio
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median
from typing import Any

from peers.redis import ACKNOWLEDGING, WAIT_MS, Redis
from peers.system import AbsentError

import crdtkv.sync
from cluster.one_datacenter import config_of
from crdtkv.local.cluster import LocalCluster

VALUE = "x" * 100
KEYS = 1000
Operations = dict[str, Callable[[int], Any]]


def rate(operation: Callable[[int], Any], threads: int, seconds: float) -> float:
    """Return how many operations a second so many threads make together."""
    counts = [0] * threads
    ends = time.monotonic() + seconds

    def work(thread: int) -> None:
        while time.monotonic() < ends:
            operation((thread * 7919 + counts[thread]) % KEYS)
            counts[thread] += 1

    running = [threading.Thread(target=work, args=(number,)) for number in range(threads)]
    for thread in running:
        thread.start()
    for thread in running:
        thread.join()
    return sum(counts) / seconds


def of_redis(port: int) -> Operations:
    """Return the operations of a Redis primary; the servers are those of `side_by_side.py`."""
    import redis

    client = redis.Redis(port=port)

    def put(number: int) -> None:
        pipe = client.pipeline(transaction=False)
        pipe.set(f"k{number}", VALUE)
        pipe.wait(ACKNOWLEDGING, WAIT_MS)
        pipe.execute()

    return {"put": put, "get": lambda number: client.get(f"k{number}")}


def measure(address: str, theirs: Operations, arguments: argparse.Namespace) -> None:
    """Measure both systems in turns, and print a table."""
    with crdtkv.sync.connect(address) as kv:
        ours: Operations = {
            "put": lambda number: kv.put(f"k{number}", VALUE),
            "get": lambda number: kv.get(f"k{number}", consistency="ONE"),
        }
        print("| operation | threads | crdtkv.sync, 1/s | redis-py, 1/s | ratio |\n|---|---|---|---|---|")
        for name in ours:
            for threads in map(int, arguments.threads.split(",")):
                found = [
                    [rate(operations[name], threads, arguments.seconds) for operations in (ours, theirs) if operations]
                    for _ in range(arguments.rounds)
                ]
                here, *there = map(median, zip(*found, strict=True))
                beside = f"{there[0]:,.0f} | {here / there[0]:.2f}" if there else "- | -"
                print(f"| {name} | {threads} | {here:,.0f} | {beside} |", flush=True)


async def run(arguments: argparse.Namespace, directory: Path) -> None:
    config, redis, theirs = config_of(1, 3), Redis(None), Operations()
    async with AsyncExitStack() as running:
        try:
            redis.require()
            await running.enter_async_context(redis.running(directory))
            theirs = of_redis(redis.port)
        except AbsentError as error:
            print(f"without Redis: {error}")
        await running.enter_async_context(LocalCluster(config, directory))
        address = ",".join(f"{node.host}:{node.port}" for node in config.nodes)
        await asyncio.to_thread(measure, address, theirs, arguments)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=3.0)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--threads", default="1,16,64")
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(run(parser.parse_args(), Path(directory)))


if __name__ == "__main__":
    main()
