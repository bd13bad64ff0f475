"""What clients notice when their coordinator fails, beside etcd and NATS KV when their leader fails.

Closed-loop workers read and write at `LOCAL_QUORUM`, and the node that coordinates most of their writes is killed,
paused, wiped or black-holed. For crdtkv they put, increment and delete, and the history is checked after the node has
returned. The other systems get puts and gets through a surviving server. Their workers give an attempt one
second, the length of etcd's election timeout, and retry until it succeeds.

A wiped node is killed, and restarts with an empty directory. A write that it had acknowledged may then be on one other
replica only, so a quorum read can be stale until the node is refilled. Such reads count as violations (`visibility`).

A black hole drops every packet that the node sends. It requires root and nftables, and the benchmark then runs in a
network namespace of its own. The fault `none` is the control: it shows how much the machine itself varies.

Run: python benchmarks coordinator_loss kill pause wipe blackhole none [--runs 20]
"""

import argparse
import asyncio
import gc
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from random import Random
from typing import NamedTuple

from cluster.one_datacenter import config_of
from peers.etcd import Etcd
from peers.nats_kv import NatsKv
from peers.system import AbsentError, System, Verbs

import crdtkv
from crdtkv.checking.verdict import judge
from crdtkv.ids import node_of
from crdtkv.loadgen.recording import Recorder
from crdtkv.local.cluster import LocalCluster
from crdtkv.runtime.event_loop import new_event_loop

BEFORE_S, AFTER_S, TIMEOUT_S = 1.5, 1.0, 5.0
#: The others need time for an election and for their timeouts.
PEER_FAULT_S, ATTEMPT_S, RETRIED_FOR_S = 8.0, 1.0, 30.0
KEYS = 100
#: Some workers increment counters that nobody deletes, so that each increment must show in the total.
COUNTING_WORKERS, TOTALS = 16, 8
#: Each node runs in a group of its own, by which nftables recognizes its packets.
FIRST_GROUP = 61_000
IN_NAMESPACE = "CRDTKV_BENCHMARK_NAMESPACE"


class Request(NamedTuple):
    """One request, in monotonic seconds."""

    began: float
    ended: float
    is_ok: bool


class Result(NamedTuple):
    """One run. `worst_share` is the goodput of the worst second of the fault, relative to the time before it.

    `worst_second` counts from 0, the second of the strike.
    """

    requests: int
    failed: int
    slowest_s: float
    worst_share: float
    worst_second: int
    violations: int | None


