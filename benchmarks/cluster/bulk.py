"""How many keys a second a join, a replacement, the fill of a data center and a restore move, on real processes.

One data center of three nodes gets `--keys` keys of `--value-bytes`; it is backed up when it has `--restored` of them.
*fill*: `crdtkv datacenter add` fills a second one of three nodes, which is then removed. *join*: a fourth node joins,
and gains about three quarters of the keys. *serves* is the time until the ring has changed, *complete* until the former
replicas have also dropped what they gave away. *replace*: a fifth node replaces one that was killed. *restore*: `crdtkv
backup restore` merges two of the copies into a new cluster of one node. The times of the two commands include their
start. Rates count all keys of the cluster or backup. CPU time is that of all processes; compare it if the machine is
busy. With `--workers`, so many tasks put new keys during the join, which then yields to them.

`--against` measures an earlier version first, and prints the ratios. It takes a Git revision, which runs interpreted,
or a directory that contains a `crdtkv` package. So this file uses only what earlier commits have.

Run: python benchmarks bulk [--keys 200000] [--restored 150000] [--value-bytes 100] [--workers 0]
                            [--only fill,join,replace,restore] [--against 7181461]
"""

import argparse
import asyncio
import contextlib
import json
import os
import subprocess
import sys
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
LOOK_EVERY_S = 0.1
CHECKED_EVERY = 100
OPERATIONS = ("fill", "join", "replace", "restore")
#: By row: seconds, and seconds of CPU.
MEASURED: dict[str, tuple[float, float]] = {}


def cpu_s() -> float:
    """Return the CPU time of the child processes, running or ended."""
    ticks = 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):  # the process has ended
            fields = path.read_text().rpartition(")")[2].split()
            ticks += int(fields[11]) + int(fields[12]) if int(fields[1]) == os.getpid() else 0
    ended = os.times()
    return ticks / os.sysconf("SC_CLK_TCK") + ended.children_user + ended.children_system


class Clock:
    """Prints the time and CPU time since it was made."""

    def __init__(self, keys: int) -> None:
        self._keys = keys
        self._cpu_s, self._began_s = cpu_s(), time.monotonic()

    def show(self, what: str) -> float:
        """Print one row; return the seconds."""
        took_s, used_s = MEASURED[what] = time.monotonic() - self._began_s, cpu_s() - self._cpu_s
        rate, cost = self._keys / took_s, used_s / self._keys * 1e6
        print(f"{what:<15}{took_s:6.1f} s {rate:9,.0f} keys/s {cost:6.0f} µs of CPU a key", flush=True)
        return took_s


async def put_keys(kv: crdtkv.Client, numbers: range, value_bytes: int) -> None:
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


def with_nodes(config: ClusterConfig, **counts: int) -> ClusterConfig:
    """Return a configuration with the first nodes of some of its data centers."""
    kept = {name: config.datacenters[name] for name in counts}
    cut = {name: one.model_copy(update={"nodes": one.nodes[: counts[name]]}) for name, one in kept.items()}
    return config.model_copy(update={"datacenters": cut})


async def fill(both: ClusterConfig, directory: Path, keys: int) -> None:
    async with LocalCluster(both, directory, datacenters=["us"]):
        clock = Clock(keys)
        await carried_out("datacenter", "add", "us", cwd=directory)
        clock.show("fill")
        async with crdtkv.connect(both, datacenter="us", failover=False, timeout=30) as kv:
            await check(kv, keys)
    await carried_out("datacenter", "remove", "us", "--lost", cwd=directory)


async def join(cluster: LocalCluster, kv: crdtkv.Client, keys: int, four: ClusterConfig, workers: int) -> None:
    cluster.add_nodes(four)
    new = four.datacenters["eu"].nodes[-1]
    await cluster.nodes[new.name].start()
    await until_started()
    load = Load(kv, workers)
    await asyncio.sleep(3 if workers else 0)  # until the nodes know their load
    before = len(load.kept)
    clock = Clock(keys)
    await kv.change_ring("join", new.name, weights={new.name: 1}, address=(new.host, new.port), zone=new.zone)
    await until(kv, lambda node: bool(node["ring"].get(new.name)) and not node["ring_change"])
    clock.show("join, serves")
    await until(kv, lambda node: not node["former_shards"])
    took_s = clock.show("join, complete")
    await load.stop()
    if workers:
        print(f"puts/s: {before / 3:,.0f} before the join, {(len(load.kept) - before) / took_s:,.0f} during it")


