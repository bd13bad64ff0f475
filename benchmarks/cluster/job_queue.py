"""What taking a job costs in a new queue, and behind many finished jobs.

It runs `enqueue` and `drain` as docs/recipes.md has them, on one data center. Each round enqueues one job and drains
the queue, so it includes a look at the head. A job that always fails waits in both queues. The first round behind the
finished jobs is shown by itself, because the nodes read their index rows then. All processes share the machine.

Run: python benchmarks job_queue [--finished 1000000] [--nodes 3] [--rounds 200]
"""

import argparse
import asyncio
import logging
import re
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

import crdtkv
from cluster.bulk import cpu_s
from cluster.one_datacenter import config_of
from crdtkv.local.cluster import LocalCluster

RECIPES = Path(__file__).parents[2] / "docs" / "recipes.md"
BATCH = 2000


def recipe() -> dict[str, Any]:
    """Return the names that the manual's imports and its job queue define."""
    text, names = RECIPES.read_text(encoding="utf-8"), dict[str, Any]()
    for pattern in (r"import contextlib.*?import crdtkv", r"async def enqueue.*?(?=async def send)"):
        exec(re.findall(pattern, text, re.DOTALL)[0], names)
    return names


async def measure(title: str, jobs: crdtkv.Bucket[Any], rounds: int) -> tuple[float, float]:
    """Print and return the median time of a drain, and the CPU time of a round, in ms."""
    names, ran, times = recipe(), [], []

    async def run(job: int) -> None:
        ran.append(1 / job)

    await names["enqueue"](jobs, 0)
    began_s = time.perf_counter()
    await names["drain"](jobs, run)
    first_s = time.perf_counter() - began_s
    before_s = cpu_s()
    for _ in range(rounds):
        await names["enqueue"](jobs, 1)
        began_s = time.perf_counter()
        await names["drain"](jobs, run)
        times.append(1000 * (time.perf_counter() - began_s))
    assert len(ran) == rounds
    cpu_ms = 1000 * (cpu_s() - before_s) / rounds
    print(f"| {title} | {1000 * first_s:.0f} | {statistics.median(times):.1f} | {cpu_ms:.1f} |", flush=True)
    return statistics.median(times), cpu_ms


async def compare(arguments: argparse.Namespace, directory: Path) -> None:
    cluster = LocalCluster(config_of(1, arguments.nodes), directory)
    async with cluster, crdtkv.connect(cluster.config, timeout=60) as kv:
        jobs = kv.bucket("default")
        print("| Finished jobs | First drain (ms) | Median drain (ms) | CPU per job (ms) |")
        print("|--:|--:|--:|--:|")
        new = await measure("0", jobs, arguments.rounds)
        for start in range(0, arguments.finished, BATCH):
            keys = [f"job:{number:020}" for number in range(start, min(start + BATCH, arguments.finished))]
            await jobs.put_many(dict.fromkeys(keys, 1))
            await asyncio.gather(*map(jobs.delete, keys))
        await asyncio.sleep(1)  # for the slowest replica
        old = await measure(f"{arguments.finished:,}", jobs, arguments.rounds)
        print(f"{old[0] / new[0]:.1f} times as long, and {old[1] / max(new[1], 0.001):.1f} times the CPU")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--finished", type=int, default=1_000_000)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=200)
    logging.disable(logging.ERROR)  # the failing job
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(compare(parser.parse_args(), Path(scratch)))
