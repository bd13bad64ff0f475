"""Bounded counters: no node decrements without rights, so no read is below 0 (`rights`).

Rights belong to an incarnation of a node: those of its increments, and those it was given, without those it used and
gave away. A node may use the rights that it had seen at that time.

A data center that is rolled back may spend rights again. A read may then be below 0 by at most that amount.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations

from crdtkv.checking.history import Dot, KeyHistory, dots_of
from crdtkv.checking.specification.operation import Operation as Made
from crdtkv.checking.violation import Violation

_SPENDING = frozenset(("decrement", "transfer"))


def check(key: KeyHistory, made: Mapping[Dot, Made], is_rolled_back: bool = False) -> Iterator[Violation]:
    """Check one key, if it is a bounded counter."""
    if key.type != "bcounter":
        return
    for read in key.results:
        lowest = min(read.values or [0])
        if lowest < 0 and (not is_rolled_back or lowest < -_spent_again(dots_of(read.context), made)):
            yield Violation("rights", f"a bounded counter is below 0: {read}")
    for dot in sorted({dot for final in key.finals for dot in dots_of(final.context)}):
        spent = made.get(dot)
        if spent is not None and spent.name in _SPENDING:
            owner = _owner(dot[0])
            had = sum(_change(made[held], owner) for held in spent.held if held in made)
            if spent.arguments[0] > had:
                yield Violation("rights", f"{owner} had rights for {had}, and used more: {spent}")


def _spent_again(dots: Iterable[Dot], made: Mapping[Dot, Made]) -> int:
    """Return what incarnations have spent without having seen an earlier spending of their own."""
    spent = [made[dot] for dot in dots if dot in made and made[dot].name in _SPENDING]
    concurrent = {
        later.dot: later.arguments[0]
        for one, later in combinations(sorted(spent, key=lambda one: (_renewals(one.dot[0]), one.dot[1])), 2)
        if _owner(one.dot[0]) == _owner(later.dot[0]) and one.dot not in later.held
    }
    return sum(concurrent.values())


def _change(one: Made, owner: str) -> int:
    """Return by how much an operation changes the rights of an incarnation."""
    is_own = _owner(one.dot[0]) == owner
    amount: int = one.arguments[0]
    if one.name == "transfer" and _owner(one.arguments[1]) == owner:
        return amount
    if not is_own:
        return 0
    return -amount if one.name in _SPENDING else amount


def _owner(actor: str) -> str:
    """Return an actor's incarnation, without its renewals."""
    node, _, incarnation = actor.rpartition(".")
    return f"{node}.{incarnation.replace('+', '-').partition('-')[0]}"


def _renewals(actor: str) -> int:
    return int(actor[len(_owner(actor)) + 1 :] or 0)
