"""Measure how costs grow with the stored data, on real processes.

One data center of three nodes is filled with incompressible values up to each size in `--keys`. At each size the nodes
are killed and restarted before anything is read. Restart CPU is the total of all nodes until their Merkle trees are
ready. Write amplification counts the bytes that one node sends to the disk, log included, per byte of value (Linux
only). Each round has a new cluster. Whether reads find their files in the page cache is up to the host, so the bytes
that they take from the disk are shown; `TMPDIR=/dev/shm` leaves only the cost of crdtkv and RocksDB.

Run: python benchmarks growth [--keys 20000 200000 2000000] [--rounds 5] [--value-bytes 1000] [--plot FILE.svg]
"""

import argparse
import asyncio
import importlib.util
import random
import shutil
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import crdtkv
from cluster.one_datacenter import config_of
from cluster.spread import spread
from crdtkv.autoscale.utilisation import cpu_seconds
from crdtkv.cli.processes import run_loop
from crdtkv.client.for_each import for_each
from crdtkv.config.model import StorageConfig
from crdtkv.local.cluster import LocalCluster

NODES = 3
WORKERS = 128
FEW = 10
PANELS = {
    "Operations per second": ("puts/s", "quorum gets/s"),
    "Milliseconds": ("one quorum get, ms", "scan of 10 keys, ms", "range of 10 keys, ms"),
    "CPU seconds, three nodes": ("restart CPU, s",),
}

#: By name of the figure and number of keys: its value in each round.
Results = dict[str, dict[int, list[float]]]


def key_of(number: int) -> str:
    """Return the name of a bulk key."""
    return f"key:{number:09}"


def disk_bytes_of(cluster: LocalCluster, direction: str) -> int:
    """Return how much all nodes have `read` from the disk, or sent to it to `write`, since they started."""
    counters = [Path(f"/proc/{node.pid}/io").read_text() for node in cluster.nodes.values()]
    return sum(int(text.split(f"\n{direction}_bytes:")[1].split()[0]) for text in counters)


def peak_mib(pid: int) -> float:
    """Return the highest resident memory of a process."""
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


async def median_ms(act: Callable[[], Awaitable[object]]) -> float:
    """Return the median duration of sequential calls."""
    times = []
    for _ in range(101):
        began = time.perf_counter()
        await act()
        times.append(time.perf_counter() - began)
    return 1000 * statistics.median(times)


async def fill(cluster: LocalCluster, numbers: range, value_bytes: int) -> dict[str, float]:
    """Add keys, and return the write figures."""
    slowest_s = 0.0
    async with crdtkv.connect(cluster.config, timeout=60) as kv:

        async def put(number: int) -> None:
            nonlocal slowest_s
            began = time.perf_counter()
            await kv.put(key_of(number), random.randbytes(value_bytes))
            slowest_s = max(slowest_s, time.perf_counter() - began)

        for number in range(FEW):
            await kv.put(f"few:{number}", random.randbytes(value_bytes), consistency="LOCAL_ALL")
        began, before = time.perf_counter(), disk_bytes_of(cluster, "write")
        await for_each(numbers, put, WORKERS)
        return {
            "puts/s": len(numbers) / (time.perf_counter() - began),
            "slowest put, ms": 1000 * slowest_s,
            "write amplification": (disk_bytes_of(cluster, "write") - before) / (NODES * len(numbers) * value_bytes),
            "peak memory of a node, MiB": max(peak_mib(node.pid) for node in cluster.nodes.values()),
        }


async def restart(cluster: LocalCluster) -> dict[str, float]:
    """Kill and restart all nodes, and return what that cost."""
    await asyncio.gather(*(node.kill() for node in cluster.nodes.values()))
    disk_bytes = sum(file.stat().st_size for file in (cluster.directory / "eu-1").rglob("*"))
    await asyncio.gather(*map(cluster.start_node, cluster.nodes))
    async with crdtkv.connect(cluster.config) as kv:
        while not all(node and node["merkle_built"] for node in (await kv.status()).values()):  # noqa: ASYNC110
            await asyncio.sleep(0.2)
    return {"disk of a node, MiB": disk_bytes / 2**20, "restart CPU, s": cpu_seconds(cluster.config)}


