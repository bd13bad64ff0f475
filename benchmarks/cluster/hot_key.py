"""Reads of which most are of one key: how many are possible before and after its replicas share them.

One data center of `--nodes` nodes. `--clients` clients read at ONE, `--workers` requests at a time each: `--share` of
the reads are of one key, the others of 1,000. A node finds the key within 10 seconds, and tells the clients
(`SpreadReads`). So that the nodes are what limits the rate, and not the clients, each may use only `--core` of a core:
that takes root and Linux with the cpu controller of cgroups (version 1). `--core 0` sets no limit. All
processes share the machine.

Run: python benchmarks hot_key [--nodes 5] [--share 0.8] [--clients 4] [--workers 1000] [--core 0.05]
"""

import argparse
import asyncio
import contextlib
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

import crdtkv
from cluster.one_datacenter import config_of
from crdtkv.autoscale.utilisation import measured
from crdtkv.local.cluster import LocalCluster

OTHERS = 1000
GROUPS = Path("/sys/fs/cgroup/cpu")
PERIOD_US = 20_000


@contextlib.contextmanager
def limited(cluster: LocalCluster, core: float) -> Iterator[None]:
    """Let each node use only this share of a core."""
    groups = [GROUPS / f"crdtkv-{name}-{child.pid}" for name, child in cluster.nodes.items()]
    for group, child in zip(groups, cluster.nodes.values(), strict=True):
        group.mkdir()
        (group / "cpu.cfs_period_us").write_text(str(PERIOD_US))
        (group / "cpu.cfs_quota_us").write_text(str(int(core * PERIOD_US)))
        (group / "cgroup.procs").write_text(str(child.pid))
    yield
    for group, child in zip(groups, cluster.nodes.values(), strict=True):
        (GROUPS / "cgroup.procs").write_text(str(child.pid))
        group.rmdir()


async def run(arguments: argparse.Namespace, directory: Path) -> None:
    async with LocalCluster(config_of(1, arguments.nodes), directory) as cluster, contextlib.AsyncExitStack() as opened:
        clients = [await opened.enter_async_context(crdtkv.connect(cluster.config)) for _ in range(arguments.clients)]
        await clients[0].put_many({"hot": "v" * 100} | {f"other:{number}": "v" * 100 for number in range(OTHERS)})
        count = 0

        async def read(kv: crdtkv.Client) -> None:
            nonlocal count
            random = Random()
            while True:
                is_hot = random.random() < arguments.share
                await kv.get("hot" if is_hot else f"other:{random.randrange(OTHERS)}", consistency=crdtkv.ONE)
                count += 1

        with limited(cluster, arguments.core) if arguments.core else contextlib.nullcontext():
            reading = [asyncio.create_task(read(kv)) for kv in clients * arguments.workers]
            rates = []
            for title, after_s in (("at the first replica", 1.0), ("at all replicas", 14.0)):
                await asyncio.sleep(after_s)
                before, began_s = count, time.perf_counter()
                use = await measured(cluster.config.nodes, 6.0, cluster.config.security)
                rates.append((count - before) / (time.perf_counter() - began_s))
                shares = " ".join(f"{one.cpu:.3f}" for one in use.values())
                print(f"hot key read {title}: {rates[-1]:,.0f} reads/s; each node used of a core: {shares}")
            print(f"{rates[1] / rates[0]:.1f} times as many reads")
            for task in reading:
                task.cancel()
            await asyncio.gather(*reading, return_exceptions=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--share", type=float, default=0.8)
    parser.add_argument("--clients", type=int, default=4)
    parser.add_argument("--workers", type=int, default=1000)
    parser.add_argument("--core", type=float, default=0.05)
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(run(parser.parse_args(), Path(directory)))


if __name__ == "__main__":
    main()
