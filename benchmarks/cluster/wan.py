"""Two distant data centers on real processes: how late updates arrive, what they cost, and how long catching up takes.

Two data centers of three nodes; everything between them arrives `--delay-ms` later, in each direction. Updates are puts
of 100 bytes at LOCAL_QUORUM to `--keys` keys, `--rate` a second, each with the time at which it began. A watch in the
other data center compares that with the time at which it arrives.

1. *Lag*: from the beginning of a put to the watch, minus the delay. Bytes between the data centers per update (both
   directions, with acknowledgments and comparisons), and CPU time of the nodes of each data center per update.
2. *Catching up*: the data centers are cut off from each other for `--cut` seconds, and updated `--updates` times
   meanwhile. How long after healing until both hold the same.

All processes share the machine, the load generator too.

Run: python benchmarks wan [--delay-ms 40] [--rate 1000] [--seconds 30] [--cut 300] [--updates 200000] [--keys 50000]
"""

import argparse
import asyncio
import tempfile
import time
from pathlib import Path
from random import Random
from statistics import quantiles

from faults.outages import configuration, until_equal

import crdtkv
from crdtkv.autoscale.utilisation import cpu_seconds
from crdtkv.config.selection import only
from crdtkv.local.cluster import LocalCluster

PADDING = "x" * 80
WORKERS = 64


async def update(kv: crdtkv.Client, keys: int, count: int, rate: float) -> float:
    """Make `count` updates, at most `rate` a second; return the seconds that took."""
    random, began, done = Random(1), time.monotonic(), 0

    async def work() -> None:
        nonlocal done
        while done < count:
            done += 1
            await asyncio.sleep(max(0.0, began + done / rate - time.monotonic()))
            await kv.put(f"key:{random.randrange(keys)}", [time.monotonic(), PADDING])

    await asyncio.gather(*(work() for _ in range(WORKERS)))
    return time.monotonic() - began


async def main(arguments: argparse.Namespace) -> None:
    """Measure, and print a line for each figure."""
    delay_s = arguments.delay_ms / 1000
    with tempfile.TemporaryDirectory(prefix="crdtkv-wan-") as directory:
        async with LocalCluster(configuration("eu", "us"), Path(directory), cuttable=True, delay_s=delay_s) as cluster:
            config = cluster.config
            async with (
                crdtkv.connect(config, datacenter="eu", timeout=30, failover=False) as eu,
                crdtkv.connect(config, datacenter="us", timeout=30, failover=False) as us,
            ):
                await update(eu, arguments.keys, 2000, 1000)
                await until_equal(config)
                late: list[float] = []

                async def watch() -> None:
                    async with us.watch("key:") as changes:
                        is_live = False
                        async for change in changes:
                            if isinstance(change, crdtkv.Change):
                                if is_live:
                                    late.append(time.monotonic() - change.value[0] - delay_s)
                            else:
                                is_live = True

                watching = asyncio.create_task(watch())
                await asyncio.sleep(2)
                before = cluster.forwarded_bytes, cpu_seconds(only(config, "eu")), cpu_seconds(only(config, "us"))
                count = round(arguments.rate * arguments.seconds)
                took_s = await update(eu, arguments.keys, count, arguments.rate)
                await until_equal(config)
                after = cluster.forwarded_bytes, cpu_seconds(only(config, "eu")), cpu_seconds(only(config, "us"))
                watching.cancel()
                sent_bytes, eu_s, us_s = (now - then for now, then in zip(after, before, strict=True))
                cuts = quantiles(late, n=100)
                print(f"{count:,} updates, {count / took_s:,.0f}/s, {arguments.delay_ms:g} ms one way")
                print(f"lag beyond the delay: p50 {cuts[49] * 1000:.0f} ms, p99 {cuts[98] * 1000:.0f} ms")
                print(f"{sent_bytes / count:,.0f} bytes between the data centers per update")
                print(f"CPU time per update: {eu_s / count * 1e6:.0f} µs in eu, {us_s / count * 1e6:.0f} µs in us")

                cluster.cut("eu", "us")
                cut_at = time.monotonic()
                rate = arguments.updates / arguments.cut
                await update(eu, arguments.keys, arguments.updates, rate)
                await asyncio.sleep(max(0.0, arguments.cut - (time.monotonic() - cut_at)))
                cluster.heal("eu", "us")
                equal_s = await until_equal(config)
                away_s = time.monotonic() - cut_at - equal_s
                print(f"cut for {away_s:.0f} s, {arguments.updates:,} updates of {arguments.keys:,} keys meanwhile")
                print(f"equal {equal_s:.1f} s after healing")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--delay-ms", type=float, default=40.0)
    parser.add_argument("--rate", type=float, default=1000.0)
    parser.add_argument("--seconds", type=float, default=30.0)
    parser.add_argument("--cut", type=float, default=300.0)
    parser.add_argument("--updates", type=int, default=200_000)
    parser.add_argument("--keys", type=int, default=50_000)
    asyncio.run(main(parser.parse_args()))
