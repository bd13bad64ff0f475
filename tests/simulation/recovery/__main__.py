"""Run the recovery oracle: one seed with its log, or many."""

import sys

from tests.simulation.seed_command import main

from .runs import run_story

if __name__ == "__main__":
    sys.exit(main(__package__, __doc__, run_story))
