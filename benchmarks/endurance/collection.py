"""How fast two data centers, 80 ms apart, collect a backlog of tombstones, compared with how fast they take puts.

For each size, a new cluster takes that many puts of 100 bytes, and the keys are deleted. It then restarts with a short
grace period and frequent roll calls, so that all tombstones are due; every other setting is the default. Collection is
timed from the first drop to the last. Exits with 1 if it is slower than the puts. Requires Linux.

Run: python benchmarks collection [--keys 100000 1000000] [--nodes 3]
"""

import argparse
import asyncio
import contextlib
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from pathlib import Path

from cluster.one_datacenter import config_of
from peers import cpu

import crdtkv
from crdtkv.client.client import Client
from crdtkv.config.model import CollectionConfig
from crdtkv.local.cluster import LocalCluster
from endurance.impatient_node import GRACE_S
from endurance.samples import MIB, resident_mib
from endurance.service import peak_rate, tombstones_in
from endurance.soak import DELAY_S, SoakCluster

#: Gives up if no tombstone goes for this long.
PATIENCE_S = 20 * GRACE_S
CACHES = ("storage_memtable_bytes", "storage_block_cache_bytes")


@contextlib.asynccontextmanager
async def clients_of(cluster: LocalCluster) -> AsyncIterator[list[Client]]:
    """Run a cluster, with a client in each data center."""
    async with cluster, contextlib.AsyncExitStack() as stack:
        connections = [crdtkv.connect(cluster.config, datacenter=name, timeout=60) for name in cluster.datacenters]
        yield [await stack.enter_async_context(connection) for connection in connections]


async def collect(cluster: LocalCluster, clients: list[Client]) -> tuple[float, float, float, float]:
    """Wait until no tombstone is left.

    Return the seconds of collection, and a node's CPU seconds, peak MiB, and peak MiB of RocksDB's bounded caches.
    """
    pids = [node.pid for node in cluster.nodes.values()]
    backlog = left = await tombstones_in(clients)
    began_s = moved_s = time.monotonic()
    cpu_s = peak_mib = cached_mib = 0.0
    while left:
        if left == backlog:
            began_s, cpu_s = time.monotonic(), cpu.of_processes(pids)
        await asyncio.sleep(0.5)
        statuses = [status for kv in clients for status in (await kv.status(timeout=30)).values()]
        before, left = left, sum(status["tombstones"]["rows"] for status in statuses)
        cached_mib = max(cached_mib, *[sum(status["figures"][name] for name in CACHES) / MIB for status in statuses])
        peak_mib = max(peak_mib, *map(resident_mib, pids))
        if left < before:
            moved_s = time.monotonic()
        elif time.monotonic() > moved_s + PATIENCE_S:
            sys.exit(f"{left:,} of {backlog:,} tombstones stay")
    return time.monotonic() - began_s, (cpu.of_processes(pids) - cpu_s) / len(pids), peak_mib, cached_mib


async def measure(directory: Path, keys: int, nodes: int) -> bool:
    """Print the row of one size; return whether collection is at least as fast as puts."""
    config = config_of(2, nodes).model_copy(update={"collection": CollectionConfig(interval_s=1)})
    async with clients_of(LocalCluster(config, directory, cuttable=True, delay_s=DELAY_S)) as kvs:
        puts = await peak_rate(config, keys, lambda number: kvs[number % 2].put(f"key:{number:032}", bytes(100)))
        await peak_rate(config, keys, lambda number: kvs[number % 2].delete(f"key:{number:032}"))
        await asyncio.sleep(GRACE_S)
    cluster = SoakCluster(config, directory, cuttable=True, delay_s=DELAY_S)
    async with clients_of(cluster) as kvs:
        seconds, cpu_s, peak_mib, cached_mib = await collect(cluster, kvs)
    rate = keys / seconds
    figures = f"{puts:,.0f} | {rate:,.0f} | {rate / puts:.2f} | {1e6 * cpu_s / keys:.0f} | {peak_mib:.0f}"
    print(f"| {2 * nodes} | {keys:,} | {figures} | {cached_mib:.0f} |", flush=True)
    return rate >= puts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--nodes", type=int, default=3, help="in each data center")
    arguments = parser.parse_args()
    if min(arguments.keys) <= 0 or arguments.nodes < 3:
        parser.error("--keys must be positive, and --nodes at least 3")
    print("| Nodes | Backlog | Puts/s | Collected/s | Ratio | CPU of a node per key, µs | Peak, MiB | RocksDB, MiB |")
    print("|--:" * 8 + "|")
    keeps_pace = []
    for keys in arguments.keys:
        with tempfile.TemporaryDirectory(prefix="crdtkv-collection-") as directory:
            keeps_pace.append(asyncio.run(measure(Path(directory), keys, arguments.nodes)))
    sys.exit(0 if all(keeps_pace) else 1)


if __name__ == "__main__":
    main()
