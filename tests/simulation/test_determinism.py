"""One seed, one trace: whatever the process, and whatever its hash seed."""

import os
import subprocess
import sys

import pytest

from crdtkv.sim.runs.runner import run_seed

RUNS = [(3, ""), (17, "disks"), (18, "fallbacks")]
PROGRAM = f"""
from crdtkv.sim.runs.runner import run_seed
print(*(run_seed(*run).digest for run in {RUNS}))
"""


def digests(hash_seed):
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    return subprocess.check_output([sys.executable, "-c", PROGRAM], env=environment, text=True).split()


@pytest.mark.long
def test_a_trace_depends_only_on_its_seed():
    here = [run_seed(*run).digest for run in reversed(RUNS)][::-1]
    assert digests("4711") == here
    assert len(set(here)) == len(RUNS)
