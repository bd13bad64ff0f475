"""`crdtkv bench` on a fresh cluster of one data center with three nodes, on free ports.

All nodes, their nats-server and the client share the machine. Prints the table of `crdtkv bench`; `--json` prints its
JSON. With `--datacenters 2` the second data center of the example runs and applies everything as well. `--nodes` is the
number of nodes in each data center; every key has three replicas. With `--clients 4` so many processes put the load on
the cluster at once, each with all the workers; what they do together is printed, with the worst latencies.

Run: python benchmarks one_datacenter [--seconds 5] [--workers 1,64,256] [--op put,get] [--value-bytes 100] [--json]
                                         [--datacenters 1] [--nodes 3] [--clients 1] [--secure]
"""

import argparse
import asyncio
import json
import subprocess
import sys
import tempfile
from pathlib import Path

from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.local.certificates import with_certificates
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.local.processes import crdtkv_command

CONFIG = Path(__file__).parents[2] / "datacenters.yaml"


def config_of(datacenters: int, nodes: int) -> ClusterConfig:
    """Return the example with so many data centers, and so many nodes in each."""
    whole = load(CONFIG)
    kept = {}
    examples = list(whole.datacenters.items())
    examples += [(f"dc{number + 1}", examples[0][1]) for number in range(len(examples), datacenters)]
    for name, datacenter in examples[:datacenters]:
        first = datacenter.nodes[0]
        named = [
            first.model_copy(update={"name": f"{name}-{number}", "zone": "default"}) for number in range(1, nodes + 1)
        ]
        is_as_given = nodes == len(datacenter.nodes) and name in whole.datacenters
        kept[name] = datacenter if is_as_given else datacenter.model_copy(update={"nodes": named})
    return on_free_ports(whole.model_copy(update={"datacenters": kept}))


def bench_command(directory: Path, op: str, workers: str, seconds: float) -> list[str]:
    """Return the command that loads the cluster in a directory."""
    config = directory / "datacenters.yaml"
    return crdtkv_command("bench", "--config", config, "--op", op, "--workers", workers, "--seconds", str(seconds))


async def run(arguments: argparse.Namespace, directory: Path) -> int:
    config = config_of(arguments.datacenters, arguments.nodes)
    if arguments.secure:
        config = with_certificates(config, directory / "certs")
    async with LocalCluster(config, directory):
        command = bench_command(directory, arguments.op, arguments.workers, arguments.seconds)
        command += ["--value-bytes", str(arguments.value_bytes), *(["--json"] if arguments.json else [])]
        command += ["--level", arguments.level] if arguments.level else []
        if arguments.clients > 1:
            return await run_together([*command, "--json"], arguments.clients)
        return await asyncio.to_thread(subprocess.call, command)


async def run_together(command: list[str], clients: int) -> int:
    """Run a command that prints JSON several times at once; print the sum of the rates, and the worst latencies."""
    running = [await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE) for _ in range(clients)]
    printed = [(await process.communicate())[0] for process in running]
    failed = next((process.returncode for process in running if process.returncode), 0)
    if not failed:
        for rows in zip(*map(json.loads, printed), strict=True):
            what, workers = rows[0]["operation"], rows[0]["workers"]
            rate = sum(row["operations_per_s"] for row in rows)
            p50, p99 = (max(row[name] for row in rows) for name in ("p50_ms", "p99_ms"))
            load = f"{clients} clients with {workers} workers each, {what}"
            print(f"{load}: {rate:,.0f}/s, p50 {p50:.1f} ms, p99 {p99:.1f} ms")
    return failed or 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--workers", default="1,64,256")
    parser.add_argument("--op", default="put,get")
    parser.add_argument("--level", default="", help="default: LOCAL_QUORUM for put, ONE for get")
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--datacenters", type=int, default=1)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--clients", type=int, default=1, help="processes with the load at once")
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--secure", action="store_true", help="with TLS")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(asyncio.run(run(arguments, Path(directory))))


if __name__ == "__main__":
    main()
