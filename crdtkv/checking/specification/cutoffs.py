"""The expiry of a whole key.

A `set_expiry` that finds a value sets a cutoff. The cutoff *stands* until an operation that has seen it replaces
it, puts a value, finds the key expired or empty, or leaves it empty. The latest of the standing cutoffs counts. It
ends the writes that its operation held.

An operation that keeps a standing cutoff is its *heir*, until another one has seen it. The cutoff also ends what an
heir held, unless that heir inherited a later one. If no cutoff stands, the latest that an heir inherited counts.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from crdtkv.checking.specification.operation import COVER, PRUNE, SET_EXPIRY, SUPERSEDE, VOID, Dot, Dots, Operation


class _Standing(NamedTuple):
    """What holds after some operations: the cutoff, the writes that it ends, and those made after one had passed."""

    at: int | None
    covered: Dots
    restarts: list[Operation]
    renewals: list[Operation]
    is_set: bool


class Cutoffs:
    """The cutoffs of one key. `shows` tells whether a reader of some operations sees a value at a time."""

    def __init__(
        self,
        operations: Mapping[Dot, Operation],
        shows: Callable[[Dots, int], bool],
        is_collection: bool,
        is_replaced_whole: bool,
    ) -> None:
        self._operations = operations
        self._shows = shows
        self._is_collection = is_collection
        self._is_replaced_whole = is_replaced_whole
        self._standing: dict[Dots, _Standing] = {}
        self._found: dict[Dot, bool] = {}
        self._keeps: dict[Dot, bool] = {}

    def work_out(self) -> None:
        """Judge the operations in causal order, so that no later question recurses through the whole history."""
        for one in sorted(self._operations.values(), key=lambda one: len(one.held)):
            self._after(one.held)

    def own_expiry(self, one: Operation, expires_at: int | None, dots: Dots) -> int | None:
        """Return the expiry that a write was given, unless it is of a single value and one of these has replaced it."""
        if expires_at is None or self._is_collection:
            return expires_at
        renewals = self._after(dots).renewals
        return None if any(one.dot in by.held and by.moment < expires_at for by in renewals) else expires_at

    def has_ended(self, one: Operation, dots: Dots, now: int) -> bool:
        """Return whether the cutoff that stands after these operations has passed, and ends a write."""
        return self._is_past(dots, now) and one.dot in self._after(dots).covered

    def restarts(self, dots: Dots) -> list[Operation]:
        """Return the operations that found the key expired, and removed all that had expired."""
        return self._after(dots).restarts

    def _after(self, dots: Dots) -> _Standing:
        if dots not in self._standing:
            seen = [self._operations[dot] for dot in dots if dot in self._operations]
            acting = [one for one in seen if self._acts(one)]
            renewals = [one for one in acting if one.name == SET_EXPIRY]
            standing = [one for one in renewals if not any(self._removes(other, one) for other in acting)]
            replaced = frozenset[Dot]().union(*(one.held for one in acting))
            heirs = {
                one.dot: self._after(one.held).at for one in acting if one.dot not in replaced and self._is_heir(one)
            }
            times = [one.expires_at for one in standing] or [*heirs.values()]
            at = None if None in times else max(filter(None, times), default=None)
            holders = standing + [self._operations[dot] for dot, its in heirs.items() if at and its and its <= at]
            covered = frozenset(one.dot for one in holders).union(*(one.held for one in holders))
            restarts = [one for one in acting if self._is_past(one.held, one.moment)]
            self._standing[dots] = _Standing(at, covered, restarts, renewals, bool(standing))
        return self._standing[dots]

    def _is_heir(self, one: Operation) -> bool:
        if self._is_replaced_whole or one.name == SET_EXPIRY or not self._after(one.held).is_set:
            return False
        return not self._is_past(one.held, one.moment) and self._finds_value(one) and self._leaves_value(one)

    def _is_past(self, dots: Dots, now: int) -> bool:
        at = self._after(dots).at
        return at is not None and at <= now

    def _acts(self, one: Operation) -> bool:
        if one.name == COVER:
            return not self._is_past(one.held, one.moment)
        if one.name in (SET_EXPIRY, "touch"):
            return self._finds_value(one)
        return one.name not in (SUPERSEDE, PRUNE, VOID)

    def _finds_value(self, one: Operation) -> bool:
        if one.dot not in self._found:
            self._found[one.dot] = self._shows(one.held, one.moment)
        return self._found[one.dot]

    def _removes(self, one: Operation, cutoff: Operation) -> bool:
        if cutoff.dot not in one.held:
            return False
        if one.name == SET_EXPIRY or self._is_past(one.held, one.moment):
            return True
        if self._is_replaced_whole and one.name != COVER:
            return cutoff.dot in one.seen
        return not self._finds_value(one) or not self._leaves_value(one)

    def _leaves_value(self, one: Operation) -> bool:
        if one.dot not in self._keeps:
            # An operation on several elements is recorded as one for each.
            parts = [dot for dot, part in self._operations.items() if _call_of(part) == _call_of(one)]
            after = one.held.union(parts)
            # The cutoff has not passed, so whether it stands makes no difference to the value.
            self._keeps.update(dict.fromkeys(parts, True))
            self._keeps.update(dict.fromkeys(parts, self._shows(after, one.moment)))
            self._standing.pop(after, None)
        return self._keeps[one.dot]


def _call_of(one: Operation) -> tuple[str, int, int, Dots]:
    """Identify a call: its parts have held the same operations, and a later call has also held the parts.

    Times alone cannot. A supersede takes the timestamp of another node's write, and the calls of a client that has
    observed a clock far ahead can all get the same one.
    """
    return one.dot[0], one.timestamp, one.moment, one.held
