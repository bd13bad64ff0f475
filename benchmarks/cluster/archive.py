"""The lag and memory of `backup follow` at half the peak put rate, and the rate of a replay beside a restore's.

Data centers of three nodes take puts of 100 bytes to new keys. The peak rate is measured without an archive, and again
with one. The lag is the age of the latest time that can be recovered. Then the same keys are restored into new clusters
twice: from an empty backup and the archive, and from a backup. Exits with 1 if a target is missed. Requires Linux.

Run: python benchmarks archive [--datacenters 1] [--seconds 90]
"""

import argparse
import asyncio
import itertools
import json
import os
import sys
import tempfile
import time
from pathlib import Path

from endurance.samples import resident_mib
from endurance.service import peak_rate

import crdtkv
from cluster.one_datacenter import config_of
from cluster.program import carried_out
from crdtkv.backup.recovery import recoverable_at
from crdtkv.backup.repository import repository_at
from crdtkv.client.client import Client
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.processes import Child, crdtkv_command

PEAK_PUTS = 40_000
TICK_S = 0.02
LAG_MAX_S = 10.0
GROWTH_MAX = 1.1
REPLAY_RATIO_MIN = 0.5
KEYS = (f"key:{number}" for number in itertools.count())


def recoverable_s(place: Path) -> float:
    """Return the latest time that can be recovered."""
    repository = repository_at(str(place))
    found = recoverable_at(repository.destination, repository.finished())
    return max(span.last_ms for one in found for span in one.spans) / 1000


async def peak(cluster: LocalCluster, kv: Client) -> float:
    """Return the peak rate of puts."""
    return await peak_rate(cluster.config, PEAK_PUTS, lambda _: kv.put(next(KEYS), os.urandom(100)))


async def put_steadily(kv: Client, rate: float, seconds: float) -> None:
    """Put at a fixed rate, however long the answers take."""
    began_s = time.monotonic()
    async with asyncio.TaskGroup() as group:
        for tick in range(int(seconds / TICK_S)):
            await asyncio.sleep(began_s + tick * TICK_S - time.monotonic())
            for _ in range(round(rate * TICK_S)):
                group.create_task(kv.put(next(KEYS), os.urandom(100)))


async def follow(cluster: LocalCluster, place: Path, alone: float, seconds: float) -> bool:
    """Archive a load, and then take the backup `end`; return whether the archiver kept up in flat memory."""
    command = ["backup", "follow", str(place), "--config", str(cluster.directory / "datacenters.yaml")]
    await carried_out(*command, "--once")
    archiver = Child("archiver", crdtkv_command(*command), cluster.directory / "archiver.log")
    await archiver.start()
    try:
        async with crdtkv.connect(cluster.config, timeout=60) as kv:
            await asyncio.sleep(3)
            beside = await peak(cluster, kv)
            print(f"peak: {alone:,.0f} puts/s alone, {beside:,.0f} with an archiver ({beside / alone:.2f})", flush=True)
            load, lags_s, sizes_mib = asyncio.create_task(put_steadily(kv, alone / 2, seconds)), [], []
            while not (await asyncio.wait([load], timeout=0.25))[0]:
                lags_s.append(time.time() - recoverable_s(place))
                sizes_mib.append(resident_mib(archiver.pid))
            await load
    finally:
        await archiver.stop()
    await asyncio.sleep(1)
    await carried_out(*command, "--once")
    await carried_out("backup", "create", "end", "--to", place, cwd=cluster.directory)
    early_mib, late_mib = max(sizes_mib[: len(sizes_mib) // 3]), max(sizes_mib)
    print(f"at {alone / 2:,.0f} puts/s: lag up to {max(lags_s):.1f} s; {early_mib:.0f} MiB, then {late_mib:.0f} MiB")
    return max(lags_s) <= LAG_MAX_S and late_mib <= GROWTH_MAX * early_mib


async def restored(directory: Path, datacenters: int, place: Path, *options: str) -> tuple[int, float]:
    """Return how many keys a restore into a new cluster writes, and in how many seconds."""
    async with LocalCluster(config_of(datacenters, 3), directory):
        began_s = time.monotonic()
        output = await carried_out("backup", "restore", place, "--json", *options, cwd=directory)
        return json.loads(output)["written"], time.monotonic() - began_s


async def measure(directory: Path, datacenters: int, seconds: float) -> bool:
    """Print the figures; return whether all targets are met."""
    place = directory / "backups"
    async with LocalCluster(config_of(datacenters, 3), directory / "alone") as cluster:  # noqa: SIM117
        async with crdtkv.connect(cluster.config, timeout=60) as kv:
            alone = await peak(cluster, kv)
    async with LocalCluster(config_of(datacenters, 3), directory / "archived") as cluster:
        keeps_up = await follow(cluster, place, alone, seconds)
    keys, replay_s = await restored(directory / "replayed", datacenters, place, "--at", "latest")
    saved, restore_s = await restored(directory / "restored", datacenters, place, "--name", "end")
    assert keys == saved, f"the archive has {keys:,} of {saved:,} keys"
    ratio = restore_s / replay_s
    print(f"{keys:,} keys: replay {keys / replay_s:,.0f}/s, restore {keys / restore_s:,.0f}/s ({ratio:.2f})")
    return keeps_up and ratio >= REPLAY_RATIO_MIN


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--datacenters", type=int, choices=(1, 2, 3), default=1)
    parser.add_argument("--seconds", type=float, default=90)
    arguments = parser.parse_args()
    if arguments.seconds < 5:
        parser.error("--seconds must be at least 5")
    with tempfile.TemporaryDirectory(prefix="crdtkv-archive-") as directory:
        sys.exit(0 if asyncio.run(measure(Path(directory), arguments.datacenters, arguments.seconds)) else 1)


if __name__ == "__main__":
    main()
