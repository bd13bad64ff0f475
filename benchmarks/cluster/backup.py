"""Back up a cluster under load, check the copy, and restore it into another cluster, on real processes.

One data center of three nodes with `--keys` keys of 100 bytes, while clients put new keys. *create*: the time until all
nodes have their copy, and the slowest put meanwhile, beside the slowest in 3 s before. *verify* reads two of the three
copies; *export* writes them as JSON lines; *restore* merges them into a new cluster of one node. *upload* is `create
--to` a directory: the first backup under load, then another after 1% more keys. All processes share the machine.

Run: python benchmarks backup [--keys 200000]
"""

import argparse
import asyncio
import json
import os
import tempfile
import time
from pathlib import Path

from ring_change import Load, fill

import crdtkv
from cluster.one_datacenter import config_of
from cluster.program import carried_out
from crdtkv.local.cluster import LocalCluster

WORKERS = 16


async def timed(*verb: str | Path, cwd: Path) -> tuple[float, str]:
    """Carry out a verb of `crdtkv backup`; return how long it took, and what it printed."""
    began = time.monotonic()
    output = await carried_out("backup", *verb, cwd=cwd)
    return time.monotonic() - began, output


async def upload(name: str, cwd: Path) -> None:
    """Make a backup in a directory, and print how much of it had to be copied."""
    took_s, output = await timed("create", name, "--to", "stored", "--json", cwd=cwd)
    made = json.loads(output)
    share = made["uploaded_bytes"] / made["bytes"]
    print(f"upload, {name}: {took_s:.1f} s, {share:.1%} of {made['bytes'] / 1024**2:.0f} MiB", flush=True)


async def main(keys: int) -> None:
    """Measure everything."""
    with tempfile.TemporaryDirectory(prefix="crdtkv-backup-") as name:
        directory = Path(name)
        three, one = config_of(1, 3), config_of(1, 1)
        async with LocalCluster(three, directory / "three") as cluster, crdtkv.connect(three, timeout=30) as kv:
            began = time.monotonic()
            await fill(kv, keys)
            print(f"{keys:,} keys put in {time.monotonic() - began:.1f} s", flush=True)
            load = Load(kv, WORKERS)
            await asyncio.sleep(3)
            before_s, load.slowest_s = load.slowest_s, 0.0
            took_s, made = await timed("create", "measured", "--json", cwd=cluster.directory)
            mib = sum(node["bytes"] for node in json.loads(made)) / 1024**2
            print(
                f"create: {took_s:.1f} s, {mib:.0f} MiB on three nodes; slowest put {load.slowest_s * 1000:.0f} ms, "
                f"{before_s * 1000:.0f} ms before",
                flush=True,
            )
            load.slowest_s = 0.0
            await upload("first", cluster.directory)
            print(f"  slowest put {load.slowest_s * 1000:.0f} ms", flush=True)
            await load.stop()
            await carried_out("backup", "create", "idle", "--to", "stored", cwd=cluster.directory)
            await kv.put_many({f"more:{number}": os.urandom(100) for number in range(keys // 100)})
            await upload("incremental", cluster.directory)
            copies = [cluster.directory / node / "backups" / "measured" for node in ("eu-1", "eu-2")]
            took_s, _ = await timed("verify", *copies, cwd=directory)
            print(f"verify: {took_s:.1f} s, {keys / took_s:,.0f} keys/s", flush=True)
            took_s, _ = await timed("export", *copies, "--to", directory / "lines", cwd=directory)
            print(f"export: {took_s:.1f} s, {keys / took_s:,.0f} keys/s", flush=True)
        async with LocalCluster(one, directory / "one") as cluster, crdtkv.connect(one) as kv:
            took_s, _ = await timed("restore", *copies, cwd=cluster.directory)
            assert await kv.get(f"key:{keys - 1}") is not None
            print(f"restore: {took_s:.1f} s, {keys / took_s:,.0f} keys/s")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--keys", type=int, default=200_000)
    asyncio.run(main(parser.parse_args().keys))
