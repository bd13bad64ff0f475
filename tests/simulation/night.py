"""The nightly pass: simulate fresh seeds, search for every planted bug, and run the given commands.

An invocation continues the pass of the one before, and starts nothing after its time budget. The exit status is 0 if
the pass is complete, and 3 if work remains. It is 1 if a command or a run without a planted bug fails, a planted bug is
missed or no longer fits the product, or a required code path is never reached.
"""

import argparse
import math
import multiprocessing
import os
import shlex
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

from crdtkv.sim.monitors.coverage import Coverage
from crdtkv.sim.plan.fault_classes import EACH
from crdtkv.sim.runs.runner import run_seed

from .night_progress import ROOT, Progress, fingerprint
from .planted_bugs import BUGS, CLASSES_OF, MISFITS
from .traits import seeds_for

BY_NAME = {bug.__name__: bug for bug in BUGS}
RUNS = 1000
#: Fewer runs than this may miss a required code path by chance.
RUNS_FOR_COVERAGE = 120
#: A bug is missed after this many times the runs that usually find it, so that chance rarely fails a night.
PATIENCE = 3
#: The bugs take turns of this many runs, so the easy ones are done first, and an interruption loses little.
TURN_RUNS = 8
OUTCOMES = FOUND, MISSED, FAILED = "found", "missed", "failed"
UNFINISHED = 3


class Turn(NamedTuple):
    """The seeds that were run, and the outcome of the last one if it ended the search."""

    seeds: list[int]
    outcome: str = ""
    detail: str = ""


def search(name, seeds, deadline):
    """Run seeds with a bug planted until one detects it."""
    bug, done = BY_NAME[name], []
    fault_class = CLASSES_OF.get(bug, "")
    for seed in seeds:
        if time.monotonic() >= deadline:
            break
        done.append(seed)
        try:
            with bug():
                verdict = run_seed(seed, fault_class)
        except Exception as error:
            return Turn(done, FAILED, f"to be planted: {error!r}")
        if verdict.invariant in MISFITS:
            return Turn(done, FAILED, f"to fit the product:\n{verdict.failure}")
        if verdict.failure is not None:
            control = run_seed(seed, fault_class)
            if control.failure is not None:
                return Turn(done, FAILED, f"even without the bug:\n{control}")
            return Turn(done, FOUND, f"by {verdict.invariant}")
    return Turn(done)


def next_seeds(progress, name):
    """Return the seeds of a bug's next turn, none if it is missed."""
    bug, done = BY_NAME[name], progress.searched.get(name, 0)
    known = [progress.exposed_by[name]] if name in progress.exposed_by else []
    if known and not done:
        return known
    fresh = islice(seeds_for(bug, CLASSES_OF.get(bug, ""), progress.first_seed), PATIENCE * BUGS[bug])
    return [*islice(chain(known, fresh), done, done + TURN_RUNS)]


def search_all(progress, names, deadline, spread=map):
    """Search for the bugs that have no outcome yet; yield whenever there is progress to save."""
    while time.monotonic() < deadline and (left := [name for name in names if name not in progress.outcomes]):
        seeds = [next_seeds(progress, name) for name in left]
        for name, turn in zip(left, spread(partial(search, deadline=deadline), left, seeds), strict=True):
            progress.searched[name] = progress.searched.get(name, 0) + len(turn.seeds)
            if turn.outcome or not next_seeds(progress, name):
                progress.outcomes[name] = turn.outcome or MISSED
                print(f"{name}, run {progress.searched[name]}: {progress.outcomes[name]} {turn.detail}", flush=True)
            if turn.outcome == FOUND:
                progress.exposed_by[name] = turn.seeds[-1]
                progress.save_seeds()
            yield


def simulate(progress, runs, jobs, deadline, spread=map):
    """Run the fresh seeds that are left, as `search_all` does the bugs."""
    while time.monotonic() < deadline and progress.runs < runs:
        seeds = range(progress.first_seed + progress.runs, progress.first_seed + runs)[: TURN_RUNS * jobs]
        for verdict in spread(partial(run_seed, fault_class=EACH), seeds):
            progress.runs += 1
            progress.operations += sum(verdict.outcomes.values())
            progress.counts = dict(Counter(progress.counts) + verdict.coverage.counts)
            if verdict.failure is not None:
                print(verdict, flush=True)
                replay = f"python -m crdtkv.sim {verdict.plan.seed} --class {EACH} --shrink"
                progress.failures.append(f"{verdict.invariant}: {replay}")
            yield


