"""The command line of a simulation that takes a seed: one run with its log, or many in parallel."""

import argparse
import multiprocessing
import os
import sys
import time
from collections import Counter
from functools import partial


def main(package, description, run):
    """Return the exit status. `run(seed, write=None)` returns a verdict."""
    parser = argparse.ArgumentParser(prog=f"python -m {package}", description=description)
    parser.add_argument("seed", type=int, nargs="?", default=int(time.time()) * 1000, help="default: a fresh one")
    parser.add_argument("--runs", type=int, default=1, help="how many seeds (default: 1, with its log)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes (default: one per core)")
    arguments = parser.parse_args()
    if min(arguments.runs, arguments.jobs) < 1:
        parser.error("--runs and --jobs must be positive")
    if arguments.runs == 1:
        return report([run(arguments.seed, partial(print, file=sys.stdout))])
    with multiprocessing.get_context("spawn").Pool(arguments.jobs) as pool:
        return report(pool.imap_unordered(run, range(arguments.seed, arguments.seed + arguments.runs)))


def report(verdicts):
    counts = Counter(failures=0)
    for verdict in verdicts:
        counts.update(verdict.counts, runs=1, failures=verdict.failure is not None)
        if verdict.failure is not None:
            print(verdict, flush=True)
    print(*(f"{count:>10,}  {name}" for name, count in sorted(counts.items())), sep="\n")
    return 1 if counts["failures"] else 0
