"""The system calls of sequential puts over all processes, in the order of time: where the latency of a put is.

Starts a data center of three nodes on free ports, and lets `crdtkv bench` put with one worker. `timeline.c`, which this
script compiles with `cc`, notes each read, write, wait and fsync of the nodes and the client. Linux only.

Prints the path of a put that its client waits for, in medians over the run; of the two other replicas it has the one
that acknowledges first. Then some puts from the middle of the run: when a call began and how long it took, in µs, and
in a column for each process the call, its file descriptor and its result.

Run: python benchmarks timeline [--puts 2] [--seconds 2]
"""

import argparse
import asyncio
import os
import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable
from itertools import pairwise
from operator import itemgetter
from pathlib import Path
from statistics import median
from typing import NamedTuple

from cluster.one_datacenter import bench_command, config_of

from crdtkv.local.cluster import LocalCluster

CLIENT = "client"
#: A request is larger than a heartbeat.
REQUEST_BYTES = 100
#: What a thread writes to wake its event loop.
WAKE_UP_BYTES = 8
COLUMN = 26
#: The parts of the path, from one call to the next one.
PATH = (
    "request on its way",
    "coordinator: until the write is in the log",
    "coordinator: until it is sent",
    "on its way to the replica",
    "replica: until the write is in the log",
    "replica: until the fsync begins",
    "fsync",
    "replica: until it acknowledges",
    "acknowledgment on its way",
    "coordinator: until it answers",
    "answer on its way",
    "client: until the next put",
)
#: The number of parts until a replica acknowledges.
ACKNOWLEDGED = 8


class Call(NamedTuple):
    """A system call; times in µs."""

    began: float
    took: float
    process: str
    name: str
    descriptor: int
    result: int

    @property
    def is_request(self) -> bool:
        """Whether a client or a coordinator sends a put."""
        return self.name == "write" and self.result > REQUEST_BYTES


def calls_of(process: str, file: Path) -> list[Call]:
    """Return what `timeline.c` noted of a process."""
    found = []
    for line in file.read_text().splitlines():
        name, began, ended, descriptor, result = line.split()
        took = (int(ended) - int(began)) / 1000
        found.append(Call(int(began) / 1000, took, process, name, int(descriptor), int(result)))
    return found


def note_calls(directory: Path) -> Path:
    """Let all processes that begin from now on note their calls; return the directory of their notes."""
    library, notes = directory / "timeline.so", directory / "notes"
    source = Path(__file__).with_suffix(".c")
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    notes.mkdir()
    os.environ |= {"LD_PRELOAD": str(library), "TIMELINE": str(notes)}
    return notes


async def measure(directory: Path, seconds: float) -> list[Call]:
    """Return the calls of all processes while a client puts."""
    notes = note_calls(directory)
    async with LocalCluster(config_of(1, 3), directory / "cluster") as cluster:
        client = await asyncio.create_subprocess_exec(
            *bench_command(directory / "cluster", "put", "1", seconds), stdout=asyncio.subprocess.DEVNULL
        )
        await client.wait()
        names = {str(node.pid): name for name, node in cluster.nodes.items()} | {str(client.pid): CLIENT}
    return sorted(call for pid, name in names.items() for call in calls_of(name, notes / pid))


def path_of(calls: list[Call], logs: dict[str, int], replica: str) -> list[float] | None:
    """Return the µs of each part of `PATH` over a replica, for the calls from one put of the client to the next one.

    None if the replica coordinates, or other messages came between. `logs` has the file descriptors of the nodes' logs.
    """
    times = [calls[0].began]

    def then(process: str, is_it: Callable[[Call], bool], *, is_for_log: bool = False) -> Call:
        """Note the next such call of a process, for its log or for a connection."""
        for call in calls:
            in_log = call.descriptor == logs.get(process)
            if call.began > times[-1] and call.process == process and in_log == is_for_log and is_it(call):
                times.append(call.began)
                return call
        raise LookupError

    def reads(sent: Call) -> Callable[[Call], bool]:
        return lambda call: (call.name, call.result) == ("read", sent.result)

    try:
        coordinator = next(call.process for call in calls if reads(calls[0])(call))
        then(coordinator, reads(calls[0]))
        then(coordinator, lambda call: call.name == "write", is_for_log=True)
        sent = then(coordinator, lambda call: call.is_request)
        then(replica, reads(sent))
        then(replica, lambda call: call.name == "write", is_for_log=True)
        fsync = then(replica, lambda call: call.name == "fsync", is_for_log=True)
        times.append(fsync.began + fsync.took)
        acknowledgment = then(replica, lambda call: call.name == "write" and call.result != WAKE_UP_BYTES)
        then(coordinator, reads(acknowledgment))
        answer = then(coordinator, lambda call: call.name == "write" and call.result != WAKE_UP_BYTES)
        then(CLIENT, reads(answer))
    except (LookupError, StopIteration):
        return None
    times.append(calls[-1].began)
    return [ended - began for began, ended in pairwise(times)]


def show_path(calls: list[Call]) -> None:
    """Print the medians of the parts of the path."""
    fsyncs = Counter((call.process, call.descriptor) for call in calls if call.name == "fsync")
    logs = {process: descriptor for (process, descriptor), _ in reversed(fsyncs.most_common())}
    puts = [number for number, call in enumerate(calls) if call.process == CLIENT and call.is_request]
    paths = []
    for first, last in pairwise(puts):
        found = [path for replica in logs if (path := path_of(calls[first : last + 1], logs, replica))]
        if found:
            paths.append(min(found, key=lambda path: sum(path[:ACKNOWLEDGED])))
    print(f"{'µs':>7}  medians of {len(paths)} puts")
    for part, times in zip(PATH, zip(*paths, strict=True), strict=True):
        print(f"{median(times):7.0f}  {part}")
    print(f"{median(map(sum, paths)):7.0f}  from one put to the next one\n")


def show(calls: list[Call], puts: int) -> None:
    """Print the calls from one request of the client to a later one."""
    names = sorted({call.process for call in calls}, key=lambda name: (name != CLIENT, name))
    requests = [call.began for call in calls if call.process == CLIENT and call.is_request]
    first = len(requests) // 2
    began, ended = itemgetter(first, first + puts)(requests)
    print(f"{'µs':>7} {'took':>6}  " + "".join(name.ljust(COLUMN) for name in names).rstrip())
    for call in calls:
        if began <= call.began <= ended:
            indent = " " * COLUMN * names.index(call.process)
            print(f"{call.began - began:7.0f} {call.took:6.0f}  {indent}{call.name}({call.descriptor}) = {call.result}")


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--puts", type=int, default=2)
    parser.add_argument("--seconds", type=float, default=2.0)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        calls = asyncio.run(measure(Path(directory), arguments.seconds))
    show_path(calls)
    show(calls, arguments.puts)


if __name__ == "__main__":
    main()
