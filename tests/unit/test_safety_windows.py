"""The safety windows fit each other, the settings, and the values that are built into earlier releases."""

import inspect
import re

import pytest
from pydantic import ValidationError

from crdtkv import safety_windows as windows
from crdtkv.config.model import CollectionConfig


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        ("BEGIN_WITHIN_MAX_S", 31, "no retry could begin"),
        ("KEPT_MINUTES", 1, "miss its record"),
        ("FENCED_MINUTES", 1, "a fenced attempt could begin"),
        ("OFFERED_FOR_S", 60, "outlive its fence"),
        ("VOUCHES_AFTER_S", 59, "whose record it lost"),
        ("MOVED_LATELY_S", 60, "follow a moved bucket"),
        ("SETTLE_MAX_S", 899, "a deleted value"),
    ],
)
def test_a_window_that_does_not_fit_fails_the_import_with_the_reason(name, value, reason):
    source = re.sub(rf"(?m)^{name}: .*", f"{name} = {value}", inspect.getsource(windows))
    with pytest.raises(AssertionError, match=reason):
        exec(source, {})


def test_a_grace_period_cannot_shorten_the_settling_of_a_tombstone():
    with pytest.raises(ValidationError, match="greater than or equal"):
        CollectionConfig(gc_grace_s=windows.SETTLE_MAX_S - 1)


def test_the_windows_fit_clients_and_nodes_of_earlier_releases():
    assert windows.RETRY_WITHIN_S == 60, "nodes compute the age of a conditional write from its `begin_by_ms`"
    assert windows.OFFERED_FOR_S <= 30
    assert windows.FENCED_MINUTES * windows.MINUTE_S >= 180
    assert windows.MAX_TIMEOUT_MS <= 600_000
    assert windows.SETTLE_MAX_S >= 900
