"""Flame graphs of a coordinator and of a replica under load: where they spend their time while clients put or get.

Starts a data center of three nodes on free ports, lets `crdtkv bench` load it, and samples two nodes with py-spy
(`pip install py-spy`), which needs the right to read another process (root, or `kernel.yama.ptrace_scope=0`): the
busiest, which with up to 128 workers coordinates all operations, and the one with the least to do. Counted is time in
which a thread runs Python, not time in which it waits for the disk or for messages.

Writes `flame-put-coordinator.svg` and `flame-put-replica.svg` into a directory.

Run: python benchmarks flame_graph DIRECTORY [--op put] [--workers 64] [--seconds 10] [--py-spy py-spy]
"""

import argparse
import asyncio
import re
import shutil
import sys
import tempfile
from pathlib import Path

from cluster.one_datacenter import bench_command, config_of

from crdtkv.autoscale.utilisation import measured
from crdtkv.local.cluster import LocalCluster


async def run(arguments: argparse.Namespace, directory: Path) -> int:
    config = config_of(1, 3)
    async with LocalCluster(config, directory) as cluster:
        load = bench_command(directory, arguments.op, arguments.workers, arguments.seconds + 3)
        bench = await asyncio.create_subprocess_exec(*load)
        await asyncio.sleep(1)  # for the start of the client
        uses = await measured(config.nodes, 1, config.security)
        replica, *_, coordinator = sorted(uses, key=lambda name: uses[name].cpu)
        codes = await asyncio.gather(
            sample(cluster.nodes[coordinator].pid, "coordinator", arguments),
            sample(cluster.nodes[replica].pid, "replica", arguments),
            bench.wait(),
        )
        return int(any(codes))


async def sample(pid: int, role: str, arguments: argparse.Namespace) -> int:
    """Write the flame graph of a node; return the exit code of py-spy."""
    svg = arguments.directory / f"flame-{arguments.op}-{role}.svg"
    record = [arguments.py_spy, *f"record --gil --function --rate 500 --pid {pid}".split()]
    record += ["--duration", str(arguments.seconds), "--output", str(svg)]
    recorder = await asyncio.create_subprocess_exec(*record)
    code = await recorder.wait()
    if not code:
        title = f"crdtkv: a {role} under {arguments.workers} workers that {arguments.op}"
        svg.write_text(re.sub(r'(<text id="title"[^>]*>)[^<]*', rf"\1{title}", svg.read_text()))
    return code


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--op", default="put")
    parser.add_argument("--workers", default="64")
    parser.add_argument("--seconds", type=int, default=10)
    parser.add_argument("--py-spy", default="py-spy")
    arguments = parser.parse_args()
    if shutil.which(arguments.py_spy) is None:
        parser.error(f"there is no {arguments.py_spy}: pip install py-spy, or name it with --py-spy")
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(asyncio.run(run(arguments, Path(directory))))


if __name__ == "__main__":
    main()
