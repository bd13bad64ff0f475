"""Keep two data centers under a constant load, and report whether their use of resources levels off.

Each has three nodes. The load (`workload`) uses every type, with expiry and deletes, and a watch follows it. Nodes are
killed or stopped and started again throughout; a backup is made, and a bucket's time to live is changed. Caches,
streams and the tombstone grace period are small, so that the steady state begins within the first third of an hour.
Exits with 1 if a figure keeps growing. `--directory` keeps the data, the logs and `samples.jsonl`. Requires Linux.

Run: python benchmarks soak [--minutes 60] [--rate 15] [--directory DIRECTORY]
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
from endurance.workload import SESSIONS, TTL_S, Workload

SAMPLES = 120
#: These are never restarted.
STEADY = ["eu-1", "us-1"]


class SoakCluster(LocalCluster):
    """A cluster whose nodes collect tombstones within minutes."""

    def _process_of(self, node: NodeConfig, path: Path) -> Child:
        home = self.directory / node.name
        command = [sys.executable, "-P", impatient_node.__file__, "node", node.name, "--config", path, "--data", home]
        return Child(node.name, [*command, "--listen", node.host, "--insecure"], home / "node.log")


def configuration() -> ClusterConfig:
    """Return two data centers with small caches, streams and logs of changes."""
    caches = {"entry_cache_mib": 1, "block_cache_mib": 2, "write_buffer_mib": 1}
    small = {"storage": caches, "geo": {"stream_max_mib": 4}, "collection": {"interval_s": 3}}
    small["limits"] = {"watch_log_keys": 1000}
    # The journal of the Merkle trees grows to 256 rows per partition.
    layout = {"partitions": 16, "buckets": {SESSIONS: {"ttl_s": TTL_S}}}
    return ClusterConfig.model_validate(config_of(2, 3).model_dump(mode="json") | small | layout)


async def restart(cluster: LocalCluster, name: str, kills: bool, down_s: float) -> None:
    await (cluster.nodes[name].kill() if kills else cluster.nodes[name].stop())
    await asyncio.sleep(down_s)
    await cluster.start_node(name)


async def back_up(cluster: LocalCluster) -> None:
    await carried_out("backup", "create", "soak", "--dc", "eu", cwd=cluster.directory)
    copies = [cluster.directory / node.name / "backups" / "soak" for node in cluster.config.datacenters["eu"].nodes]
    await carried_out("backup", "verify", *copies, cwd=cluster.directory)
    await carried_out("backup", "delete", "soak", "--dc", "eu", cwd=cluster.directory)


async def disturb(cluster: LocalCluster, kv: Client, seconds: float) -> None:
    """Carry out the events of a run, each at its share of the duration. Every third has the same restarts."""
    down_s = min(20.0, seconds / 60)
    events: list[tuple[float, str, Callable[[], Awaitable[object]]]] = [
        (0.3, f"halve the time to live in {SESSIONS}", partial(kv.alter_bucket, SESSIONS, ttl_s=TTL_S / 2)),
        (0.45, "back up eu", partial(back_up, cluster)),
    ]
    for third in range(3):
        events.append(((third + 0.2) / 3, "kill eu-2", partial(restart, cluster, "eu-2", True, down_s)))
        events.append(((third + 0.7) / 3, "stop us-3", partial(restart, cluster, "us-3", False, down_s)))
    began_s = time.monotonic()
    for share, what, act in sorted(events, key=lambda event: event[0]):
        await asyncio.sleep(began_s + share * seconds - time.monotonic())
        print(f"{(time.monotonic() - began_s) / 60:5.1f} min: {what}", flush=True)
        await act()


async def follow(kv: Client) -> None:
    async with kv.watch("job:") as watch:
        async for _ in watch:
            pass


async def measure(cluster: LocalCluster, kv: Client, load: Workload, seconds: float) -> list[Sample]:
    """Take samples for the duration of the run, and append each to `samples.jsonl`."""
    samples: list[Sample] = []
    began_s, count = time.monotonic(), max(3, min(SAMPLES, int(seconds / 10)))
    for number in range(1, count + 1):
        await asyncio.sleep(began_s + seconds * number / count - time.monotonic())
        sample = {"seconds": time.monotonic() - began_s, "errors": len(load.errors)}
        if latencies_s := load.take_latencies():
            sample["p99 of a step, ms"] = 1000 * latencies_s[len(latencies_s) * 99 // 100]
        sample["CPU seconds of the steady nodes"] = cpu.of_processes(cluster.nodes[name].pid for name in STEADY)
        samples.append(sample | await sample_of(cluster, STEADY, kv))
        with (cluster.directory / "samples.jsonl").open("a") as lines:
            print(json.dumps(samples[-1]), file=lines)
    return samples


async def soak(directory: Path, seconds: float, rate: float) -> bool:
    """Run, and print the report; return whether everything levels off."""
    async with contextlib.AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(SoakCluster(configuration(), directory))
        connect = partial(crdtkv.connect, cluster.config, timeout=impatient_node.TIMEOUT_S)
        clients = [await stack.enter_async_context(connect(datacenter=dc)) for dc in cluster.datacenters]
        load = Workload(clients, rate)
        async with asyncio.TaskGroup() as tasks:
            endless = [tasks.create_task(load.run()), tasks.create_task(follow(clients[1]))]
            events = tasks.create_task(disturb(cluster, clients[0], seconds))
            samples = await measure(cluster, clients[0], load, seconds)
            await events
            for task in endless:
                task.cancel()
    judged = verdicts(samples)
    print(table(judged))
    print(f"{seconds * rate:,.0f} steps; failed attempts: {dict(collections.Counter(load.errors)) or 'none'}")
    print(f"CPU of all processes: {sum(os.times()[:4]) / seconds:.2f} cores")
    return all(verdict.levels_off for verdict in judged)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--rate", type=float, default=15.0, help="steps a second, each of one or two requests")
    parser.add_argument("--directory", type=Path, help="a new directory that is kept")
    arguments = parser.parse_args()
    if arguments.minutes <= 0 or arguments.rate <= 0:
        parser.error("--minutes and --rate must be positive")
    with tempfile.TemporaryDirectory(prefix="crdtkv-soak-") as temporary:
        directory = (arguments.directory or Path(temporary)).resolve()
        sys.exit(0 if asyncio.run(soak(directory, arguments.minutes * 60, arguments.rate)) else 1)


if __name__ == "__main__":
    main()
