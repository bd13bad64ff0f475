"""No benchmark is missing from the nightly runs, or from the table of benchmarks."""

import re
import subprocess
import sys
from pathlib import Path

from tests.benchmarks.tiny import TINY

BENCHMARKS = Path(__file__).parents[2] / "benchmarks"


def test_every_benchmark_has_a_tiny_size_and_a_description():
    usage = subprocess.run([sys.executable, BENCHMARKS], capture_output=True, text=True, check=False).stderr
    names = usage.partition("one of: ")[2].strip().split(", ")
    assert sorted(TINY) == names
    rows = re.findall(r"^\|[^|]*\|([^|]*)\|", (BENCHMARKS / "README.md").read_text(), re.MULTILINE)
    assert sorted(re.findall(r"`(\w+)`", " ".join(rows))) == names
