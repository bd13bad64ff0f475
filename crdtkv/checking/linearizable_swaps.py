"""Checks that the history of one compare-and-swap register is linearizable.

Written values are unique, but the register may be absent (None) many times, so `linearizability` does not apply. This
is the search of `small_histories` with two cuts that keep it short for long histories: a read that can take effect does
so at once, and a write of unknown outcome whose value nobody saw is left out, because nothing could have followed it.
"""

import math
from collections.abc import Hashable, Iterable, Iterator
from typing import NamedTuple


class Swap(NamedTuple):
    """A call that found `before` and left `after`; they are equal for a read, and for a condition that failed.

    `ended` is `math.inf` for a write of unknown outcome, which may have taken effect after it began, or never.
    """

    before: Hashable
    after: Hashable
    began: float
    ended: float

    def __str__(self) -> str:
        what = (
            f"read of {self.before!r}" if self.before == self.after else f"swap of {self.before!r} for {self.after!r}"
        )
        return f"the {what} ({self.began} to {self.ended})"


def why_swaps_not_linearizable(history: Iterable[Swap]) -> str | None:
    """Return the call at which the longest valid order gets stuck; None if there is a complete one."""
    swaps = _relevant([*history])
    required = sum(1 << place for place, swap in enumerate(swaps) if swap.ended < math.inf)
    start: tuple[int, Hashable] = (0, None)
    furthest, seen, stack = start, {start}, [start]
    while stack:
        state = stack.pop()
        if state[0] & required == required:
            return None
        if (state[0] & required).bit_count() > (furthest[0] & required).bit_count():
            furthest = state
        for successor in _successors(swaps, *state):
            if successor not in seen:
                seen.add(successor)
                stack.append(successor)
    stuck = min(_pending(swaps, furthest[0]), key=lambda item: item[1].ended)[1]
    return f"{stuck} cannot take effect: the register holds {furthest[1]!r}"


def _relevant(swaps: list[Swap]) -> list[Swap]:
    """Return the calls that matter, in the order in which they began."""
    found = {None, *(swap.before for swap in swaps)}
    kept = [swap for swap in swaps if swap.ended < math.inf or (swap.before != swap.after and swap.after in found)]
    return sorted(kept, key=lambda swap: swap.began)


def _pending(swaps: list[Swap], done: int) -> Iterator[tuple[int, Swap]]:
    return ((place, swap) for place, swap in enumerate(swaps) if not done >> place & 1)


def _successors(swaps: list[Swap], done: int, value: Hashable) -> list[tuple[int, Hashable]]:
    """Return the states after each call that may be next: no pending call ended before it began."""
    successors = []
    first_end = math.inf
    for place, swap in _pending(swaps, done):
        if swap.began > first_end:
            break
        first_end = min(first_end, swap.ended)
        if swap.before == value == swap.after:
            return [(done | 1 << place, value)]
        if swap.before == value:
            successors.append((done | 1 << place, swap.after))
    return successors
