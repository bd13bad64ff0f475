"""How many keys a second a join and a restore move, on real processes.

One data center of three nodes gets `--keys` keys of `--value-bytes`; it is backed up when it has `--restored` of them.
*join*: a fourth node joins, and gains about three quarters of the keys. *serves* is the time until the ring has
changed, *complete* until the former replicas have also dropped what they gave away. *restore* runs `crdtkv backup
restore` on two of the copies into a new cluster of one node, the start of the program included. Rates count all keys of
the cluster or backup. CPU time is that of all processes; compare it if the machine is busy. With `--workers`, so
many tasks put new keys during the join, which then yields to them.

It uses only what earlier commits have: run it with their package for a ratio.

Run: python benchmarks bulk [--keys 200000] [--restored 150000] [--value-bytes 100] [--workers 0]
"""

import argparse
import asyncio
import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import crdtkv
from cluster.one_datacenter import config_of
from cluster.program import carried_out
from cluster.ring_change import Load
from crdtkv.config.model import ClusterConfig
from crdtkv.local.cluster import LocalCluster
from crdtkv.version import shown_version

FILLERS = 256
LOOK_EVERY_S = 0.2
CHECKED_EVERY = 100


def cpu_s(cluster: LocalCluster) -> float:
    """Return the CPU time of the running nodes, and of the programs that have ended."""
    ticks = 0
    for node in cluster.nodes.values():
        fields = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
    ended = os.times()
    return ticks / os.sysconf("SC_CLK_TCK") + ended.children_user + ended.children_system


class Clock:
    """Prints the time and CPU time since it was made."""

    def __init__(self, cluster: LocalCluster, keys: int) -> None:
        self._cluster, self._keys = cluster, keys
        self._began_s, self._cpu_s = time.monotonic(), cpu_s(cluster)

    def show(self, what: str) -> float:
        """Print one row; return the seconds."""
        took_s, used_s = time.monotonic() - self._began_s, cpu_s(self._cluster) - self._cpu_s
        rate, cost = self._keys / took_s, used_s / self._keys * 1e6
        print(f"{what:<15}{took_s:6.1f} s {rate:9,.0f} keys/s {cost:6.0f} µs of CPU a key", flush=True)
        return took_s


async def fill(kv: crdtkv.Client, numbers: range, value_bytes: int) -> None:
    left = iter(numbers)

    async def work() -> None:
        for number in left:
            await kv.put(f"key:{number}", os.urandom(value_bytes))

    await asyncio.gather(*(work() for _ in range(FILLERS)))


async def check(kv: crdtkv.Client, keys: int) -> None:
    """End the benchmark if a sample of the keys cannot be read from all their replicas."""
    found = await kv.get_many([f"key:{number}" for number in range(0, keys, CHECKED_EVERY)], consistency="LOCAL_ALL")
    if None in found.values():
        raise SystemExit("keys are missing")


async def until(kv: crdtkv.Client, holds: Callable[[dict[str, Any]], bool]) -> None:
    """Wait until something holds for the status of every node."""
    while not all(node is not None and holds(node) for node in (await kv.status(timeout=30)).values()):  # noqa: ASYNC110
        await asyncio.sleep(LOOK_EVERY_S)


async def join(cluster: LocalCluster, kv: crdtkv.Client, keys: int, four: ClusterConfig, workers: int) -> None:
    cluster.add_nodes(four)
    new = four.datacenters["eu"].nodes[-1]
    await cluster.nodes[new.name].start()
    load = Load(kv, workers)
    await asyncio.sleep(3)  # until the new process waits to be added, and the others know their load
    before = len(load.kept)
    clock = Clock(cluster, keys)
    await kv.change_ring("join", new.name, weights={new.name: 1}, address=(new.host, new.port), zone=new.zone)
    await until(kv, lambda node: bool(node["ring"].get(new.name)) and not node["ring_change"])
    clock.show("join, serves")
    await until(kv, lambda node: not node["former_shards"])
    took_s = clock.show("join, complete")
    await load.stop()
    if workers:
        print(f"puts/s: {before / 3:,.0f} before the join, {(len(load.kept) - before) / took_s:,.0f} during it")


async def main(keys: int, restored: int, value_bytes: int, workers: int) -> None:
    print(f"crdtkv {shown_version()} in {Path(crdtkv.__file__).parent}", flush=True)
    four, one = config_of(1, 4), config_of(1, 1)
    eu = four.datacenters["eu"]
    three = four.model_copy(update={"datacenters": {"eu": eu.model_copy(update={"nodes": eu.nodes[:3]})}})
    with tempfile.TemporaryDirectory(prefix="crdtkv-bulk-") as name:
        directory = Path(name)
        async with LocalCluster(three, directory / "three") as cluster, crdtkv.connect(three, timeout=30) as kv:
            await fill(kv, range(restored), value_bytes)
            await carried_out("backup", "create", "measured", cwd=cluster.directory)
            copies = [cluster.directory / node / "backups" / "measured" for node in ("eu-1", "eu-2")]
            await fill(kv, range(restored, keys), value_bytes)
            await join(cluster, kv, keys, four, workers)
            await check(kv, keys)
        async with LocalCluster(one, directory / "one") as cluster, crdtkv.connect(one, timeout=30) as kv:
            clock = Clock(cluster, restored)
            await carried_out("backup", "restore", *copies, cwd=cluster.directory)
            clock.show("restore")
            await check(kv, restored)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--keys", type=int, default=200_000)
    parser.add_argument("--restored", type=int, default=150_000, help="keys in the backup; at most --keys")
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--workers", type=int, default=0, help="tasks that put keys during the join")
    arguments = parser.parse_args()
    restored = min(arguments.restored, arguments.keys)
    asyncio.run(main(arguments.keys, restored, arguments.value_bytes, arguments.workers))
