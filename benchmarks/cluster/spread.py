"""How the results of several rounds are printed."""

import statistics
from collections.abc import Sequence


def spread(values: Sequence[float], form: str) -> str:
    """Return the median and the range, each in a format such as ",.0f"."""
    return f"{statistics.median(values):{form}} ({min(values):{form}}-{max(values):{form}})"
