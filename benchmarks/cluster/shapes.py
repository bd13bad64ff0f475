"""The server CPU that a put and a quorum get cost, by the size of the cluster and the number of its clients.

A shape such as 2x3x8x64 has two data centers of three nodes, and eight clients in the first one that keep 64 requests
in flight together. The clients are separate objects in one process, so requests of different clients share no message.
CPU is that of all nodes and NATS servers, less what they use when idle; for puts it includes replication to the other
data centers. Wake-ups are the times that a node's main thread has waited for work. Shapes take turns, each round on a
fresh cluster; results are medians. Requires Linux.

On few cores, a node of a large ring gets fewer requests a second than one of a small ring, so its batches are smaller.
`--rate` removes that effect: each node of the first data center gets so many requests a second in every shape.

Run: python benchmarks shapes [SHAPE...] [--seconds 5] [--rounds 3] [--value-bytes 100] [--rate 50] [--plot FILE.svg]
"""

import argparse
import asyncio
import contextlib
import importlib.util
import os
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from random import Random
from typing import NamedTuple

from peers import cpu

import crdtkv
from cluster.one_datacenter import config_of
from cluster.spread import spread
from crdtkv.admin.lag import is_behind
from crdtkv.local.cluster import LocalCluster
from crdtkv.operations.lag import lag_after
from crdtkv.runtime.event_loop import new_event_loop

KEYS = 10_000
WARM_UP_S = 2.0
#: One period of the slowest background work, the dashboard's survey.
IDLE_S = 10.0

Operation = Callable[[crdtkv.Client, int], Awaitable[object]]


class Shape(NamedTuple):
    """A cluster and its load."""

    datacenters: int
    nodes: int
    clients: int
    in_flight: int

    def __str__(self) -> str:
        return " × ".join(map(str, self))  # noqa: RUF001


class Cost(NamedTuple):
    """The throughput of one kind of operation, and what the servers have spent on each."""

    per_s: float
    cpu_us: float
    wake_ups: float


def shape_in(text: str) -> Shape:
    numbers = [int(part) for part in text.split("x")]
    if len(numbers) != len(Shape._fields) or min(numbers) < 1:
        raise argparse.ArgumentTypeError("must be DATACENTERSxNODESxCLIENTSxREQUESTS, such as 1x3x64x64")
    return Shape(*numbers)


async def closed_loop(
    clients: Sequence[crdtkv.Client], in_flight: int, operation: Operation, seconds: float, per_s: float | None = None
) -> int:
    """Keep so many operations in flight, each given a random key number; return how many have ended.

    With `per_s` they begin at random times, at most so many a second on average.
    """
    until_s, random = time.monotonic() + seconds, Random()

    async def work(kv: crdtkv.Client) -> int:
        count, due_s = 0, time.monotonic()
        while time.monotonic() < until_s:
            if per_s is not None:
                due_s += random.expovariate(per_s / in_flight)
                await asyncio.sleep(min(due_s, until_s) - time.monotonic())
                if due_s >= until_s:
                    break
            await operation(kv, random.randrange(KEYS))
            count += 1
        return count

    return sum(await asyncio.gather(*(work(clients[number % len(clients)]) for number in range(in_flight))))


