"""No benchmark is missing from the nightly runs or from the table of benchmarks, and none lacks a library."""

import re
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

from tests.benchmarks.tiny import TINY

BENCHMARKS = Path(__file__).parents[2] / "benchmarks"


def test_every_benchmark_has_a_tiny_size_and_a_description():
    usage = subprocess.run([sys.executable, BENCHMARKS], capture_output=True, text=True, check=False).stderr
    names = usage.partition("one of: ")[2].strip().split(", ")
    assert sorted(TINY) == names
    rows = re.findall(r"^\|[^|]*\|([^|]*)\|", (BENCHMARKS / "README.md").read_text(), re.MULTILINE)
    assert sorted(re.findall(r"`(\w+)`", " ".join(rows))) == names


def test_benchmarks_import_only_locked_libraries():
    sources = "\n".join(path.read_text() for path in BENCHMARKS.rglob("*.py"))
    imported = set(re.findall(r"^(?:import |from (?=\S+ import ))(\w+)", sources, re.MULTILINE))
    own = {path.stem for path in BENCHMARKS.rglob("*")}
    locked = set(re.findall(r"^(\w+)==", (BENCHMARKS.parent / "requirements/dev.txt").read_text(), re.MULTILINE))
    assert "asyncio" in imported
    assert [name for name in imported - own - locked if not find_spec(name)] == []