async def replace(cluster: LocalCluster, kv: crdtkv.Client, keys: int, five: ClusterConfig) -> None:
    cluster.add_nodes(five)
    new = five.datacenters["eu"].nodes[-1]
    await cluster.nodes[new.name].start()
    await cluster.nodes["eu-2"].kill()
    await until_started()
    clock = Clock(keys)
    await kv.change_ring("replace", "eu-2", by=new.name, address=(new.host, new.port), zone=new.zone)
    await until(kv, lambda node: bool(node["ring"].get(new.name)) and not node["ring_change"])
    clock.show("replace")


async def until_started() -> None:
    """Wait until a new process has started, so that its start is not measured: all processes are then almost idle."""
    used_s = 0.0
    while (now_s := cpu_s()) - used_s > 0.15:
        used_s = now_s
        await asyncio.sleep(1.5)


async def measure(arguments: argparse.Namespace, directory: Path) -> None:
    keys, restored, only = arguments.keys, min(arguments.restored, arguments.keys), arguments.only
    config = config_of(2, 5)
    three, one = with_nodes(config, eu=3), config_of(1, 1)
    async with LocalCluster(three, directory / "three") as cluster, crdtkv.connect(three, timeout=30) as kv:
        await put_keys(kv, range(restored), arguments.value_bytes)
        await carried_out("backup", "create", "measured", cwd=cluster.directory)
        copies = [cluster.directory / node / "backups" / "measured" for node in ("eu-1", "eu-2")]
        await put_keys(kv, range(restored, keys), arguments.value_bytes)
        if "fill" in only:
            await fill(with_nodes(config, eu=3, us=3), directory / "us", keys)
        if "join" in only:
            await join(cluster, kv, keys, with_nodes(config, eu=4), arguments.workers)
        if "replace" in only:
            await replace(cluster, kv, keys, with_nodes(config, eu=5))
        await check(kv, keys)
    if "restore" in only:
        async with LocalCluster(one, directory / "one") as cluster, crdtkv.connect(one, timeout=30) as kv:
            clock = Clock(restored)
            await carried_out("backup", "restore", *copies, cwd=cluster.directory)
            clock.show("restore")
            await check(kv, restored)


def measured_by(version: str, directory: Path) -> dict[str, list[float]]:
    """Run this benchmark with the package in a directory, or that of a Git revision; return its figures."""
    package, figures = Path(version).resolve(), directory / "figures.json"
    if not (package / "crdtkv").is_dir():
        package, root = directory, Path(__file__).parents[2]
        archive = subprocess.run(["git", "archive", version, "crdtkv"], cwd=root, stdout=subprocess.PIPE, check=False)
        if archive.returncode:
            raise SystemExit(f"--against: {version} is neither a Git revision nor a directory with the package")
        subprocess.run(["tar", "-x", "-C", package], input=archive.stdout, check=True)
    path = os.pathsep.join([str(package), os.environ["PYTHONPATH"]])
    command = [sys.executable, *sys.argv, "--against", "", "--figures", figures]
    if subprocess.run(command, env=os.environ | {"PYTHONPATH": path}, check=False).returncode:
        raise SystemExit(f"the benchmark failed with {version}")
    return json.loads(figures.read_text())


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--keys", type=int, default=200_000)
    parser.add_argument("--restored", type=int, default=150_000, help="keys in the backup; at most --keys")
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--workers", type=int, default=0, help="tasks that put keys during the join")
    parser.add_argument("--only", type=lambda text: text.split(","), default=OPERATIONS, help="operations to measure")
    parser.add_argument("--against", default="", help="an earlier version: a Git revision, or a package's directory")
    parser.add_argument("--figures", type=Path, help="write seconds and CPU seconds to this JSON file")
    arguments = parser.parse_args()
    if not set(arguments.only) <= set(OPERATIONS):
        parser.error(f"--only takes {', '.join(OPERATIONS)}")
    with tempfile.TemporaryDirectory(prefix="crdtkv-bulk-") as name:
        earlier = measured_by(arguments.against, Path(name)) if arguments.against else {}
        print(f"crdtkv {shown_version()} in {Path(crdtkv.__file__).parent}", flush=True)
        asyncio.run(measure(arguments, Path(name)))
    if arguments.figures:
        arguments.figures.write_text(json.dumps(MEASURED))
    for what, (took_s, used_s) in earlier.items():
        speed, saving = took_s / MEASURED[what][0], used_s / MEASURED[what][1]
        print(f"{what:<15}{speed:5.1f} times the keys/s of {arguments.against}, {saving:5.1f} times per CPU second")


if __name__ == "__main__":
    main()
