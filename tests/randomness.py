"""Tests draw the same inputs on every run, unless CRDTKV_NIGHT=1 (`make night`) asks for a deeper, random search."""

import math
import os
from random import Random

from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

IS_NIGHT = os.environ.get("CRDTKV_NIGHT") == "1"


def scaled(count):
    """Return how many inputs to try for a nominal count: a third of it, or five times as many at night."""
    return 5 * count if IS_NIGHT else math.ceil(count / 3)


def examples(count):
    """Return Hypothesis settings for a nominal number of examples."""
    return settings(max_examples=max(10, scaled(count)))


def generator():
    """Return a random number generator whose seed is fixed, except at night."""
    return Random(None if IS_NIGHT else 0)


def configure_hypothesis():
    settings.register_profile(
        "crdtkv",
        derandomize=not IS_NIGHT,
        max_examples=scaled(100),
        database=None,
        print_blob=True,
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
    )
    settings.load_profile("crdtkv")
    if not IS_NIGHT:
        # Hypothesis also draws the literals of every project module imported so far, so even derandomized examples
        # would depend on test order and on unrelated edits. It has no setting for this.
        assert hasattr(providers, "is_local_module_file")
        providers.is_local_module_file = lambda path: False
