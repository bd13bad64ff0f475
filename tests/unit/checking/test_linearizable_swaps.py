"""The checker of compare-and-swap histories."""

import math

import pytest

from crdtkv.checking.linearizable_swaps import ANY, Swap, why_swaps_not_linearizable

NEVER = math.inf


@pytest.mark.parametrize(
    "history",
    [
        [],
        [Swap(None, "a", 0, 1), Swap("a", None, 2, 3), Swap(None, "b", 4, 5), Swap("b", "b", 6, 7)],
        [Swap("a", "b", 0, 5), Swap(None, "a", 1, 2), Swap("a", "a", 3, 4)],
        [Swap(None, "a", 0, NEVER), Swap(None, None, 1, 2), Swap("a", "a", 3, 4)],
        [Swap(None, "a", 0, 1), Swap("a", None, 2, NEVER), Swap(None, "b", 3, 4)],
        [*(Swap(None, number, 0, NEVER) for number in range(200)), Swap(None, "a", 1, 2)],
        [Swap(None, "a", 0, 1), Swap(ANY, "b", 2, 3), Swap(ANY, None, 4, 5), Swap(None, None, 6, 7)],
        [Swap(None, "a", 0, 1, 5), Swap(None, None, 4, 5), Swap("a", "a", 6, 7), Swap(None, "b", 8, 9)],
        [Swap(None, "a", 0, 1), Swap("a", "b", 2, NEVER, 4), Swap(None, None, 5, 6)],
        [Swap(None, "a", 0, 1), Swap(ANY, ANY, 2, 3, 9), Swap("a", "b", 2, 3, None), Swap(None, None, 9, 10)],
    ],
)
def test_a_history_with_a_valid_order_passes(history: list[Swap]) -> None:
    assert why_swaps_not_linearizable(history) is None


@pytest.mark.parametrize(
    "history",
    [
        pytest.param([Swap(None, "a", 0, 2), Swap(None, "b", 1, 3)], id="two winners"),
        pytest.param([Swap(None, "a", 0, 1), Swap(None, None, 2, 3)], id="stale read"),
        pytest.param([Swap("a", "a", 0, 1)], id="phantom"),
        pytest.param([Swap("a", "a", 0, 1), Swap(None, "a", 2, NEVER)], id="read from the future"),
        pytest.param([Swap(None, "a", 0, NEVER), Swap("a", None, 1, 2), Swap("a", "a", 3, 4)], id="applied twice"),
        pytest.param([Swap(ANY, "a", 0, 1), Swap(ANY, None, 2, 3), Swap("a", "a", 4, 5)], id="delete undone"),
        pytest.param([Swap(None, "a", 0, 1, 5), Swap(None, "b", 3, 4)], id="expired early"),
        pytest.param([Swap(None, "a", 0, 1, 5), Swap(ANY, ANY, 2, 3), Swap(None, None, 6, 7)], id="persist undone"),
        pytest.param([Swap(None, "a", 0, 1, 5), Swap("a", "a", 2, 3, saw_expiry=False)], id="expiry lost"),
    ],
)
def test_a_history_without_one_is_explained(history: list[Swap]) -> None:
    assert "cannot take effect" in str(why_swaps_not_linearizable(history))
