"""An embedded store: its start and memory, a sequential get beside one over loopback, and the pytest fixtures.

The start is measured in new processes, from the end of `import crdtkv` to the first answer. The node behind the socket
is alone in its cluster, as the embedded one is. Prints the medians of the rounds.

Run: python benchmarks embedded [--rounds 15] [--requests 1000]
"""

import argparse
import asyncio
import subprocess
import sys
import time
from collections.abc import Callable
from statistics import median

import crdtkv
from crdtkv.testing import Cluster, ProcessCluster

START = """
import asyncio, time, crdtkv
def resident_mib():
    return int(open("/proc/self/statm").read().split()[1]) / 256
async def main():
    before, began = resident_mib(), time.perf_counter()
    async with crdtkv.embedded() as kv:
        await kv.get("k")
        print(time.perf_counter() - began, resident_mib() - before)
asyncio.run(main())
"""


async def get_us(target: str, requests: int) -> float:
    async with crdtkv.connect(target) as kv:
        await kv.put("k", "x" * 100)
        began_s = time.perf_counter()
        for _ in range(requests):
            await kv.get("k")
        return (time.perf_counter() - began_s) / requests * 1e6


def use_store() -> None:
    with Cluster(["local"], 1) as store:
        store.connect().put("k", 1)


def use_cluster() -> None:
    with Cluster() as cluster:
        eu, us = cluster.connect("eu"), cluster.connect("us")
        cluster.cut("eu", "us")
        eu.counter("n").increment()
        us.counter("n").increment()
        cluster.heal()
        cluster.settle()
        assert eu.counter("n").value() == 2


def took_ms(act: Callable[[], None]) -> float:
    began_s = time.perf_counter()
    act()
    return (time.perf_counter() - began_s) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--requests", type=int, default=1000)
    options = parser.parse_args()
    rounds = range(options.rounds)
    starts = [[*map(float, subprocess.check_output([sys.executable, "-P", "-c", START]).split())] for _ in rounds]
    print(f"ready after {median(s for s, _ in starts):.3f} s, with {median(mib for _, mib in starts):.1f} MiB more")
    print(f"a store for a test: {median(took_ms(use_store) for _ in rounds):.1f} ms")
    print(f"a test with a partition: {median(took_ms(use_cluster) for _ in rounds):.0f} ms")
    with ProcessCluster(["eu"], 1) as cluster:
        targets = "crdtkv://embedded", cluster.url()
        pairs = [[asyncio.run(get_us(target, options.requests)) for target in targets] for _ in rounds]
    inside, outside = (median(column) for column in zip(*pairs, strict=True))
    ratio = median(far / near for near, far in pairs)
    print(f"a get: {inside:.0f} µs embedded, {outside:.0f} µs over loopback; {ratio:.2f} times as fast")


if __name__ == "__main__":
    main()
