"""Outages of whole data centers under load, on real processes: what is lost, and how long until all are equal again.

Three data centers of three nodes, each with clients that put new keys at LOCAL_QUORUM and add to sets, as fast as
`--pause-ms` allows, with failover. Then, while the load runs:

1. `ap` is cut off from the others for `--cut` seconds. In the middle of that its NATS is stopped, loses all its
   streams, and starts again.
2. All nodes and the NATS of `us` are killed while `ap` is away. Its clients go to another data center.
3. `ap` is joined again and `us` starts again; the load ends `--after` seconds later.
4. `us` is killed for good and removed (`crdtkv datacenter remove us --lost`), and a fourth data center `sa` is added
   (`crdtkv datacenter add sa`), under load again; no other node restarts.

After 3 and 4: how long until `crdtkv lag` would say that all data centers are complete and nothing is on its way
(*equal*), and how many acknowledged writes a data center lacks then (*lost*). All data centers share the machine.

Run: python benchmarks outages [--cut 300] [--after 20] [--workers 4] [--pause-ms 5]
"""

import argparse
import asyncio
import tempfile
import time
from collections import Counter, defaultdict
from pathlib import Path

from cluster.program import carried_out

import crdtkv
from crdtkv.config.loader import dump, load
from crdtkv.config.model import ClusterConfig
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.operations.survey import ask_everybody
from crdtkv.storage.files import write_whole

CONFIG = Path(__file__).parents[2] / "datacenters.yaml"
EQUAL_WITHIN_S = 900.0
READERS = 200


def configuration(*names: str) -> ClusterConfig:
    """Return data centers like the first one of the example, on free ports."""
    fields = load(CONFIG).model_dump(mode="json")
    first = next(iter(fields["datacenters"]))
    described = fields["datacenters"][first]
    fields["datacenters"] = {
        name: described | {"nodes": [node | {"name": node["name"].replace(first, name)} for node in described["nodes"]]}
        for name in names
    }
    for name in names:
        fields["datacenters"][name]["nats"] = described["nats"] | {"url_from": {}}
    return on_free_ports(ClusterConfig.model_validate(fields))


