"""Keep two data centers under a constant load, and report whether their use of resources levels off.

Each has three nodes, and they are 80 ms apart. The writes of a `service` arrive at half their peak rate, which the run
measures first (`lasting_peak`). With `--rate`, a `workload` on every other type comes on top, with a watch.
In each third of the run one node is killed, another is stopped, and the link is cut. A backup is made, and a bucket's
time to live is changed.

Only waits are shortened, so that the steady state begins within the first third of an hour: times to live, the grace
period, the interval of roll calls and the age of stream messages. Sizes and limits are the defaults. Exits with 1 if a
figure keeps growing. `--directory` keeps the data, the logs and `samples.jsonl`. Requires Linux.

To see what expiry costs, repeat a run with its rate as `--writes`, and with `--no-expiry`. The disks then grow.

Run: python benchmarks soak [--minutes 60] [--share 0.5] [--records 100000] [--rate 0] [--directory DIRECTORY]
"""

import argparse
import asyncio
import collections
import contextlib
import json
import os
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from cluster.one_datacenter import config_of
from cluster.program import carried_out
from peers import cpu

import crdtkv
from crdtkv.client.client import Client
from crdtkv.config.model import ClusterConfig, NodeConfig
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.processes import Child
from endurance import impatient_node
from endurance.samples import Sample, sample_of, table, verdicts
from endurance.service import Service, peak_rate, tombstones_in
from endurance.workload import MIX, SESSIONS, TTL_S, Workload

SAMPLES = 120
DELAY_S = 0.04
#: The longest wait for the collection of the keys of the full load.
DRAIN_MAX_S = 900.0
#: These are never restarted.
STEADY = ["eu-1", "us-1"]


class SoakCluster(LocalCluster):
    """A cluster whose nodes collect tombstones within minutes."""

    def _process_of(self, node: NodeConfig, path: Path) -> Child:
        home = self.directory / node.name
        command = [sys.executable, "-P", impatient_node.__file__, "node", node.name, "--config", path, "--data", home]
        return Child(node.name, [*command, "--listen", node.host, "--insecure"], home / "node.log")


def configuration() -> ClusterConfig:
    """Return two data centers with short waits."""
    waits = {"geo": {"stream_max_age_s": 180}, "collection": {"interval_s": 2}, "buckets": {SESSIONS: {"ttl_s": TTL_S}}}
    return ClusterConfig.model_validate(config_of(2, 3).model_dump(mode="json") | waits)


async def restart(cluster: LocalCluster, name: str, kills: bool, down_s: float) -> None:
    await (cluster.nodes[name].kill() if kills else cluster.nodes[name].stop())
    await asyncio.sleep(down_s)
    await cluster.start_node(name)


async def cut(cluster: LocalCluster, down_s: float) -> None:
    cluster.cut("eu", "us")
    await asyncio.sleep(down_s)
    cluster.heal("eu", "us")


async def back_up(cluster: LocalCluster) -> None:
    await carried_out("backup", "create", "soak", "--dc", "eu", cwd=cluster.directory)
    copies = [cluster.directory / node.name / "backups" / "soak" for node in cluster.config.datacenters["eu"].nodes]
    await carried_out("backup", "verify", *copies, cwd=cluster.directory)
    await carried_out("backup", "delete", "soak", "--dc", "eu", cwd=cluster.directory)


async def disturb(cluster: LocalCluster, kv: Client, seconds: float) -> None:
    """Carry out the events of a run, each at its share of the duration. Every third has the same outages."""
    down_s = seconds / 120
    events: list[tuple[float, str, Callable[[], Awaitable[object]]]] = [
        (0.3, f"halve the time to live in {SESSIONS}", partial(kv.alter_bucket, SESSIONS, ttl_s=TTL_S / 2)),
        (0.27, "back up eu", partial(back_up, cluster)),
    ]
    for third in range(3):
        events.append(((third + 0.1) / 3, "kill eu-2", partial(restart, cluster, "eu-2", True, down_s)))
        events.append(((third + 0.25) / 3, "stop us-3", partial(restart, cluster, "us-3", False, down_s)))
        events.append(((third + 0.45) / 3, "cut the link", partial(cut, cluster, 3 * down_s)))
    began_s = time.monotonic()
    for share, what, act in sorted(events, key=lambda event: event[0]):
        await asyncio.sleep(began_s + share * seconds - time.monotonic())
        print(f"{(time.monotonic() - began_s) / 60:5.1f} min: {what}", flush=True)
        await act()


async def follow(kv: Client) -> None:
    async with kv.watch("job:") as watch:
        async for _ in watch:
            pass


