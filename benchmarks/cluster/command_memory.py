"""The peak memory of the commands that move data, with values and sets near the default `limits.entry_kib`.

One node imports the keys beside an archive. They are exported, verified, deleted and undeleted, and then restored into
a new cluster. Exits with 1 if a command takes more than 512 MiB. Requires Linux.

Run: python benchmarks command_memory [--values 600] [--sets 16]
"""

import argparse
import asyncio
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from cluster.one_datacenter import config_of
from cluster.program import carried_out
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.processes import crdtkv_command

MIB_MAX = 512
VALUE_BYTES, MEMBERS = 500_000, 15_000


def write_records(path: Path, values: int, sets: int) -> None:
    """Write the file to import."""
    members = [{"value": number} for number in range(MEMBERS)]
    with path.open("w") as file:
        for number in range(values):
            print(json.dumps({"key": f"k{number}", "value": os.urandom(VALUE_BYTES // 2).hex()}), file=file)
        for number in range(sets):
            print(json.dumps({"key": f"k{number}", "type": "set", "members": members}), file=file)


def peak_mib(command: str, directory: Path) -> int:
    """Run a command; print and return its peak resident memory."""
    with subprocess.Popen(crdtkv_command(*command.split()), cwd=directory, stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise SystemExit(f"crdtkv {command} failed")
    print(f"{usage.ru_maxrss >> 10:5} MiB  {command}", flush=True)
    return usage.ru_maxrss >> 10


async def measure(directory: Path) -> int:
    """Return the highest peak."""
    follow, source = "backup follow ../backups --once", "../backups --at latest"
    before = [follow, "import ../records", follow, "export ../records", f"backup verify {source}"]
    async with LocalCluster(config_of(1, 1), first := directory / "first"):
        peaks = [await asyncio.to_thread(peak_mib, command, first) for command in before]
        await carried_out("bucket", "truncate", "default", "--yes", cwd=first)
        peaks.append(await asyncio.to_thread(peak_mib, f"backup undelete {source} --bucket default --yes", first))
    async with LocalCluster(config_of(1, 1), second := directory / "second"):
        return max(*peaks, await asyncio.to_thread(peak_mib, f"backup restore {source}", second))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--values", type=int, default=600)
    parser.add_argument("--sets", type=int, default=16)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="crdtkv-memory-") as directory:
        write_records(Path(directory, "records"), arguments.values, arguments.sets)
        sys.exit(0 if asyncio.run(measure(Path(directory))) <= MIB_MAX else 1)


if __name__ == "__main__":
    main()
