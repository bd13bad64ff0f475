"""Measure how costs grow with the stored data, on real processes.

One data center of three nodes is filled with incompressible values up to each size in `--keys`. At each size the nodes
are killed and restarted before anything is read. Restart CPU is the total of all nodes until their Merkle trees are
ready. Write amplification counts the bytes that one node sends to the disk, log included, per byte of value (Linux
only). The operating system's page cache stays warm.

Run: python benchmarks growth [--keys 20000 200000 2000000] [--value-bytes 1000] [--memory-mib 160]
"""

import argparse
import asyncio
import random
import shutil
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import crdtkv
from cluster.one_datacenter import config_of
from crdtkv.autoscale.utilisation import cpu_seconds
from crdtkv.client.for_each import for_each
from crdtkv.config.model import StorageConfig
from crdtkv.local.cluster import LocalCluster

NODES = 3
WORKERS = 128
FEW = 10


def key_of(number: int) -> str:
    """Return the name of a bulk key."""
    return f"key:{number:09}"


def written_bytes(cluster: LocalCluster) -> int:
    """Return how much the first node has written to the disk since it started."""
    counters = Path(f"/proc/{cluster.nodes['eu-1'].pid}/io").read_text()
    return int(counters.split("\nwrite_bytes:")[1].split()[0])


async def median_ms(act: Callable[[], Awaitable[object]]) -> float:
    """Return the median duration of sequential calls."""
    times = []
    for _ in range(21):
        began = time.perf_counter()
        await act()
        times.append(time.perf_counter() - began)
    return 1000 * statistics.median(times)


async def fill(cluster: LocalCluster, numbers: range, value_bytes: int) -> dict[str, float]:
    """Add keys, and return the write figures."""
    async with crdtkv.connect(cluster.config, timeout=60) as kv:

        async def put(number: int) -> None:
            await kv.put(key_of(number), random.randbytes(value_bytes))

        for number in range(FEW):
            await kv.put(f"few:{number}", random.randbytes(value_bytes), consistency="LOCAL_ALL")
        began, before = time.perf_counter(), written_bytes(cluster)
        await for_each(numbers, put, WORKERS)
        return {
            "puts/s": len(numbers) / (time.perf_counter() - began),
            "write amplification": (written_bytes(cluster) - before) / (len(numbers) * value_bytes),
        }


async def restart(cluster: LocalCluster) -> dict[str, float]:
    """Kill and restart all nodes, and return what that cost."""
    await asyncio.gather(*(node.kill() for node in cluster.nodes.values()))
    await asyncio.gather(*map(cluster.start_node, cluster.nodes))
    async with crdtkv.connect(cluster.config) as kv:
        while not all(node and node["merkle_built"] for node in (await kv.status()).values()):  # noqa: ASYNC110
            await asyncio.sleep(0.2)
    return {"restart CPU, s": cpu_seconds(cluster.config)}


async def read(kv: crdtkv.Client, keys: int) -> dict[str, float]:
    """Return the read figures."""

    async def get(_: int = 0) -> None:
        assert await kv.get(key_of(random.randrange(keys))) is not None

    async def scan() -> None:
        assert len([key async for key, _ in kv.scan("few:")]) == FEW

    async def read_range() -> None:
        assert len([key async for key, _ in kv.range(key_of(random.randrange(keys - FEW)), limit=FEW)]) == FEW

    async def watch() -> None:
        async with kv.watch("few:") as changes:
            async for change in changes:
                if change is crdtkv.CAUGHT_UP:
                    break

    began, gets = time.perf_counter(), min(keys, 20_000)
    await for_each(range(gets), get, WORKERS)
    return {
        "quorum gets/s": gets / (time.perf_counter() - began),
        "one quorum get, ms": await median_ms(get),
        "scan of 10 keys, ms": await median_ms(scan),
        "range of 10 keys, ms": await median_ms(read_range),
        "start of a watch on 10 keys, ms": await median_ms(watch),
    }


async def main(sizes: list[int], value_bytes: int, memory_mib: int) -> None:
    """Print the figures of each size as soon as they are known."""
    config = config_of(1, NODES).model_copy(update={"storage": StorageConfig(memory_mib=memory_mib)})
    with tempfile.TemporaryDirectory(prefix="crdtkv-growth-") as directory:
        needed = 1.5 * NODES * sizes[-1] * (value_bytes + 200)
        if shutil.disk_usage(directory).free < needed:
            raise SystemExit(f"{directory} must have {needed / 2**30:.1f} GiB free: set TMPDIR or lower --keys")
        async with LocalCluster(config, Path(directory)) as cluster:
            for before, keys in zip([0, *sizes], sizes, strict=False):
                figures = await fill(cluster, range(before, keys), value_bytes) | await restart(cluster)
                async with crdtkv.connect(config, timeout=60, consistency="LOCAL_QUORUM") as kv:
                    figures |= await read(kv, keys)
                print(f"{keys:,} keys")
                for name, figure in figures.items():
                    print(f"  {name:<34}{figure:>10,.1f}", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--keys", type=int, nargs="+", default=[20_000, 200_000, 2_000_000])
    parser.add_argument("--value-bytes", type=int, default=1000)
    parser.add_argument("--memory-mib", type=int, default=160)
    arguments = parser.parse_args()
    if min(arguments.keys) <= FEW or arguments.value_bytes < 1:
        parser.error(f"--keys must be above {FEW}, and --value-bytes above 0")
    asyncio.run(main(sorted(set(arguments.keys)), arguments.value_bytes, arguments.memory_mib))
