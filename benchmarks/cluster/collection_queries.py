"""Queries of collections of 10,000 elements beside those of 10.

One data center of three nodes, and one caller that waits for each answer. The two sizes take turns. "After a write"
times a query that directly follows a change of the same collection. The figures are medians in milliseconds; the target
for each ratio is 3 or less.

Needs: the Python package redis for the rows of the gateway.

Run: python benchmarks collection_queries [--calls 100] [--elements 10000] [--level LOCAL_QUORUM]
"""

import argparse
import asyncio
import importlib.util
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median
from typing import Any

import crdtkv
from cluster.one_datacenter import config_of
from crdtkv.local.cluster import LocalCluster

FEW = 10
#: A query, and a write to the same collection; both take the key and the number of the call.
Step = Callable[[str, int], Awaitable[Any]]


def member(number: int) -> str:
    return f"m{number % FEW}"


def cases(kv: crdtkv.Client, redis: Any) -> dict[str, tuple[Step, Step]]:
    """Return the queries by name, each with a write that keeps the size of its collection."""
    writes: dict[str, Step] = {
        "set": lambda key, n: kv.set(key).add(member(n)),
        "map": lambda key, n: kv.map(key).register(member(n)).put(n % 20),
        "board": lambda key, n: kv.board(key).set(member(n), n * 7919 % 10_000),
    }
    queries: list[tuple[str, str, Step]] = [
        ("set", "contains", lambda key, n: kv.set(key).contains(member(n))),
        ("set", "size", lambda key, _: kv.set(key).size()),
        ("map", "one field", lambda key, n: kv.map(key).register(member(n)).get()),
        ("map", "size", lambda key, _: kv.map(key).size()),
        ("board", "score", lambda key, n: kv.board(key).score(member(n))),
        ("board", "rank", lambda key, n: kv.board(key).rank(member(n))),
        ("board", "top ten", lambda key, _: kv.board(key).ranking(0, 10)),
    ]
    if redis is not None:
        queries += [
            ("set", "SISMEMBER", lambda key, n: redis.sismember(key, member(n))),
            ("map", "HGET", lambda key, n: redis.hget(key, member(n))),
            ("board", "ZREVRANGE 0 9", lambda key, _: redis.zrevrange(key, 0, 9)),
        ]
    return {f"{type_tag} {name}": (query, writes[type_tag]) for type_tag, name, query in queries}


async def gateway(kv: crdtkv.Client, stack: AsyncExitStack) -> Any:
    """Return a redis-py client of a gateway in this process, None if the package is missing."""
    if importlib.util.find_spec("redis") is None:
        return None
    from redis.asyncio import Redis

    from crdtkv.resp.connections.users import Users
    from crdtkv.resp.gateway import Gateway

    users = Users(lambda _: asyncio.sleep(0, kv), "default", None)
    await users.start()
    server = await stack.enter_async_context(await Gateway(users).serve("127.0.0.1", 0))
    return await stack.enter_async_context(Redis(host="127.0.0.1", port=server.sockets[0].getsockname()[1], protocol=2))


async def medians_ms(query: Step, write: Step | None, keys: list[str], calls: int) -> list[float]:
    times: dict[str, list[float]] = {key: [] for key in keys}
    for number in range(calls):
        for key in keys:
            if write is not None:
                await write(key, number)
            began = time.perf_counter()
            await query(key, number)
            times[key].append(time.perf_counter() - began)
    return [1000 * median(times[key]) for key in keys]


async def measure(options: argparse.Namespace) -> None:
    async with AsyncExitStack() as stack:
        config = config_of(1, 3)
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        await stack.enter_async_context(LocalCluster(config, directory))
        kv = await stack.enter_async_context(crdtkv.connect(config, consistency=options.level, timeout=30))
        for size in (FEW, options.elements):
            for first in range(0, size, 1000):
                scores = {f"m{number}": number for number in range(first, min(first + 1000, size))}
                await kv.set(str(size)).add(*scores, consistency="LOCAL_ALL")
                await kv.board(str(size)).set_many(scores, consistency="LOCAL_ALL")
                await kv.map(str(size)).update(put=dict.fromkeys(scores, 0), consistency="LOCAL_ALL")
        keys = [str(FEW), str(options.elements)]
        print(f"{options.level:22}{'unchanged':^27}{'after a write':^27}")
        print(" " * 22 + f"{FEW:>9,}{options.elements:>9,}{'ratio':>9}" * 2)
        for name, (query, write) in cases(kv, await gateway(kv, stack)).items():
            both = [await medians_ms(query, before, keys, options.calls) for before in (None, write)]
            print(f"{name:22}" + "".join(f"{few:9.2f}{many:9.2f}{many / few:9.2f}" for few, many in both), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calls", type=int, default=100)
    parser.add_argument("--elements", type=int, default=10_000)
    parser.add_argument("--level", default="LOCAL_QUORUM")
    asyncio.run(measure(parser.parse_args()))


if __name__ == "__main__":
    main()
