"""Checks that the history of one compare-and-swap register is linearizable.

Written values are unique, but the register may be absent (None) many times, so `linearizability` does not apply. This
is the search of `small_histories` with two cuts that keep it short for long histories: a read that can take effect does
so at once, and a write of unknown outcome whose value nobody saw is left out, because nothing could have followed it.

A value may have an expiry. Nodes judge that by their own clocks, so from the earliest time at which it may have
expired, each call may find either the value or nothing.
"""

import math
from collections.abc import Hashable, Iterable, Iterator
from typing import NamedTuple

#: As `before`: the call takes effect on any value. As `after`: it keeps the value, and sets only its expiry.
ANY = "*"
#: The value, and the earliest time at which it may have expired.
_Register = tuple[Hashable, float]
_ABSENT: _Register = (None, math.inf)


class Swap(NamedTuple):
    """A call that found `before` and left `after`; they are equal for a read, and for a condition that failed.

    `ended` is `math.inf` for a write of unknown outcome, which may have taken effect after it began, or never. A write
    sets `expires_at`, or keeps the expiry if that is None. `saw_expiry` says whether a read found one, if known.
    """

    before: Hashable
    after: Hashable
    began: float
    ended: float
    expires_at: float | None = math.inf
    saw_expiry: bool | None = None

    @property
    def is_read(self) -> bool:
        """Whether the call changes nothing."""
        return self.before == self.after != ANY

    def __str__(self) -> str:
        what = f"read of {self.before!r}" if self.is_read else f"swap of {self.before!r} for {self.after!r}"
        expiry = "" if self.saw_expiry is None else " with an expiry" if self.saw_expiry else " without an expiry"
        return f"the {what}{expiry} ({self.began} to {self.ended})"


def why_swaps_not_linearizable(history: Iterable[Swap]) -> str | None:
    """Return the call at which the longest valid order gets stuck; None if there is a complete one."""
    swaps = _relevant([*history])
    required = sum(1 << place for place, swap in enumerate(swaps) if swap.ended < math.inf)
    start: tuple[int, _Register] = (0, _ABSENT)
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
    value, expires_at = furthest[1]
    until = f", until {expires_at} at least" if expires_at < math.inf else ""
    return f"{stuck} cannot take effect: the register holds {value!r}{until}"


def _relevant(swaps: list[Swap]) -> list[Swap]:
    """Return the calls that matter, in the order in which they began."""
    found = {None, ANY, *(swap.before for swap in swaps)}

    def matters(swap: Swap) -> bool:
        may_empty = swap.before is not None and swap.expires_at != math.inf
        return swap.ended < math.inf or (not swap.is_read and (swap.after in found or may_empty))

    return sorted(filter(matters, swaps), key=lambda swap: swap.began)


def _pending(swaps: list[Swap], done: int) -> Iterator[tuple[int, Swap]]:
    return ((place, swap) for place, swap in enumerate(swaps) if not done >> place & 1)


def _successors(swaps: list[Swap], done: int, register: _Register) -> list[tuple[int, _Register]]:
    """Return the states after each call that may be next: no pending call ended before it began."""
    successors = []
    first_end = math.inf
    for place, swap in _pending(swaps, done):
        if swap.began > first_end:
            break
        first_end = min(first_end, swap.ended)
        may_have_expired = register[1] <= swap.ended and register[1] < math.inf
        for value, expires_at in (register, _ABSENT) if may_have_expired else (register,):
            if swap.before not in (value, ANY) or swap.saw_expiry not in (None, expires_at < math.inf):
                continue
            if swap.is_read:
                return [(done | 1 << place, register)]
            after = value if swap.after == ANY else swap.after
            left = (after, expires_at if swap.expires_at is None else swap.expires_at)
            successors.append((done | 1 << place, left if after is not None else register if swap.after else _ABSENT))
    return successors
