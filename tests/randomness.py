"""Tests draw the same inputs on every run, unless CRDTKV_NIGHT=1 (`make night`) asks for a deeper, random search."""

import os
from random import Random

from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

IS_NIGHT = os.environ.get("CRDTKV_NIGHT") == "1"
#: The factor by which the number of examples is multiplied.
DEPTH = 5 if IS_NIGHT else 1


def examples(count):
    """Return Hypothesis settings for `count` examples, and more at night."""
    return settings(max_examples=count * DEPTH)


def generator():
    """Return a random number generator whose seed is fixed, except at night."""
    return Random(None if IS_NIGHT else 0)


def configure_hypothesis():
    settings.register_profile(
        "crdtkv",
        derandomize=not IS_NIGHT,
        max_examples=100 * DEPTH,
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
