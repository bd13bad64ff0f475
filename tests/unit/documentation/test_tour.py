"""The tour of one put names files and functions that exist."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]


def test_every_stop_of_the_tour_exists():
    page = (ROOT / "docs/internals/write-path.md").read_text()
    stops = re.findall(r"\| `(\S+\.py)` \| `(\w+)` \|", page)
    assert stops
    for path, function in stops:
        assert f"def {function}(" in (ROOT / "crdtkv" / path).read_text(), (path, function)
