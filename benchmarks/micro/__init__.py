"""Benchmarks of single components, mostly in one process."""

import sys
from pathlib import Path

# For `tests.scripted_host`. It comes last, so that the source tree does not shadow an installed wheel.
sys.path.append(str(Path(__file__).parents[2]))