def result_of(requests: list[Request], struck_at: float, fault_s: float, violations: int | None) -> Result:
    """Summarize the requests that were in flight at the strike, or began later."""
    seconds = Counter((request.ended - struck_at) // 1 for request in requests if request.is_ok)
    affected = [request for request in requests if request.ended >= struck_at]
    worst = min(range(int(fault_s)), key=seconds.__getitem__)
    return Result(
        len(requests),
        sum(not request.is_ok for request in affected),
        max(request.ended - request.began for request in affected),
        seconds[worst] / seconds[-1],
        worst,
        violations,
    )


@contextmanager
def in_group(group: int | None) -> Iterator[None]:
    """Start processes in a group, if one is given."""
    own = os.getgid()
    if group is not None:
        os.setregid(group, group)
    try:
        yield
    finally:
        if group is not None:
            os.setregid(own, own)


@asynccontextmanager
async def struck(fault: str, cluster: LocalCluster, node: str, group: int | None) -> AsyncIterator[None]:
    """Keep a node failed for the time of a block."""
    rule = f"table inet hole {{ chain out {{ type filter hook output priority 0; meta skgid {group} drop; }}; }}"
    if fault == "blackhole":
        await asyncio.to_thread(subprocess.run, ["nft", rule], check=True)
    elif fault != "none":
        cluster.nodes[node].send_signal(signal.SIGSTOP if fault == "pause" else signal.SIGKILL)
    yield
    if fault == "blackhole":
        await asyncio.to_thread(subprocess.run, ["nft", "delete table inet hole"], check=True)
    elif fault == "pause":
        cluster.nodes[node].send_signal(signal.SIGCONT)
    elif fault != "none":
        if fault == "wipe":
            await asyncio.to_thread(shutil.rmtree, cluster.directory / node)
        with in_group(group):
            await cluster.start_node(node, ready=False)
    await cluster.ready(node)


@asynccontextmanager
async def counting(kv: crdtkv.Client, name: str) -> AsyncIterator[list[Request]]:
    """Increment counters for the time of a block, which is given the requests."""
    requests: list[Request] = []
    is_over = False

    async def work(worker: int) -> None:
        while not is_over:
            began, is_ok = time.monotonic(), True
            try:
                await kv.counter(f"{name}:total:{worker % TOTALS}").increment(timeout=TIMEOUT_S)
            except crdtkv.CrdtkvError:
                is_ok = False
            requests.append(Request(began, time.monotonic(), is_ok))

    working = asyncio.gather(*map(work, range(COUNTING_WORKERS)))
    try:
        yield requests
    finally:
        is_over = True
        await working


async def run_crdtkv(
    fault: str, number: int, cluster: LocalCluster, groups: dict[str, int], options: argparse.Namespace
) -> Result:
    """Strike the coordinator of a new client."""
    async with crdtkv.connect(cluster.config, datacenter="eu", failover=False) as kv:
        name, workers = f"{fault}:{number}", options.workers - COUNTING_WORKERS
        load = Recorder(kv, name, number, workers, KEYS, ["LOCAL_QUORUM"], timeout_s=TIMEOUT_S, pause_s=0)
        async with load, counting(kv, name) as increments:
            await asyncio.sleep(BEFORE_S)
            [(node, _)] = Counter(node_of(one.dot[0]) for one in load.history if one.dot).most_common(1)
            async with struck(fault, cluster, node, groups.get(node)):
                struck_at = time.monotonic()
                await asyncio.sleep(options.fault_s)
            await asyncio.sleep(AFTER_S)
        requests = increments + [Request(one.began, one.ended, one.outcome == "ok") for one in load.history]
        await read_everything(load)
        total = sum([await kv.counter(f"{name}:total:{n}").value(consistency="LOCAL_ALL") for n in range(TOTALS)])
    violations = [str(violation) for violation in judge(load.history)]
    if not sum(one.is_ok for one in increments) <= total <= len(increments):
        violations.append(f"{len(increments)} increments add up to {total}")
    for violation in violations[:3]:
        print(f"  {violation}")
    return result_of(requests, struck_at, options.fault_s, len(violations))


async def read_everything(load: Recorder) -> None:
    """Read all keys from all replicas, once the struck node is linked again."""
    async with asyncio.timeout(60):
        while True:
            try:
                return await load.read_everything()
            except crdtkv.Unavailable:
                await asyncio.sleep(0.1)


async def measure_crdtkv(directory: Path, options: argparse.Namespace) -> dict[tuple[str, str], list[Result]]:
    """Run all faults on one cluster."""
    results: dict[tuple[str, str], list[Result]] = {}
    async with LocalCluster(config_of(1, 3), directory) as cluster:
        names = sorted(cluster.nodes) if "blackhole" in options.faults else []
        groups = {name: FIRST_GROUP + position for position, name in enumerate(names)}
        for name, group in groups.items():
            await cluster.nodes[name].stop()
            with in_group(group):
                await cluster.start_node(name)
        for number in range(options.runs):
            for fault in options.faults:
                gc.collect()
                result = await run_crdtkv(fault, number, cluster, groups, options)
                print(f"crdtkv {fault} {number}: {result}", flush=True)
                results.setdefault(("crdtkv", fault), []).append(result)
    return results


async def run_peer(system: System, fault: str, directory: Path, workers: int) -> Result:
    """Strike the leader of a new cluster of another system."""
    requests: list[Request] = []
    random, until = Random(0), time.monotonic() + 3600

    async def succeeds(verbs: Verbs, key: str, is_get: bool, deadline: float) -> bool:
        while time.monotonic() < deadline:
            try:
                async with asyncio.timeout(ATTEMPT_S):
                    await (verbs.get(key) if is_get else verbs.put(key, b"value"))
            except (TimeoutError, *system.failures):
                await asyncio.sleep(system.retry_wait_s)
            else:
                return True
        return False

    async def work(verbs: Verbs) -> None:
        while (began := time.monotonic()) < until:
            key = f"k{random.randrange(3 * KEYS)}"
            is_ok = await succeeds(verbs, key, random.random() < 0.4, began + RETRIED_FOR_S)
            requests.append(Request(began, time.monotonic(), is_ok))

    async with system.running(directory) as pids, system.follower_client([b""]) as (leader, verbs):
        working = asyncio.gather(*(work(verbs) for _ in range(workers)))
        await asyncio.sleep(BEFORE_S)
        os.kill(pids[leader], signal.SIGKILL if fault == "kill" else signal.SIGSTOP)
        struck_at = time.monotonic()
        until = struck_at + PEER_FAULT_S
        await working
        if fault == "pause":
            os.kill(pids[leader], signal.SIGKILL)
    return result_of(requests, struck_at, PEER_FAULT_S, None)


async def measure(options: argparse.Namespace) -> dict[tuple[str, str], list[Result]]:
    """Return the runs by system and fault."""
    with tempfile.TemporaryDirectory(prefix="crdtkv-coordinator-") as directory:
        results = await measure_crdtkv(Path(directory), options)
    for system in (Etcd(None), NatsKv(None)) if options.peer_runs else ():
        try:
            system.require()
        except AbsentError as error:
            print(f"{system.name} is skipped: {error}")
            continue
        for fault in [fault for fault in options.faults if fault in ("kill", "pause")] * options.peer_runs:
            with tempfile.TemporaryDirectory(prefix="crdtkv-coordinator-") as directory:
                result = await run_peer(system, fault, Path(directory), options.workers)
            print(f"{system.name} {fault}: {result}", flush=True)
            results.setdefault((system.name, fault), []).append(result)
    return results


def print_table(results: dict[tuple[str, str], list[Result]]) -> None:
    """Print a row per system and fault."""
    print("\n| system | fault | runs | failed | slowest s, median / max | worst second, median / min | violations |")
    print("|---" * 7 + "|")
    for (system, fault), runs in results.items():
        slowest, worst = [run.slowest_s for run in runs], [run.worst_share for run in runs]
        violations = "not checked" if runs[0].violations is None else sum(run.violations or 0 for run in runs)
        print(
            f"| {system} | {fault} | {len(runs)} "
            f"| {sum(run.failed for run in runs):,} of {sum(run.requests for run in runs):,} "
            f"| {statistics.median(slowest):.2f} / {max(slowest):.2f} "
            f"| {statistics.median(worst):.0%} / {min(worst):.0%} | {violations} |"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("faults", nargs="+", choices=("kill", "pause", "wipe", "blackhole", "none"))
    parser.add_argument("--runs", type=int, default=3, help="of each fault")
    parser.add_argument("--peer-runs", type=int, help="of each fault, for etcd and NATS KV; by default --runs")
    parser.add_argument("--workers", type=int, default=64)
    parser.add_argument("--fault-s", type=float, default=3.0, help="how long a crdtkv node stays failed")
    options = parser.parse_args()
    if options.peer_runs is None:
        options.peer_runs = options.runs
    if "blackhole" in options.faults:
        if IN_NAMESPACE not in os.environ:
            os.execvpe("unshare", ["unshare", "--net", sys.executable, *sys.argv], os.environ | {IN_NAMESPACE: "1"})
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    gc.disable()  # a full collection of the recorded history would stall all workers
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        print_table(runner.run(measure(options)))


if __name__ == "__main__":
    main()
