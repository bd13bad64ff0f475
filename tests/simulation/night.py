"""Search for planted bugs, then simulate fresh seeds, within a time budget.

The search gets at most half of the budget. Runs in progress at the deadline are finished. The exit status is 1 if a run
fails without a planted bug, a planted bug is missed or no longer fits the product, or a required code path is never
reached. Pairs of features that never met in a mixed run are listed.
"""

import argparse
import math
import multiprocessing
import os
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from itertools import count
from random import Random
from typing import NamedTuple

from crdtkv.sim.plan.fault_classes import EACH
from crdtkv.sim.runs.runner import Total, run_seed

from .planted_bugs import BUGS, CLASSES_OF, MISFITS

#: Fewer runs than this may miss a required code path by chance.
RUNS_FOR_COVERAGE = 120
#: A worker stops after this many failures.
FAILURES_MAX = 10
#: A bug is missed after this many times the runs that usually find it, so that chance rarely fails a night.
PATIENCE = 3
OUTCOMES = FOUND, MISSED, OUT_OF_TIME, FAILED = "found", "missed", "out of time", "failed"


class Search(NamedTuple):
    bug: str
    outcome: str
    detail: str = ""


def search(bug, first, deadline):
    """Run consecutive seeds with a bug planted until one detects it."""
    result, fault_class = partial(Search, bug.__name__), CLASSES_OF.get(bug, "")
    for runs, seed in enumerate(range(first, first + PATIENCE * BUGS[bug]), 1):
        if time.monotonic() >= deadline:
            return result(OUT_OF_TIME)
        try:
            with bug():
                verdict = run_seed(seed, fault_class)
        except Exception as error:
            return result(FAILED, f"to be planted: {error!r}")
        if verdict.invariant in MISFITS:
            return result(FAILED, f"to fit the product:\n{verdict.failure}")
        if verdict.failure is not None:
            control = run_seed(seed, fault_class)
            if control.failure is not None:
                return result(FAILED, f"even without the bug:\n{control}")
            return result(FOUND, f"in run {runs} by {verdict.invariant}")
    return result(MISSED, f"in {PATIENCE * BUGS[bug]} runs")


def simulate(first, stride, deadline):
    """Run every `stride`th seed until the deadline, printing failures as they occur."""
    total, seeds = Total(), count(first, stride)
    while time.monotonic() < deadline and len(total.failures) < FAILURES_MAX:
        verdict = run_seed(next(seeds), EACH)
        total.add(verdict)
        if verdict.failure is not None:
            print(verdict, flush=True)
    return total


def summarize(searches, totals):
    """Print the summary and return the exit status."""
    names = {outcome: sorted(one.bug for one in searches if one.outcome == outcome) for outcome in OUTCOMES}
    print("\nPlanted bugs:", ", ".join(f"{len(bugs)} {outcome}" for outcome, bugs in names.items()))
    for outcome in (MISSED, FAILED):
        for name in names[outcome]:
            print(f"  {outcome}: {name}")
    runs, operations = sum(total.runs for total in totals), sum(total.operations for total in totals)
    failures = [verdict for total in totals for verdict in total.failures]
    print(f"Fresh seeds: {runs:,} runs, {operations:,} operations, {len(failures)} failures")
    for verdict in failures:
        print(f"  {verdict.invariant}: python -m crdtkv.sim {verdict.plan.seed} --class {EACH} --shrink")
    unreached = set()
    if runs >= RUNS_FOR_COVERAGE:
        unreached = set.intersection(*(set(total.coverage.missing()) for total in totals))
        print("Code paths never reached:", ", ".join(sorted(unreached)) or "none")
    else:
        print(f"Code paths: not checked with fewer than {RUNS_FOR_COVERAGE} runs")
    if runs:
        apart = set.intersection(*(set(total.coverage.pairs_apart()) for total in totals))
        print("Pairs of features that never met:", ", ".join(sorted(apart)) or "none")
    return int(bool(names[MISSED] or names[FAILED] or failures or unreached))


def main():
    by_name = {bug.__name__: bug for bug in BUGS}
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.night", description=__doc__)
    parser.add_argument("--minutes", type=float, default=120, help="time budget (default: 120)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes (default: one per core)")
    parser.add_argument("--seed", type=int, default=int(time.time()) * 1000, help="first seed (default: a fresh one)")
    parser.add_argument("--bugs", nargs="+", choices=by_name, metavar="NAME", help="only search for these bugs")
    arguments = parser.parse_args()
    first, jobs, minutes = arguments.seed, arguments.jobs, arguments.minutes
    if not 0 < minutes < math.inf or jobs < 1:
        parser.error(f"--minutes and --jobs must be positive and finite, got {minutes:g} and {jobs}")
    bugs = [by_name[name] for name in arguments.bugs or by_name]
    Random(first).shuffle(bugs)  # so that a short budget covers different bugs each time
    print(f"First seed: {first}; budget: {minutes:g} min; processes: {jobs}", flush=True)
    deadline = time.monotonic() + minutes * 60
    search_deadline = deadline if arguments.bugs else deadline - minutes * 30
    searches = []
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn")) as pool:
        for one in pool.map(partial(search, first=first, deadline=search_deadline), bugs):
            searches.append(one)
            if one.outcome != OUT_OF_TIME:
                print(f"{one.bug}: {one.outcome} {one.detail}", flush=True)
        firsts = () if arguments.bugs else range(first, first + jobs)
        totals = list(pool.map(partial(simulate, stride=jobs, deadline=deadline), firsts))
    return summarize(searches, totals)


if __name__ == "__main__":
    sys.exit(main())