async def read(cluster: LocalCluster, kv: crdtkv.Client, keys: int) -> dict[str, float]:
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

    gets = min(keys, 20_000)
    await for_each(range(2 * gets), get, WORKERS)  # fills the caches
    cpu_s, before, began = cpu_seconds(cluster.config), disk_bytes_of(cluster, "read"), time.perf_counter()
    await for_each(range(gets), get, WORKERS)
    return {
        "quorum gets/s": gets / (time.perf_counter() - began),
        "server CPU per get, µs": 1e6 * (cpu_seconds(cluster.config) - cpu_s) / gets,
        "disk bytes per get": (disk_bytes_of(cluster, "read") - before) / gets,
        "one quorum get, ms": await median_ms(get),
        "scan of 10 keys, ms": await median_ms(scan),
        "range of 10 keys, ms": await median_ms(read_range),
        "start of a watch on 10 keys, ms": await median_ms(watch),
    }


def draw(results: Results, file: Path) -> None:
    """Plot rates, latencies and the cost of a restart over the number of keys; requires matplotlib."""
    import matplotlib as mpl
    from matplotlib.figure import Figure

    figure = Figure(figsize=(11, 3.2), layout="constrained")
    for panel, (unit, names) in zip(figure.subplots(1, len(PANELS)), PANELS.items(), strict=True):
        for name in names:
            sizes, rounds = [*results[name]], results[name].values()
            panel.plot(sizes, [*map(statistics.median, rounds)], marker="o", label=name.split(",")[0])
            panel.fill_between(sizes, [*map(min, rounds)], [*map(max, rounds)], alpha=0.2)
        panel.set(xscale="log", xlabel="Keys", ylabel=unit, ylim=(0, 1.5 * panel.get_ylim()[1]))
        panel.spines[["top", "right"]].set_visible(False)
        panel.legend(frameon=False, loc="upper left")
    with mpl.rc_context({"svg.fonttype": "none"}):
        figure.savefig(file)


async def measure(sizes: list[int], value_bytes: int, memory_mib: int, results: Results) -> None:
    """Add one round to the results, and print the figures of each size as soon as they are known."""
    config = config_of(1, NODES).model_copy(update={"storage": StorageConfig(memory_mib=memory_mib)})
    with tempfile.TemporaryDirectory(prefix="crdtkv-growth-") as directory:
        needed = 1.5 * NODES * sizes[-1] * (value_bytes + 200)
        if shutil.disk_usage(directory).free < needed:
            raise SystemExit(f"{directory} must have {needed / 2**30:.1f} GiB free: set TMPDIR or lower --keys")
        async with LocalCluster(config, Path(directory)) as cluster:
            for before, keys in zip([0, *sizes], sizes, strict=False):
                figures = await fill(cluster, range(before, keys), value_bytes) | await restart(cluster)
                async with crdtkv.connect(config, timeout=60, consistency="LOCAL_QUORUM") as kv:
                    figures |= await read(cluster, kv, keys)
                print(f"{keys:,} keys")
                for name, figure in figures.items():
                    print(f"  {name:<34}{figure:>12,.2f}", flush=True)
                    results.setdefault(name, {}).setdefault(keys, []).append(figure)


def main() -> None:
    """Run the rounds, then print their medians and ranges."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--keys", type=int, nargs="+", default=[20_000, 200_000, 2_000_000])
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--value-bytes", type=int, default=1000)
    parser.add_argument("--memory-mib", type=int, default=412)
    parser.add_argument("--plot", type=Path, metavar="FILE.svg")
    options = parser.parse_args()
    if min(options.keys) <= FEW or min(options.value_bytes, options.rounds) < 1:
        parser.error(f"--keys must be above {FEW}, and --rounds and --value-bytes above 0")
    if options.plot and importlib.util.find_spec("matplotlib") is None:
        parser.error("--plot requires matplotlib")
    sizes, results = sorted(set(options.keys)), Results()
    for _ in range(options.rounds):
        run_loop(measure(sizes, options.value_bytes, options.memory_mib, results))
    print("\n| Keys | " + " | ".join(f"{keys:,}" for keys in sizes) + " |\n" + "|---" * (1 + len(sizes)) + "|")
    for name, by_size in results.items():
        cells = [spread(rounds, ",.0f" if min(rounds) >= 25 else ".1f") for rounds in by_size.values()]
        print(f"| {name} | " + " | ".join(cells) + " |")
    if options.plot:
        draw(results, options.plot)


if __name__ == "__main__":
    main()