class Load:
    """The clients of one data center, and what was acknowledged to them."""

    def __init__(self, config: ClusterConfig, datacenter: str, name: str, arguments: argparse.Namespace) -> None:
        self.kept: set[str] = set()
        #: By set: the members that were added.
        self.members: defaultdict[str, set[str]] = defaultdict(set)
        self.outcomes: Counter[str] = Counter()
        self.moves = 0
        self._config, self._datacenter, self._name = config, datacenter, name
        self._pause_s = arguments.pause_ms / 1000
        self._workers = arguments.workers
        self._is_over = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin to write."""
        self._task = asyncio.create_task(self._run())

    async def stop(self) -> None:
        """End, when all writes in flight have ended."""
        self._is_over.set()
        assert self._task is not None
        await self._task

    async def _run(self) -> None:
        async with crdtkv.connect(self._config, datacenter=self._datacenter, timeout=10) as kv:
            await asyncio.gather(*(self._write(kv, number) for number in range(self._workers)))
            self.moves = kv.moves

    async def _write(self, kv: crdtkv.Client, worker: int) -> None:
        number = 0
        while not self._is_over.is_set():
            number += 1
            key = f"{self._name}:{worker}:{number}"
            try:
                if number % 5:
                    await kv.put(key, number)
                    self.kept.add(key)
                else:
                    shared = f"shared:{number // 50}"
                    await kv.set(shared).add(key)
                    self.members[shared].add(key)
                self.outcomes["ok"] += 1
            except crdtkv.CrdtkvError as error:
                self.outcomes[type(error).__name__] += 1
            await asyncio.sleep(self._pause_s)


async def until_equal(config: ClusterConfig) -> float:
    """Wait until every data center has confirmed everything to every other one; return the seconds."""
    began = time.monotonic()
    while time.monotonic() < began + EQUAL_WITHIN_S:
        told = await ask_everybody(config)
        nodes = [node for nodes in told.values() for node in nodes.values()]
        known = [node for node in nodes if node is not None]
        lags = [lag for node in known for lag in node.lag.values()]
        is_whole = len(known) == len(nodes) and not any(node.unfilled for node in known)
        if is_whole and all(lag.is_complete and not lag.rows for lag in lags):
            return time.monotonic() - began
        await asyncio.sleep(0.5)
    raise SystemExit(f"not equal after {EQUAL_WITHIN_S:g} s")


async def lost(config: ClusterConfig, loads: list[Load]) -> dict[str, int]:
    """Return, by data center, how many acknowledged writes a quorum there does not show."""
    kept = sorted(set[str]().union(*(one.kept for one in loads)))
    shared = sorted(set[str]().union(*(one.members for one in loads)))
    missing: dict[str, int] = {}
    for datacenter in config.datacenters:
        async with crdtkv.connect(config, datacenter=datacenter, timeout=30, failover=False) as kv:
            count = 0
            for start in range(0, len(kept), READERS):
                values = await asyncio.gather(*(kv.get(key) for key in kept[start : start + READERS]))
                count += sum(value is None for value in values)
            for name in shared:
                added = set[str]().union(*(one.members[name] for one in loads))
                count += len(added - set(await kv.set(name).members()))
            missing[datacenter] = count
    return missing


def without(config: ClusterConfig, gone: str) -> ClusterConfig:
    """Return the configuration without a data center."""
    fields = config.model_dump(mode="json")
    del fields["datacenters"][gone]
    for described in fields["datacenters"].values():
        described["nats"]["url_from"].pop(gone, None)
    return ClusterConfig.model_validate(fields)


def show(what: str, took_s: float, missing: dict[str, int], loads: list[Load]) -> None:
    """Print the result of a phase."""
    outcomes = sum((one.outcomes for one in loads), Counter[str]())
    print(f"{what}: equal {took_s:.1f} s after the end of the load; lost: {missing}", flush=True)
    print(f"  {dict(outcomes)}; moves of clients: {[one.moves for one in loads]}", flush=True)


async def main(arguments: argparse.Namespace) -> None:
    """Carry out all phases."""
    whole = configuration("eu", "us", "ap", "sa")
    three = whole.model_copy(update={"datacenters": {dc: whole.datacenters[dc] for dc in ("eu", "us", "ap")}})
    with tempfile.TemporaryDirectory(prefix="crdtkv-outages-") as directory:
        async with LocalCluster(three, Path(directory), cuttable=True) as cluster:
            loads = [Load(cluster.config, dc, f"{dc}-1", arguments) for dc in ("eu", "us", "ap")]
            for one in loads:
                one.start()
            await asyncio.sleep(5)
            for other in ("eu", "us"):
                cluster.cut("ap", other)
            print("ap is cut off", flush=True)
            await asyncio.sleep(arguments.cut / 4)
            us = [node.name for node in three.datacenters["us"].nodes]
            await asyncio.gather(*(cluster.nodes[name].kill() for name in us), cluster.nats["us"].stop())
            print("us is killed", flush=True)
            await asyncio.sleep(arguments.cut / 4)
            await cluster.nats["ap"].stop()
            cluster.nats["ap"].wipe()
            await cluster.nats["ap"].start()
            print("the streams of ap are lost", flush=True)
            await asyncio.sleep(arguments.cut / 2)
            for other in ("eu", "us"):
                cluster.heal("ap", other)
            await cluster.nats["us"].start()
            await asyncio.gather(*(cluster.start_node(name) for name in us))
            print("ap is joined again, us has started again", flush=True)
            await asyncio.sleep(arguments.after)
            await asyncio.gather(*(one.stop() for one in loads))
            took_s = await until_equal(cluster.config)
            show("outages", took_s, await lost(cluster.config, loads), loads)

            await asyncio.gather(*(cluster.nodes[name].kill() for name in us), cluster.nats["us"].stop())
            grown = cluster.config.model_copy(
                update={"datacenters": {**cluster.config.datacenters, "sa": whole.datacenters["sa"]}}
            )
            changed = without(grown, "us")
            file = Path(directory) / "changed.yaml"
            write_whole(file, dump(changed))
            more = [Load(changed, dc, f"{dc}-2", arguments) for dc in ("eu", "ap")]
            for one in more:
                one.start()
            known = Path(directory) / "datacenters.yaml"
            await carried_out("datacenter", "remove", "us", "--lost", "--config", known)
            async with LocalCluster(changed, Path(directory) / "added", datacenters=["sa"]):
                began = time.monotonic()
                await carried_out("datacenter", "add", "sa", "--config", file)
                print(f"us is removed; sa was added in {time.monotonic() - began:.1f} s", flush=True)
                await asyncio.sleep(arguments.after)
                await asyncio.gather(*(one.stop() for one in more))
                took_s = await until_equal(changed)
                show("changes", took_s, await lost(changed, [*loads, *more]), more)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--cut", type=float, default=300.0, help="how long ap is away, in seconds")
    parser.add_argument("--after", type=float, default=20.0, help="how long the load goes on after that, in seconds")
    parser.add_argument("--workers", type=int, default=4, help="clients' tasks per data center")
    parser.add_argument("--pause-ms", type=float, default=5.0, help="the pause of a task between two writes")
    asyncio.run(main(parser.parse_args()))
