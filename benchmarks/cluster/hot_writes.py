"""Writes that all go to one key, beside puts to many keys.

One client keeps 64 requests in flight on three nodes. The set is filled first, and each add then picks one of its
`--members` at random, so that its size stays the same. The loads take turns; results are medians over the rounds.

Run: python benchmarks hot_writes [--members 10000] [--seconds 5] [--rounds 5] [--clients 1] [--workers 64]
"""

import argparse
import asyncio
import contextlib
import statistics
import tempfile
from pathlib import Path
from random import Random

import crdtkv
from cluster.one_datacenter import config_of
from cluster.shapes import KEYS, Cost, Meter, Operation, closed_loop
from cluster.spread import spread
from crdtkv.config.model import LimitsConfig
from crdtkv.local.cluster import LocalCluster
from crdtkv.runtime.event_loop import new_event_loop

VALUE = bytes(100)
FILLED_AT_ONCE = 1000
#: More than a member takes in an entry.
MEMBER_BYTES = 50


async def run(options: argparse.Namespace, directory: Path) -> None:
    random = Random()
    loads: dict[str, Operation] = {
        "Puts to many keys": lambda kv, key: kv.put(f"key:{key}", VALUE),
        "Puts to one register": lambda kv, _: kv.put("hot", VALUE),
        "Increments of one counter": lambda kv, _: kv.counter("hot").increment(),
        "Adds to one set": lambda kv, _: kv.set("hot").add(f"member:{random.randrange(options.members)}"),
    }
    config = config_of(1, 3)
    entry_kib = max(config.limits.entry_kib, options.members * MEMBER_BYTES // 1024)
    config = config.model_copy(update={"limits": LimitsConfig(entry_kib=entry_kib)})
    async with LocalCluster(config, directory) as cluster, contextlib.AsyncExitStack() as opened:
        clients = [await opened.enter_async_context(crdtkv.connect(cluster.config)) for _ in range(options.clients)]
        await clients[0].put_many({f"key:{number}": VALUE for number in range(KEYS)})
        members = [f"member:{number}" for number in range(options.members)]
        for first in range(0, len(members), FILLED_AT_ONCE):
            await clients[0].set("hot").add(*members[first : first + FILLED_AT_ONCE])
        meter, costs = Meter(cluster), {name: list[Cost]() for name in loads}
        for _ in range(options.rounds):
            for name, load in loads.items():
                costs[name].append(await meter.cost(closed_loop(clients, options.workers, load, options.seconds)))
    print("| Load | Operations/s | Relative to the first (range) | Server CPU (µs) |\n|---|---|---|---|")
    first_load = next(iter(costs.values()))
    for name, rounds in costs.items():
        ratios = [own.per_s / base.per_s for own, base in zip(rounds, first_load, strict=True)]
        per_s, cpu_us, _ = map(statistics.median, zip(*rounds, strict=True))
        print(f"| {name} | {per_s:,.0f} | {spread(ratios, '.2f')} | {cpu_us:,.0f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--members", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--clients", type=int, default=1)
    parser.add_argument("--workers", type=int, default=64)
    options = parser.parse_args()
    if min(vars(options).values()) <= 0:
        parser.error("times and counts must be above 0")
    with tempfile.TemporaryDirectory() as directory, asyncio.Runner(loop_factory=new_event_loop) as runner:
        runner.run(run(options, Path(directory)))


if __name__ == "__main__":
    main()
