"""Simulate Redis gateways: one seed with its commands, or many."""

import argparse
import sys
import time
from functools import partial

from tests.simulation.recovery.__main__ import report

from .runs import run_seed

parser = argparse.ArgumentParser(prog="python -m tests.simulation.gateway", description=__doc__)
parser.add_argument("seed", type=int, nargs="?", default=int(time.time()) * 1000, help="default: a fresh one")
parser.add_argument("--runs", type=int, default=1, help="how many seeds (default: 1, with its log)")
arguments = parser.parse_args()
if arguments.runs < 1:
    parser.error("--runs must be positive")
write = partial(print, file=sys.stdout) if arguments.runs == 1 else None
sys.exit(report(run_seed(arguments.seed + number, write) for number in range(arguments.runs)))
