"""Carries out one run of the oracle."""

import hashlib
import traceback
from collections import Counter
from typing import NamedTuple

from crdtkv.backup import needed_keys
from crdtkv.sim.runs.runner import _rare_garbage_collections
from crdtkv.sim.world.stored import InvariantViolated
from tests.simulation.planting import replaced, together

from .machine import Machine
from .scenes import Story


class Verdict(NamedTuple):
    seed: int
    invariant: str
    failure: str | None
    counts: Counter
    digest: str

    def __str__(self):
        replay = f"python -m tests.simulation.recovery {self.seed}"
        return f"seed {self.seed} FAILED\n  {self.failure}\n  replay: {replay}" if self.failure else f"seed {self.seed}"


def run_story(seed, write=None, scenes=None):
    """Run a seed; `write` gets the lines of its log, and the names of `scenes` replace those that it draws."""
    machine = Machine(seed, write)
    story, invariant, failure = Story(seed, machine), "", None
    with story.sites.reachable(), machine.running(), _surveying(seed), _rare_garbage_collections():
        try:
            story.play(scenes)
        except InvariantViolated as violated:
            invariant, failure = violated.violations[0].invariant, str(violated.violations[0])
        except Exception as error:
            invariant, failure = type(error).__name__, "\n  ".join(traceback.format_exc().splitlines()[-14:])
    counts = story.oracle.counts + Counter(hours=round(machine.scheduler.now / 3600))
    return Verdict(seed, invariant, failure, counts, hashlib.sha256("\n".join(machine.log).encode()).hexdigest())


def _surveying(seed):
    """Let odd seeds leave ended keys out of every replay, as otherwise only a long history does."""
    always = replaced(needed_keys, "UNSURVEYED_BYTES", 0), replaced(needed_keys, "is_mostly_over", lambda *_: True)
    return together(*always[: 2 * (seed % 2)])