class Meter:
    """Measures the servers of a cluster."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._config = cluster.config
        self._nodes = [node.pid for node in cluster.nodes.values()]
        self._servers = self._nodes + [server.process.pid for server in cluster.nats.values()]
        self._idle_cpu = self._idle_wake_ups = 0.0

    async def idle(self) -> float:
        """Note what the servers use without load; return the share of a core that one node uses."""
        nodes_s, servers_s = cpu.of_processes(self._nodes), cpu.of_processes(self._servers)
        wake_ups = cpu.wake_ups(self._nodes)
        await asyncio.sleep(IDLE_S)
        self._idle_cpu = (cpu.of_processes(self._servers) - servers_s) / IDLE_S
        self._idle_wake_ups = (cpu.wake_ups(self._nodes) - wake_ups) / IDLE_S
        return (cpu.of_processes(self._nodes) - nodes_s) / IDLE_S / len(self._nodes)

    async def cost(self, load: Awaitable[int]) -> Cost:
        """Run a load that returns its number of operations, and wait until all data centers have its writes."""
        began_s, cpu_s, wake_ups = time.monotonic(), cpu.of_processes(self._servers), cpu.wake_ups(self._nodes)
        count = await load
        per_s = count / (time.monotonic() - began_s)
        if len(self._config.datacenters) > 1 and is_behind((await lag_after(self._config, 120))[1]):
            raise SystemExit("replication did not catch up")
        took_s = time.monotonic() - began_s
        cpu_s = cpu.of_processes(self._servers) - cpu_s - self._idle_cpu * took_s
        woken = cpu.wake_ups(self._nodes) - wake_ups - self._idle_wake_ups * took_s
        return Cost(per_s, cpu_s / count * 1e6, woken / count)


async def measured(shape: Shape, seconds: float, value: bytes, rate: float | None, directory: Path) -> list[float]:
    """Return the idle CPU of a node in percent, and the fields of the costs of a put and a get."""
    config = config_of(shape.datacenters, shape.nodes)
    async with LocalCluster(config, directory) as cluster, contextlib.AsyncExitStack() as opened:
        home, meter = next(iter(config.datacenters)), Meter(cluster)
        await asyncio.sleep(IDLE_S)  # a node that has just started builds its Merkle trees
        figures = [100 * await meter.idle()]
        clients = [
            await opened.enter_async_context(crdtkv.connect(config, datacenter=home, failover=False))
            for _ in range(shape.clients)
        ]
        await clients[0].put_many({f"key:{number}": value for number in range(KEYS)})
        operations: list[Operation] = [
            lambda kv, key: kv.put(f"key:{key}", value),
            lambda kv, key: kv.get(f"key:{key}"),
        ]
        per_s = None if rate is None else rate * shape.nodes
        for operation in operations:
            await meter.cost(closed_loop(clients, shape.in_flight, operation, WARM_UP_S, per_s))
            figures += await meter.cost(closed_loop(clients, shape.in_flight, operation, seconds, per_s))
        return figures


def draw(rounds: dict[Shape, list[list[float]]], file: Path) -> None:
    """Plot the cost of a put and a get over the number of nodes; requires matplotlib."""
    import matplotlib as mpl
    from matplotlib.figure import Figure

    figure = Figure(figsize=(6, 3.2), layout="constrained")
    panel, shapes = figure.subplots(), sorted(rounds)
    nodes = [shape.datacenters * shape.nodes for shape in shapes]
    for name, column in (("Put", 2), ("Quorum get", 5)):
        costs = [[result[column] for result in rounds[shape]] for shape in shapes]
        panel.plot(nodes, [statistics.median(some) for some in costs], marker="o", label=name)
        panel.fill_between(nodes, [min(some) for some in costs], [max(some) for some in costs], alpha=0.2)
    panel.set(xlabel="Nodes", xticks=nodes, ylabel="Server CPU per operation (µs)", ylim=(0, None))
    panel.spines[["top", "right"]].set_visible(False)
    panel.legend(frameon=False, title="Median and range")
    with mpl.rc_context({"svg.fonttype": "none"}):
        figure.savefig(file)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shapes", nargs="*", type=shape_in, default=[Shape(1, 3, 64, 64), Shape(1, 9, 192, 192)])
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--rate", type=float, help="requests a second and node; by default as many as possible")
    parser.add_argument("--plot", type=Path, metavar="FILE.svg", help="draw the costs; requires matplotlib")
    options = parser.parse_args()
    if min(options.seconds, options.rounds, options.value_bytes, 1 if options.rate is None else options.rate) <= 0:
        parser.error("times, counts, rates and sizes must be above 0")
    if options.plot is not None and importlib.util.find_spec("matplotlib") is None:
        parser.error("--plot requires matplotlib")
    rounds: dict[Shape, list[list[float]]] = {shape: [] for shape in options.shapes}
    for _ in range(options.rounds):
        for shape, results in rounds.items():
            with tempfile.TemporaryDirectory() as directory, asyncio.Runner(loop_factory=new_event_loop) as runner:
                value = os.urandom(options.value_bytes)
                results.append(runner.run(measured(shape, options.seconds, value, options.rate, Path(directory))))
    print("| Shape | Idle node (%) | Puts/s | µs a put (range) | Wake-ups | Gets/s | µs a get (range) | Wake-ups |")
    print("|---" * 8 + "|")
    for shape, results in rounds.items():
        idle, *columns = zip(*results, strict=True)
        cells = [str(shape), f"{statistics.median(idle):.2f}"]
        for per_s, cpu_us, wake_ups in (columns[:3], columns[3:]):
            cells += [f"{statistics.median(per_s):,.0f}", spread(cpu_us, ",.0f"), f"{statistics.median(wake_ups):.2f}"]
        print("| " + " | ".join(cells) + " |")
    if options.plot is not None:
        draw(rounds, options.plot)


if __name__ == "__main__":
    main()
