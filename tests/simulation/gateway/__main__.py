"""Simulate Redis gateways: one seed with its commands, or many."""

import sys

from tests.simulation.seed_command import main

from .runs import run_seed

if __name__ == "__main__":
    sys.exit(main(__package__, __doc__, run_seed))