async def measure(cluster: LocalCluster, kv: Client, loads: dict[str, Workload], seconds: float) -> list[Sample]:
    """Take samples for the duration of the run, and append each to `samples.jsonl`."""
    samples: list[Sample] = []
    began_s, count = time.monotonic(), max(3, min(SAMPLES, int(seconds / 10)))
    for number in range(1, count + 1):
        await asyncio.sleep(began_s + seconds * number / count - time.monotonic())
        sample = {"seconds": time.monotonic() - began_s, "errors": sum(len(load.errors) for load in loads.values())}
        for name, load in loads.items():
            if latencies_s := load.take_latencies():
                sample[f"p99 of {name}, ms"] = 1000 * latencies_s[len(latencies_s) * 99 // 100]
        sample["CPU seconds of the steady nodes"] = cpu.of_processes(cluster.nodes[name].pid for name in STEADY)
        samples.append(sample | await sample_of(cluster, STEADY, kv))
        with (cluster.directory / "samples.jsonl").open("a") as lines:
            print(json.dumps(samples[-1]), file=lines)
    return samples


async def lasting_peak(cluster: LocalCluster, clients: list[Client], service: Service, peak_s: float) -> float:
    """Return the highest rate of writes that leaves the nodes enough CPU to remove and collect the expired keys.

    A burst defers most of that work. So its rate is multiplied by its share of the CPU time until its keys are gone.
    """
    used_s = partial(cpu.of_processes, [node.pid for node in cluster.nodes.values()])
    before_s = used_s()
    burst = await service.write_for(peak_s) / peak_s
    burst_s = used_s() - before_s
    async with asyncio.timeout(DRAIN_MAX_S):
        while await tombstones_in(clients):  # noqa: ASYNC110
            await asyncio.sleep(5)
    peak = burst * burst_s / (used_s() - before_s)
    print(f"writes a second: {burst:,.0f} in a burst, {peak:,.0f} with the removal and collection of expired keys")
    return peak


async def soak(directory: Path, options: argparse.Namespace) -> bool:
    """Run, and print the report; return whether everything levels off."""
    seconds, records, rate = 60 * options.minutes, options.records, options.rate
    async with contextlib.AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(
            SoakCluster(configuration(), directory, cuttable=True, delay_s=DELAY_S)
        )
        connect = partial(crdtkv.connect, cluster.config, timeout=impatient_node.TIMEOUT_S)
        clients = [await stack.enter_async_context(connect(datacenter=dc)) for dc in cluster.datacenters]
        service = Service(clients, records, expires=not options.no_expiry)
        await peak_rate(cluster.config, records, service.put_record)
        writes = options.writes or options.share * await lasting_peak(cluster, clients, service, options.peak_s)
        print(f"the service makes {writes:,.0f}", flush=True)
        loads = {"a write": Workload(clients, writes, [service.write])}
        if rate:
            loads["a step on other types"] = Workload(clients, rate, MIX)
        async with asyncio.TaskGroup() as tasks:
            endless = [tasks.create_task(work) for work in (follow(clients[1]), *[one.run() for one in loads.values()])]
            events = tasks.create_task(disturb(cluster, clients[0], seconds))
            samples = await measure(cluster, clients[0], loads, seconds)
            await events
            for task in endless:
                task.cancel()
    judged = verdicts(samples)
    print(table(judged))
    errors = collections.Counter(error for load in loads.values() for error in load.errors)
    print(f"{seconds * (writes + rate):,.0f} writes and steps; failed attempts: {dict(errors) or 'none'}")
    print(f"CPU of all processes: {sum(os.times()[:4]) / seconds:.2f} cores")
    return options.no_expiry or all(verdict.levels_off for verdict in judged)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--share", type=float, default=0.5, help="the service's share of the peak rate")
    parser.add_argument("--writes", type=float, default=0.0, help="the service's writes a second, in place of --share")
    parser.add_argument("--no-expiry", action="store_true", help="let the service's new keys last")
    parser.add_argument("--records", type=int, default=100_000, help="the service's long-lived keys")
    parser.add_argument("--peak-s", type=float, default=120.0, help="how long the peak rate is measured")
    parser.add_argument("--rate", type=float, default=0.0, help="steps a second on other types")
    parser.add_argument("--directory", type=Path, help="a new directory that is kept")
    arguments = parser.parse_args()
    amounts = (arguments.minutes, arguments.share, arguments.records, arguments.peak_s)
    if min(amounts) <= 0 or min(arguments.rate, arguments.writes) < 0:
        parser.error("--minutes, --share, --records and --peak-s must be positive, and the rates must not be negative")
    with tempfile.TemporaryDirectory(prefix="crdtkv-soak-") as temporary:
        directory = (arguments.directory or Path(temporary)).resolve()
        sys.exit(0 if asyncio.run(soak(directory, arguments)) else 1)


if __name__ == "__main__":
    main()
