"""Measure the peak resident memory of nodes under pressure, as a ratio of `storage.memory_mib` (Linux).

Each scenario gets a new data center of three nodes, whose caches and memtables are first filled with large values.
Then the pressure lasts for `--seconds`. The last columns count the calls that succeeded and failed meanwhile.
The scenarios take turns for `--rounds`; the final table has the median and range of the highest peak of each round.

Run: python benchmarks memory [SCENARIO...] [--memory-mib 256] [--seconds 5] [--rounds 5] [--in-flight 2000]
"""

import argparse
import asyncio
import itertools
import random
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, ExitStack
from pathlib import Path

import crdtkv
from cluster.growth import peak_mib
from cluster.one_datacenter import config_of
from cluster.spread import spread
from crdtkv.cli.processes import run_loop
from crdtkv.client.for_each import for_each
from crdtkv.config.model import StorageConfig
from crdtkv.ids import identity_of
from crdtkv.local.cluster import LocalCluster
from crdtkv.wire.client_messages import GetRequest
from crdtkv.wire.messages import WIRE_VERSION, Hello, ReadsVersion
from crdtkv.wire.outgoing import packed

SCENARIOS = (
    "idle", "stalled_readers", "small_calls", "large_gets", "large_puts", "paused_peer", "cut_datacenter", "watches",
    "scans", "mixed",
)  # fmt: skip
#: The connections over which the calls in flight are spread.
CONNECTIONS = 8


