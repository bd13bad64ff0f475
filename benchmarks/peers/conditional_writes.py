"""Conditional writes beside etcd's transactions, three replicas each.

Uncontended: each of `--workers` workers replaces the 100 bytes of its own key if they are unchanged since its last
write. Contended: `--contenders` workers increment one key; crdtkv uses `modify`, etcd a read and a transaction until
one succeeds. The final value must equal the number of increments. The systems take turns, and medians are reported.

Run: python benchmarks conditional_writes [--workers 64] [--contenders 32] [--seconds 4] [--rounds 3]
"""

import argparse
import asyncio
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, NamedTuple

from cluster.one_datacenter import config_of

import crdtkv
from crdtkv.local.cluster import LocalCluster
from crdtkv.version import shown_version
from peers import cpu
from peers.etcd import Etcd
from peers.system import AbsentError

VALUE = bytes(100)
HOT_KEY = "contended"
WARM_UP_S = 0.5


class OnCrdtkv:
    """The operations on crdtkv."""

    name = "crdtkv"

    def __init__(self, kv: crdtkv.Client, pids: list[int]) -> None:
        self.pids = pids
        self._keys = kv.bucket("default", of=crdtkv.BYTES)
        self._entries: dict[int, Any] = {}

    async def swap(self, worker: int) -> None:
        """Replace the value of a worker's own key, if it is unchanged."""
        key, entry = f"own:{worker}", self._entries.get(worker)
        keys = self._keys
        result = await (keys.put_if_absent(key, VALUE) if entry is None else keys.put_if_unchanged(key, VALUE, entry))
        if not result.applied:
            raise SystemExit(f"crdtkv: an uncontended write of {key} was not applied")
        self._entries[worker] = result.entry

    async def increment(self, _: int) -> None:
        """Add 1 to the contended key."""
        await self._keys.modify(HOT_KEY, lambda value: b"%d" % (int(value) + 1), default=b"0")

    async def total(self) -> int:
        """Return the value of the contended key."""
        return int(await self._keys.get(HOT_KEY))


class OnEtcd:
    """The same on etcd's leader."""

    name = "etcd"

    def __init__(self, verbs: Any, pids: list[int]) -> None:
        self.pids = pids
        self._verbs = verbs
        self._revisions: dict[int, int] = {}

    async def swap(self, worker: int) -> None:
        """Replace the value of a worker's own key, if it is unchanged."""
        revision = await self._verbs.swap(b"own:%d" % worker, VALUE, self._revisions.get(worker, 0))
        if not revision:
            raise SystemExit(f"etcd: an uncontended transaction of worker {worker} failed")
        self._revisions[worker] = revision

    async def increment(self, _: int) -> None:
        """Add 1 to the contended key."""
        while True:
            value, revision = await self._verbs.revised(HOT_KEY.encode())
            if await self._verbs.swap(HOT_KEY.encode(), b"%d" % (int(value or 0) + 1), revision):
                return

    async def total(self) -> int:
        """Return the value of the contended key."""
        return int((await self._verbs.revised(HOT_KEY.encode()))[0])


class Measured(NamedTuple):
    """Operations a second, the p99 latency, the servers' CPU time per operation, and each worker's operations."""

    rate: float
    p99_ms: float
    cpu_us: float
    counts: list[int]


async def measure(act: Callable[[int], Awaitable[None]], workers: int, seconds: float, pids: list[int]) -> Measured:
    latencies: list[float] = []
    began_s, cpu_s = time.perf_counter(), cpu.of_processes(pids)

    async def work(worker: int) -> int:
        count = 0
        while (sent_s := time.perf_counter()) < began_s + seconds:
            await act(worker)
            latencies.append(time.perf_counter() - sent_s)
            count += 1
        return count

    counts = await asyncio.gather(*map(work, range(workers)))
    took_s, used_s, done = time.perf_counter() - began_s, cpu.of_processes(pids) - cpu_s, len(latencies)
    return Measured(done / took_s, sorted(latencies)[done * 99 // 100] * 1000, used_s / done * 1e6, counts)


def line_of(name: str, one: Measured) -> str:
    return f"  {name:<7}{one.rate:>9,.0f}/s   p99 {one.p99_ms:>7,.1f} ms   server CPU {one.cpu_us:>7,.0f} us each"


async def uncontended(systems: list[OnCrdtkv | OnEtcd], arguments: argparse.Namespace) -> None:
    print(f"{arguments.workers} workers, each on its own key")
    rounds: dict[str, list[Measured]] = {system.name: [] for system in systems}
    for _ in range(arguments.rounds):
        for system in systems:
            await measure(system.swap, arguments.workers, WARM_UP_S, system.pids)
            rounds[system.name].append(await measure(system.swap, arguments.workers, arguments.seconds, system.pids))
    for name, measured in rounds.items():
        print(line_of(name, sorted(measured)[len(measured) // 2]))
    if "etcd" in rounds:
        ratios = [ours.rate / theirs.rate for ours, theirs in zip(rounds["crdtkv"], rounds["etcd"], strict=True)]
        print(f"  crdtkv / etcd: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


async def contended(systems: list[OnCrdtkv | OnEtcd], arguments: argparse.Namespace) -> None:
    print(f"{arguments.contenders} contenders incrementing one key")
    for system in systems:
        measured = await measure(system.increment, arguments.contenders, arguments.seconds, system.pids)
        print(line_of(system.name, measured))
        print("         increments of each:", *measured.counts)
        if (total := await system.total()) != sum(measured.counts):
            raise SystemExit(f"{system.name}: {sum(measured.counts)} increments gave {total}")


async def run(arguments: argparse.Namespace, directory: Path) -> None:
    print(f"crdtkv {shown_version()}")
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(LocalCluster(config_of(1, 3), directory / "crdtkv"))
        kv = await stack.enter_async_context(crdtkv.connect(cluster.config, timeout=30.0))
        systems: list[OnCrdtkv | OnEtcd] = [OnCrdtkv(kv, [node.pid for node in cluster.nodes.values()])]
        etcd = Etcd(arguments.etcd)
        try:
            etcd.require()
        except AbsentError as error:
            print(f"etcd is left out: {error}")
        else:
            pids = await stack.enter_async_context(etcd.running(directory))
            systems.append(OnEtcd(await stack.enter_async_context(etcd.client(arguments.workers, "", [VALUE])), pids))
        await uncontended(systems, arguments)
        await contended(systems, arguments)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--workers", type=int, default=64)
    parser.add_argument("--contenders", type=int, default=32)
    parser.add_argument("--seconds", type=float, default=4.0)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--etcd", metavar="PATH", help="the etcd server, if it is not on the PATH")
    arguments = parser.parse_args()
    if not min(arguments.workers, arguments.contenders, arguments.seconds, arguments.rounds) > 0:
        parser.error("all numbers must be above 0")
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(run(arguments, Path(directory)))


if __name__ == "__main__":
    main()
