"""The highest rate of each background process at default settings, and the disk space of a dead key.

Each measurement builds a backlog of `--keys` keys with incompressible values of 1,000 bytes, and times how fast it is
worked off without clients. Transfers between nodes run on real processes (`transfers`). The other processes run
on RocksDB in this one, whose clock can skip the wait until their work is due (`local_work`).
The benchmark `collection` covers tombstones.

Run: python benchmarks ceilings [--keys 50000] [--only hints,purge]
"""

import argparse
import asyncio
import tempfile
from pathlib import Path

from background import local_work, transfers
from crdtkv.version import shown_version

MEASUREMENTS = {measure.__name__: measure for measure in (*transfers.MEASUREMENTS, *local_work.MEASUREMENTS)}
#: With fewer keys, a backlog is gone between two looks. More would overflow the hints.
KEYS_MIN, KEYS_MAX = 10_000, 100_000


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--keys", type=int, default=50_000)
    parser.add_argument("--only", type=lambda text: text.split(","), default=[*MEASUREMENTS], help="what to measure")
    arguments = parser.parse_args()
    if not set(arguments.only) <= set(MEASUREMENTS):
        parser.error(f"--only takes {', '.join(MEASUREMENTS)}")
    if not KEYS_MIN <= arguments.keys <= KEYS_MAX:
        parser.error(f"--keys must be from {KEYS_MIN} to {KEYS_MAX}")
    print(f"crdtkv {shown_version()}", flush=True)
    for name in arguments.only:
        with tempfile.TemporaryDirectory(prefix="crdtkv-ceilings-") as directory:
            for what, figure, unit in asyncio.run(MEASUREMENTS[name](Path(directory), arguments.keys)):
                print(f"{what:<36}{figure:9,.0f} {unit}", flush=True)


if __name__ == "__main__":
    main()