class Pressure:
    """The scenarios, on one cluster. `ended` counts the outcomes of calls."""

    def __init__(self, cluster: LocalCluster, clients: list[crdtkv.Client], options: argparse.Namespace) -> None:
        self._cluster = cluster
        self._clients = clients
        self._options = options
        self._value = random.randbytes(options.value_kib * 1024)
        self._keys = [f"large:{number}" for number in range(options.fill_mib * 1024 // options.value_kib)]
        self.ended: Counter[str] = Counter()

    async def fill(self) -> None:
        """Store the large values."""
        async with connect(self._cluster, 60) as kv:
            await for_each(self._keys, lambda key: kv.put(key, self._value, consistency="LOCAL_ALL"), 4)

    async def idle(self) -> None:
        """Apply no pressure."""

    async def stalled_readers(self) -> None:
        """Request large values on many connections, and read none of the answers."""
        identities: list[object] = [identity_of("default", "register", key) for key in self._keys]
        greeting = [Hello("", "", "client", "reader"), ReadsVersion(WIRE_VERSION)]
        with ExitStack() as connections:
            for node, level in itertools.product(self._cluster.config.datacenters["eu"].nodes, ("ONE", "LOCAL_QUORUM")):
                for _ in range(self._options.clients // 2):
                    _, writer = await asyncio.open_connection(node.host, node.port)
                    connections.callback(writer.transport.abort)
                    request = GetRequest(1, random.choices(identities, k=100), level, 5000)
                    writer.writelines(packed(0, greeting).frames + packed(0, [request]).frames)
            await asyncio.sleep(self._options.seconds)

    async def small_calls(self) -> None:
        """Write new keys with small values, and read earlier ones."""
        numbers = itertools.count(1)

        async def call(kv: crdtkv.Client) -> None:
            number = next(numbers)
            await kv.put(f"small:{number}", random.randbytes(1000))
            await kv.get(f"small:{random.randrange(number)}", consistency="LOCAL_QUORUM")

        await self._calls(call)

    async def large_gets(self) -> None:
        """Read large values at a quorum."""
        await self._calls(lambda kv: kv.get(random.choice(self._keys), consistency="LOCAL_QUORUM"))

    async def large_puts(self) -> None:
        """Write large values."""
        await self._calls(lambda kv: kv.put(random.choice(self._keys), self._value))

    async def paused_peer(self) -> None:
        """Write large values while one node is stopped, then let it catch up."""
        paused = self._cluster.nodes["eu-3"]
        writing = asyncio.create_task(self.large_puts())
        await asyncio.sleep(self._options.seconds / 5)
        paused.send_signal(signal.SIGSTOP)
        try:
            await writing
        finally:
            paused.send_signal(signal.SIGCONT)
        await asyncio.sleep(self._options.seconds / 2)

    async def cut_datacenter(self) -> None:
        """Write a backlog of keys and large values for an unreachable data center, then let it catch up."""
        self._cluster.cut("eu", "us")
        async with connect(self._cluster, 60) as kv:
            await for_each(range(self._options.backlog), lambda number: kv.put(f"{number:0900}", number), 256)
        await self._calls(lambda kv: kv.put(random.choice(self._keys), self._value, consistency="EACH_QUORUM"))
        self._cluster.heal("eu", "us")
        await asyncio.sleep(self._options.seconds)

    async def watches(self) -> None:
        """Watch the large values many times while they change."""

        async def watch(kv: crdtkv.Client) -> None:
            async with kv.watch("large:") as changes:
                async for _ in changes:
                    self.ended["ok"] += 1

        writing = self._calls(lambda kv: kv.put(random.choice(self._keys), self._value), CONNECTIONS)
        await asyncio.gather(self._calls(watch), writing)

    async def scans(self) -> None:
        """Scan the large values, and read them as a range, many times at once."""

        async def scan(kv: crdtkv.Client) -> None:
            async for _ in random.choice((kv.scan, kv.range))("large:", consistency="LOCAL_QUORUM"):
                self.ended["ok"] += 1

        await self._calls(scan)

    async def mixed(self) -> None:
        """Apply the pressures of one data center all at once."""
        await asyncio.gather(
            self.stalled_readers(), self.small_calls(), self.large_gets(), self.paused_peer(), self.scans()
        )

    async def _calls(self, call: Callable[[crdtkv.Client], Awaitable[object]], in_flight: int = 0) -> None:
        """Keep calls in flight for the duration of the scenario."""

        async def work(kv: crdtkv.Client) -> None:
            while True:
                try:
                    await call(kv)
                    self.ended["ok"] += 1
                except crdtkv.CrdtkvError:
                    self.ended["failed"] += 1
                    await asyncio.sleep(0.1)

        clients = itertools.islice(itertools.cycle(self._clients), in_flight or self._options.in_flight)
        workers = [asyncio.create_task(work(kv)) for kv in clients]
        await asyncio.sleep(self._options.seconds)
        for worker in workers:
            worker.cancel()
        await asyncio.wait(workers)


def connect(cluster: LocalCluster, timeout: float) -> AbstractAsyncContextManager[crdtkv.Client]:
    """Return a client that stays in the first data center."""
    return crdtkv.connect(cluster.config, datacenter="eu", timeout=timeout, failover=False)


async def measure(scenario: str, options: argparse.Namespace) -> float:
    """Run a scenario on a new cluster, print its line, and return the highest ratio of any node."""
    is_geo = scenario == "cut_datacenter"
    storage = StorageConfig(memory_mib=options.memory_mib)
    config = config_of(2 if is_geo else 1, 3).model_copy(update={"storage": storage})
    with tempfile.TemporaryDirectory(prefix="crdtkv-memory-") as directory:
        async with LocalCluster(config, Path(directory), cuttable=is_geo) as cluster, AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(connect(cluster, 5)) for _ in range(CONNECTIONS)]
            pressure = Pressure(cluster, clients, options)
            await pressure.fill()
            began = time.monotonic()
            await getattr(pressure, scenario)()
            peaks = [peak_mib(node.pid) / options.memory_mib for node in cluster.nodes.values()]
            ratios = " ".join(f"{peak:.2f}" for peak in peaks)
            ok, failed, took_s = pressure.ended["ok"], pressure.ended["failed"], time.monotonic() - began
            print(f"{scenario:<17}{ratios:<31}{took_s:>8.0f}{ok:>9,}{failed:>9,}", flush=True)
            return max(peaks)


async def main(options: argparse.Namespace) -> None:
    """Run the chosen scenarios."""
    print(f"{'scenario':<17}{f'peak of each node / {options.memory_mib} MiB':<31}{'seconds':>8}{'ok':>9}{'failed':>9}")
    peaks = {scenario: list[float]() for scenario in options.scenarios or SCENARIOS}
    for _ in range(options.rounds):
        for scenario, rounds in peaks.items():
            rounds.append(await measure(scenario, options))
    print("\n| Scenario | Peak (range) |\n|---|---|")
    for scenario, rounds in peaks.items():
        print(f"| {scenario} | {spread(rounds, '.0%')} |")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=", ".join(SCENARIOS))
    parser.add_argument("--memory-mib", type=int, default=256)
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--value-kib", type=int, default=256)
    parser.add_argument("--fill-mib", type=int, default=128, help="total size of the large values")
    parser.add_argument("--clients", type=int, default=100, help="stalled readers per node")
    parser.add_argument("--in-flight", type=int, default=2000, help="concurrent calls, watches or scans")
    parser.add_argument("--backlog", type=int, default=30_000, help="keys of 900 bytes for the cut data center")
    arguments = parser.parse_args()
    if unknown := set(arguments.scenarios) - set(SCENARIOS):
        parser.error(f"SCENARIO must be one of {', '.join(SCENARIOS)}, not {min(unknown)}")
    if not 0 < arguments.value_kib <= min(500, arguments.fill_mib * 1024):
        parser.error("--value-kib must be from 1 to 500, and fit into --fill-mib")
    if arguments.rounds < 1:
        parser.error("--rounds must be above 0")
    run_loop(main(arguments))
