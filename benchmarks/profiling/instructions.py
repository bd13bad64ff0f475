"""Instructions per operation in the cores of three nodes, counted by Valgrind: nearly the same number in every run.

Garbage collection is left out.

Timings on a busy machine vary by a fifth, so a change of two per cent cannot be seen in them. This counts the
instructions of `core_path.py` for a short and for a longer run; the difference belongs to the operations alone. With
`--functions` it prints the functions with the most instructions, callees included; those of compiled modules have their
names. A run takes about a minute. With `--datacenters 2` it counts a put of `geo_path.py`, in the cores of both.

Needs Valgrind (`apt-get install valgrind`).

Run: python benchmarks instructions [--operation put|ONE|LOCAL_QUORUM] [--batch 20] [--operations 2000]
                                       [--functions 40] [--datacenters 2]
"""

import argparse
import gc
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from itertools import count
from pathlib import Path

from micro import core_path
from micro.core_path import Nodes, config_of, measure
from micro.geo_path import DataCenters, measure_both

from crdtkv.node.kernel.events import Now

#: So many operations come first: until then entries are read from the disk for the first time.
WARM_UP = 4000
_LINE = re.compile(r"\s*([\d,]+) \(\s*[\d.]+%\)\s+[^:]*:(\S.*?)(?: \[|$)")


def run(operation: str, operations: int, batch: int, datacenters: int) -> None:
    """Carry out operations, with clocks that do not depend on the duration: so no timer falls due between them."""
    steps = count()

    def now() -> Now:
        step = next(steps)
        return Now(1000 + step / 10_000, 1_700_000_000_000 + step // 10)

    core_path.now = now
    gc.disable()  # one full collection more or less would be a tenth of the result
    with tempfile.TemporaryDirectory() as directory:
        if datacenters == 2:
            measure_both(DataCenters(Path(directory)), WARM_UP + operations, batch)
            return
        nodes = Nodes(Path(directory), config_of("eu"))
        measure(nodes, "put", WARM_UP, batch, without_ids=False)
        if operations:
            measure(nodes, operation, operations, batch, without_ids=False)


def counted(profile: Path) -> Iterator[tuple[str, int]]:
    """Yield the functions of a profile with their instructions, callees included."""
    command = ["callgrind_annotate", "--inclusive=yes", "--threshold=100", str(profile)]
    printed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    for line in printed.splitlines():
        match = _LINE.match(line)
        if match:
            yield match[2], int(match[1].replace(",", ""))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--operation", choices=["put", "ONE", "LOCAL_QUORUM"], default="put", help="a get at a level")
    parser.add_argument("--batch", type=int, default=20)
    parser.add_argument("--operations", type=int, default=2000)
    parser.add_argument("--functions", type=int, default=0)
    parser.add_argument("--datacenters", type=int, choices=[1, 2], default=1)
    parser.add_argument("--counted", type=int, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.counted is not None:
        run(arguments.operation, arguments.counted, arguments.batch, arguments.datacenters)
        return
    if shutil.which("valgrind") is None:
        sys.exit("valgrind is not installed: apt-get install valgrind")
    with tempfile.TemporaryDirectory() as directory:
        profiles = [Path(directory) / "short", Path(directory) / "long"]
        running = [
            subprocess.Popen(
                [
                    "valgrind",
                    "--tool=callgrind",
                    f"--callgrind-out-file={profile}",
                    sys.executable,
                    *sys.argv,
                    "--counted",
                    str(operations),
                ],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env={"PYTHONHASHSEED": "0", "PYTHONPATH": ":".join(filter(None, sys.path))},
            )
            for profile, operations in zip(profiles, (0, arguments.operations), strict=True)
        ]
        codes = [process.wait() for process in running]
        if any(codes):
            sys.exit("the run under valgrind failed: does `core_path.py` run?")
        short, long = (dict(counted(profile)) for profile in profiles)
    each = {name: (instructions - short.get(name, 0)) / arguments.operations for name, instructions in long.items()}
    whole = max(each.values())
    print(f"{arguments.operation}: {whole:,.0f} instructions on all nodes together, batches of {arguments.batch}")
    ours = [(name, instructions) for name, instructions in each.items() if "CPyDef_" in name]
    for name, instructions in sorted(ours, key=lambda item: -item[1])[: arguments.functions]:
        print(f"{instructions:10,.0f}  {name.removeprefix('CPyDef_')}")


if __name__ == "__main__":
    main()
