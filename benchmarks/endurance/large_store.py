"""Take three replicas of a large store through a kill, a repair, a replacement, a backup and a restore.

Values are incompressible. Beside all but the fill and the restore, a client sends `RATE` requests a second, a third of
them puts. For the *repair*, a node misses the overwrites of 1% of the keys, and gets no hints. The *backup* goes to a
directory on the same disk, and the *restore* into three empty nodes. A *scan* then checks every key and value.

Run it with two sizes, and compare the CPU time per key: it shows what grows faster than the data. Requires Linux, and
free space for seven times the values.

Run: python benchmarks large_store [--keys 5000000] [--value-bytes 2000] [--memory-mib 1024]
"""

import argparse
import asyncio
import contextlib
import os
import random
import shutil
import tempfile
import time
import zlib
from collections.abc import AsyncIterator
from pathlib import Path

from cluster.bulk import cpu_s, until, with_nodes
from cluster.growth import key_of, peak_mib
from cluster.one_datacenter import config_of
from cluster.program import carried_out

import crdtkv
from crdtkv.cli.processes import run_loop
from crdtkv.client.for_each import for_each
from crdtkv.config.model import ClusterConfig, HandoffConfig, StorageConfig
from crdtkv.local.cluster import LocalCluster
from endurance.workload import Workload

RATE = 200
WORKERS = 256
CALM_S = 10


def signed(key: str, content: bytes) -> bytes:
    """Return a value that shows whether it is intact, and under its own key."""
    return content + zlib.crc32(key.encode() + content).to_bytes(4, "big")


class Run:
    """The steps on a store of one size."""

    def __init__(self, keys: int, value_bytes: int) -> None:
        self._keys = keys
        self._value_bytes = value_bytes

    async def maintain(self, cluster: LocalCluster, kv: crdtkv.Client, four: ClusterConfig, backups: Path) -> None:
        """Fill a cluster, and go through the steps up to the backup."""
        async with self._step("Fill", cluster):
            await for_each(range(self._keys), lambda number: self._put(kv, number), WORKERS)
        await asyncio.sleep(CALM_S)
        async with self._step("Calm", cluster, kv):
            await asyncio.sleep(CALM_S)
        async with self._step("Kill and restart", cluster, kv):
            await cluster.nodes["eu-3"].kill()
            await cluster.start_node("eu-3")
            await until(kv, lambda node: node["merkle_built"])
        await cluster.nodes["eu-3"].stop()
        await for_each(range(0, self._keys, 100), lambda number: self._put(kv, number), WORKERS)
        await cluster.start_node("eu-3")
        async with self._step("Repair", cluster, kv):
            await carried_out("repair", "--wait", "86400", cwd=cluster.directory)
        await cluster.nodes.pop("eu-2").kill()
        shutil.rmtree(cluster.directory / "eu-2")
        os.sync()
        cluster.add_nodes(four)
        await cluster.nodes["eu-4"].start()
        async with self._step("Replacement", cluster, kv):
            new = four.nodes[-1]
            await kv.change_ring("replace", "eu-2", by=new.name, address=(new.host, new.port), zone=new.zone)
            await until(kv, lambda node: bool(node["ring"].get(new.name)) and not node["ring_change"])
        async with self._step("Backup", cluster, kv):
            await carried_out("backup", "create", backups, cwd=cluster.directory)

    async def restore(self, cluster: LocalCluster, kv: crdtkv.Client, backups: Path) -> None:
        """Restore into an empty cluster, and check the result."""
        async with self._step("Restore", cluster):
            await carried_out("backup", "restore", backups, cwd=cluster.directory)
        async with self._step("Scan", cluster):
            intact = 0
            async for key, entry in kv.scan("key:"):
                intact += entry.value == signed(key, entry.value[:-4])
        if intact != self._keys:
            raise SystemExit(f"{intact:,} of {self._keys:,} keys are intact")
        print(f"all {intact:,} keys are intact")

    async def _put(self, kv: crdtkv.Client, number: int) -> None:
        await kv.put(key_of(number), signed(key_of(number), random.randbytes(self._value_bytes - 4)))

    async def _request(self, kv: crdtkv.Client, step: int) -> None:
        number = random.randrange(self._keys)
        if step % 3 == 0:
            await self._put(kv, number)
        elif await kv.get(key_of(number)) is None:
            raise LookupError(f"{key_of(number)} is missing")

    @contextlib.asynccontextmanager
    async def _step(self, name: str, cluster: LocalCluster, kv: crdtkv.Client | None = None) -> AsyncIterator[None]:
        """Print the row of a step; `kv` sends requests beside it."""
        load = Workload([kv] if kv else [], RATE, [self._request] if kv else [])
        began_s, before_s = time.monotonic(), cpu_s()
        async with asyncio.TaskGroup() as tasks:
            requests = tasks.create_task(load.run())
            yield
            requests.cancel()
        cells = [name, f"{time.monotonic() - began_s:,.0f}", f"{1e6 * (cpu_s() - before_s) / self._keys:,.0f}"]
        took_ms = [1000 * one for one in load.take_latencies()]
        cells.append(f"{took_ms[len(took_ms) * 99 // 100]:.0f} / {took_ms[-1]:.0f}" if took_ms else "")
        memory_mib = max(peak_mib(node.pid) for node in cluster.nodes.values() if node.is_running)
        sizes = _file_sizes(cluster.directory / "eu-1" / "db")
        cells += [str(len(load.errors)), f"{memory_mib:,.0f}", f"{sum(sizes) / 1e9:.1f}", str(len(sizes))]
        print(f"| {' | '.join(cells)} |", flush=True)


def _file_sizes(directory: Path) -> list[int]:
    sizes = []
    for file in directory.iterdir():
        with contextlib.suppress(FileNotFoundError):  # a compaction has replaced it
            sizes.append(file.stat().st_size)
    return sizes


async def measure(run: Run, memory_mib: int, directory: Path) -> None:
    settings = {"storage": StorageConfig(memory_mib=memory_mib), "handoff": HandoffConfig(hints_max=1)}
    four = config_of(1, 4).model_copy(update=settings)
    three = with_nodes(four, eu=3)
    print("| Step | Seconds | CPU per key (µs) | p99 / max (ms) | Failed | Peak memory (MiB) | GB of a node | Files |")
    print("|---" + "|--:" * 7 + "|")
    async with LocalCluster(three, directory / "old") as cluster, crdtkv.connect(three, timeout=60) as kv:
        await run.maintain(cluster, kv, four, directory / "backups")
    shutil.rmtree(directory / "old")
    os.sync()
    async with LocalCluster(three, directory / "new") as cluster, crdtkv.connect(three, timeout=60) as kv:
        await run.restore(cluster, kv, directory / "backups")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=5_000_000)
    parser.add_argument("--value-bytes", type=int, default=2000)
    parser.add_argument("--memory-mib", type=int, default=1024)
    options = parser.parse_args()
    if options.keys < 1 or options.value_bytes < 4:
        parser.error("--keys must be at least 1, and --value-bytes at least 4")
    with tempfile.TemporaryDirectory(prefix="crdtkv-large-") as directory:
        if shutil.disk_usage(directory).free < (needed := 7 * options.keys * options.value_bytes):
            parser.error(f"{directory} must have {needed / 1e9:.0f} GB free: set TMPDIR or lower --keys")
        run_loop(measure(Run(options.keys, options.value_bytes), options.memory_mib, Path(directory)))


if __name__ == "__main__":
    main()
