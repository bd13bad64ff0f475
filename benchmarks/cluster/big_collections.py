"""Collections that span keys, beside ordinary ones of 100 members.

One data center of three nodes for each type, and one caller that waits for each answer. Members are UUIDs as text. The
two sides take turns, and the figures are medians in milliseconds. A call for one member may take 3 times as long as on
the small collection, and `size` and the top 100 as long as 200 gets in a row. The exit code is 1 if one takes longer.

The targets require that the collection fits into `storage.entry_cache_mib` (`--cache-mib`). `--keys 4` fills only 4 of
the 256 keys, as full as `--members` would make them: that is quick, but understates the calls that ask every key.

Run: python benchmarks big_collections [--members 20000] [--types set map board] [--cache-mib 128] [--keys 256]
"""

import argparse
import asyncio
import random
import sys
import tempfile
import time
import uuid
from collections.abc import Awaitable, Callable
from pathlib import Path
from statistics import median
from typing import Any

import crdtkv
from cluster.one_datacenter import config_of
from crdtkv.client.big.layout import INDEXES, index_of
from crdtkv.encoding.cbor import encode_value
from crdtkv.local.cluster import LocalCluster

FEW = 100
BATCH = 10_000
#: A call, given the collection and a member.
Call = Callable[[Any, str], Awaitable[Any]]

FILL: dict[str, Callable[[Any, list[str]], Awaitable[Any]]] = {
    "set": lambda one, members: one.add(*members, consistency="LOCAL_ALL"),
    "map": lambda one, members: one.update(increment=dict.fromkeys(members, 1), consistency="LOCAL_ALL"),
    "board": lambda one, members: one.set_many({m: int(m[:5], 16) for m in members}, consistency="LOCAL_ALL"),
}
#: Each member that is removed is added again.
OF_ONE_MEMBER: dict[str, dict[str, Call]] = {
    "set": {
        "lookup": lambda one, member: one.contains(member),
        "remove": lambda one, member: one.remove(member),
        "add": lambda one, member: one.add(member),
    },
    "map": {
        "lookup": lambda one, member: one.counter(member).value(),
        "increment": lambda one, member: one.counter(member).increment(),
        "remove": lambda one, member: one.counter(member).delete(),
        "add": lambda one, member: one.register(member).put(1),
    },
    "board": {
        "lookup": lambda one, member: one.score(member),
        "increment": lambda one, member: one.increment(member),
        "remove": lambda one, member: one.remove(member),
        "add": lambda one, member: one.set(member, 1),
    },
}


def members_of(kind: str, count: int, keys: int) -> list[str]:
    """Return members key by key, which fills a collection several times faster than a random order."""
    draw = random.Random(1)
    members = (str(uuid.UUID(int=draw.getrandbits(128))) for _ in range(count))
    placed = [(index_of(one.encode() if kind == "map" else encode_value(one)), one) for one in members]
    return [one for index, one in sorted(placed) if index < keys]


async def time_ms(call: Awaitable[Any]) -> float:
    began = time.perf_counter()
    await call
    return 1000 * (time.perf_counter() - began)


def report(name: str, pairs: list[tuple[float, float]], target: int) -> bool:
    """Print a row from pairs of a big collection's time and its baseline; return whether it meets the target."""
    big, baseline = map(median, zip(*pairs, strict=True))
    slowest = max(pairs)[0]
    print(f"{name:18}{big:10.2f}{slowest:10.2f}{baseline:10.2f}{big / baseline:10.2f}{target:10}", flush=True)
    return big <= target * baseline


async def compare(kv: crdtkv.Client, kind: str, members: list[str]) -> bool:
    big, small = getattr(kv, f"big_{kind}")("many"), getattr(kv, kind)("few")
    for first in range(0, len(members), BATCH):
        await FILL[kind](big, members[first : first + BATCH])
    drawn = random.Random(2).sample(members, FEW + 150)
    sample, others = drawn[:FEW], drawn[FEW:]
    await FILL[kind](small, sample)
    await kv.put("plain", 1)
    met = []
    for name, call in OF_ONE_MEMBER[kind].items():
        pairs = [(await time_ms(call(big, member)), await time_ms(call(small, member))) for member in sample]
        met.append(report(f"{kind} {name}", pairs, 3))
    of_all_keys = {"size": big.size} | ({"top 100": lambda: big.ranking(0, 100)} if kind == "board" else {})
    for name, read in of_all_keys.items():
        pairs = []
        for turn in range(15):
            await FILL[kind](big, others[turn::15])
            pairs.append((await time_ms(read()), median([await time_ms(kv.get("plain")) for _ in range(50)])))
        met.append(report(f"{kind} {name}", pairs, 200))
    assert await big.size() == len(members)
    return all(met)


async def measure(kind: str, options: argparse.Namespace) -> bool:
    members = members_of(kind, options.members, options.keys)
    if len(members) < 3 * FEW:
        sys.exit(f"--members and --keys must leave at least {3 * FEW} members")
    config = config_of(1, 3)
    storage = config.storage.model_copy(update={"entry_cache_mib": options.cache_mib})
    limits = config.limits.model_copy(update={"entry_kib": options.entry_kib})
    config = config.model_copy(update={"storage": storage, "limits": limits})
    with tempfile.TemporaryDirectory() as directory:
        async with LocalCluster(config, Path(directory)), crdtkv.connect(config, timeout=60) as kv:
            return await compare(kv, kind, members)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--members", type=int, default=20_000)
    parser.add_argument("--types", nargs="+", choices=FILL, default=[*FILL])
    parser.add_argument("--cache-mib", type=int, default=128)
    parser.add_argument("--entry-kib", type=int, default=512)
    parser.add_argument("--keys", type=int, default=len(INDEXES))
    options = parser.parse_args()
    print(" " * 18 + "".join(f"{title:>10}" for title in ("big", "slowest", "baseline", "ratio", "target")))
    met = [asyncio.run(measure(kind, options)) for kind in options.types]
    sys.exit(0 if all(met) else 1)


if __name__ == "__main__":
    main()