def run_commands(progress, commands, deadline):
    for command in commands:
        if command not in progress.commands and time.monotonic() < deadline:
            progress.commands[command] = subprocess.call(shlex.split(command))
            yield


def is_finished(progress, names, runs, commands):
    return progress.outcomes.keys() >= {*names} and progress.runs >= runs and progress.commands.keys() >= {*commands}


def summarize(progress):
    """Print the summary and return the exit status."""
    outcomes = Counter(progress.outcomes.values())
    print(f"\nPlanted bugs, of {len(BUGS)}:", ", ".join(f"{outcomes[outcome]} {outcome}" for outcome in OUTCOMES))
    print(f"Fresh seeds: {progress.runs:,} runs, {progress.operations:,} operations")
    problems = [f"{outcome}: {name}" for name, outcome in progress.outcomes.items() if outcome != FOUND]
    problems += [f"exit status {status}: {command}" for command, status in progress.commands.items() if status]
    problems += progress.failures
    if progress.is_finished and progress.runs >= RUNS_FOR_COVERAGE:
        coverage = Coverage()
        coverage.counts.update(progress.counts)
        print("Pairs of features that never met:", ", ".join(sorted(coverage.pairs_apart())) or "none")
        problems += [f"code path never reached: {name}" for name in coverage.missing()]
    print(f"Problems: {len(problems)}", *problems, sep="\n  ")
    if not progress.is_finished:
        print("The pass is not complete: run the command again to continue it.")
    if problems:
        return 1
    return 0 if progress.is_finished else UNFINISHED


def check(path, commands):
    """Return the exit status of the saved pass, which must be of the present code and include these commands."""
    saved = Progress.load(path, fingerprint())
    if not saved or not is_finished(saved, BY_NAME, RUNS, commands):
        print("This code has no complete nightly pass: run `make night`.")
        return UNFINISHED
    return summarize(saved)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.night", description=__doc__)
    parser.add_argument("commands", nargs="*", metavar="COMMAND", help="a further check, quoted as one argument")
    parser.add_argument("--minutes", type=float, default=120, help="time budget (default: 120)")
    parser.add_argument("--runs", type=int, default=RUNS, help=f"fresh seeds of a pass (default: {RUNS})")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes (default: one per core)")
    parser.add_argument("--seed", type=int, default=int(time.time()) * 1000, help="first seed of a new pass")
    parser.add_argument("--progress", type=Path, default=ROOT / "build/night.json", help="default: build/night.json")
    parser.add_argument("--bugs", nargs="+", choices=BY_NAME, metavar="NAME", help="only these, apart from the pass")
    parser.add_argument("--check", action="store_true", help="run nothing; succeed if the saved pass is whole")
    arguments = parser.parse_args()
    if arguments.check:
        if not arguments.commands:
            parser.error("--check needs the commands that the pass must include: run `make night-check`")
        return check(arguments.progress, arguments.commands)
    jobs, minutes, commands = arguments.jobs, arguments.minutes, arguments.commands
    if not 0 < minutes < math.inf or jobs < 1:
        parser.error(f"--minutes and --jobs must be positive and finite, got {minutes:g} and {jobs}")
    if arguments.bugs:
        progress, names, runs = Progress.begin("", arguments.seed), arguments.bugs, 0
    else:
        progress = Progress.resume(arguments.progress, fingerprint(), arguments.seed)
        names, runs = [*BY_NAME], arguments.runs
    print(f"First seed: {progress.first_seed}; budget: {minutes:g} min; processes: {jobs}", flush=True)
    deadline = time.monotonic() + minutes * 60
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn")) as pool:
        # Fresh seeds come first: they fail most often, and a fix begins a new pass.
        for stage in (
            simulate(progress, runs, jobs, deadline, pool.map),
            search_all(progress, names, deadline, pool.map),
            run_commands(progress, commands, deadline),
        ):
            for _ in stage:
                progress.is_finished = is_finished(progress, names, runs, commands)
                if not arguments.bugs:
                    progress.save(arguments.progress)
    progress.is_finished = is_finished(progress, names, runs, commands)
    return summarize(progress)


if __name__ == "__main__":
    sys.exit(main())
