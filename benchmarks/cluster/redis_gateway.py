"""GET and SET through the Redis gateway, beside `get` and `put` of the Python client, on three nodes.

Both keep the same number of requests in flight, at the default level, on keys that exist. redis-benchmark loads the
gateway, once with one request on each connection and once in pipelines. Prints the medians of the rounds, and each
figure relative to the Python client; CPU is that of all processes, the load generator included. Then a rate-limit
script on distinct keys is compared with `SET`.

Run: python benchmarks redis_gateway [--rounds 3] [--requests 10000] [--workers 64] [--pipeline 16]
Needs: redis-benchmark; Linux, for the CPU times.
"""

import argparse
import asyncio
import random
import resource
import tempfile
import time
from collections import defaultdict
from collections.abc import Awaitable
from pathlib import Path
from statistics import median

from peers.cpu import of_processes

import crdtkv
from cluster.one_datacenter import config_of
from crdtkv.cli.processes import run_loop
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import free_ports
from crdtkv.local.processes import crdtkv_command

KEYS = [f"key:{number:012}" for number in range(5000)]
VALUE = "x" * 100
LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 3600) end return n"
COMMANDS = {
    "GET": ["GET", "key:__rand_int__"],
    "SET": ["SET", "key:__rand_int__", VALUE],
    "script": ["EVAL", LIMITER, "1", "limit:__rand_int__"],
}


def cpu_s() -> float:
    """Return the CPU time of this process and of its children, running or ended."""
    total = sum(sum(resource.getrusage(who)[:2]) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    running = [int(pid) for file in Path("/proc/self/task").glob("*/children") for pid in file.read_text().split()]
    return total + of_processes(running)


async def native(kv: crdtkv.Client, name: str, count: int, workers: int) -> float:
    keys = iter(random.choices(KEYS, k=count))

    async def work() -> None:
        for key in keys:
            await (kv.get(key) if name == "GET" else kv.put(key, VALUE))

    began_s = time.perf_counter()
    await asyncio.gather(*(work() for _ in range(workers)))
    return count / (time.perf_counter() - began_s)


async def through_gateway(port: int, name: str, count: int, workers: int, depth: int) -> float:
    options = f"-p {port} -n {count} -c {workers // depth} -P {depth} -r {len(KEYS)} --csv"
    command = "redis-benchmark", *options.split(), *COMMANDS[name]
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    output, _ = await process.communicate()
    if process.returncode:
        raise SystemExit("redis-benchmark failed")
    return float(output.splitlines()[-1].split(b'"')[3])


async def measured(load: Awaitable[float], count: int) -> tuple[float, float]:
    """Return requests per second, and microseconds of CPU per request."""
    before_s = cpu_s()
    return await load, 1e6 * (cpu_s() - before_s) / count


async def compare(kv: crdtkv.Client, port: int, arguments: argparse.Namespace) -> None:
    await kv.put_many(dict.fromkeys(KEYS, VALUE))
    print("| command | client | requests/s | ratio | CPU µs | native CPU / CPU |\n|---|---|---|---|---|---|")
    for name, count in (("GET", 4 * arguments.requests), ("SET", arguments.requests)):
        found = defaultdict(list)
        for _ in range(arguments.rounds):
            found["Python client"].append(await measured(native(kv, name, count, arguments.workers), count))
            for depth in (1, arguments.pipeline):
                load = through_gateway(port, name, count, arguments.workers, depth)
                found[f"gateway, pipelines of {depth}"].append(await measured(load, count))
        rows = {client: [*map(median, zip(*rounds, strict=True))] for client, rounds in found.items()}
        base_rate, base_cpu = rows["Python client"]
        for client, (rate, cpu) in rows.items():
            print(f"| {name} | {client} | {rate:,.0f} | {rate / base_rate:.2f} | {cpu:.0f} | {base_cpu / cpu:.2f} |")


async def compare_script(port: int, arguments: argparse.Namespace) -> None:
    count, found = arguments.requests, defaultdict(list)
    await through_gateway(port, "script", 3 * len(KEYS), arguments.workers, 1)
    for _ in range(arguments.rounds):
        for name in ("SET", "script"):
            found[name].append(await measured(through_gateway(port, name, count, arguments.workers, 1), count))
    (base_rate, base_cpu), (rate, cpu) = ([*map(median, zip(*one, strict=True))] for one in found.values())
    print(f"\nrate-limit script: {rate:,.0f} requests/s, {rate / base_rate:.2f} of SET ({base_rate:,.0f})")
    print(f"CPU: {cpu:.0f} µs, against {base_cpu:.0f}")


async def run(arguments: argparse.Namespace, directory: Path) -> None:
    async with LocalCluster(config_of(1, 3), directory) as cluster, crdtkv.connect(cluster.config) as kv:
        [port] = free_ports(1)
        command = crdtkv_command("redis", "--config", directory / "datacenters.yaml", "--port", str(port))
        gateway = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        try:
            await gateway.stdout.readline()
            await compare(kv, port, arguments)
            await compare_script(port, arguments)
        finally:
            gateway.terminate()
            await gateway.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--requests", type=int, default=10_000, help="SETs per round; four times as many GETs")
    parser.add_argument("--workers", type=int, default=64)
    parser.add_argument("--pipeline", type=int, default=16)
    with tempfile.TemporaryDirectory() as directory:
        run_loop(run(parser.parse_args(), Path(directory)))


if __name__ == "__main__":
    main()
