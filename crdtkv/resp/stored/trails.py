"""Trails: which writes have made the increments of a number, so that a later number can leave out those it has seen.

A number that is deleted, expires or is overwritten by text takes its note with it (`string_values`). Only the causal
context of the entry then says what was seen. The next number stores that context. A sibling that has carried on the old
number elsewhere has a trail for each data center, which translates the context into a total.

A trail consists of runs of equal increments. It keeps the first run and the latest ones; the increments in between
count as seen once all of the first run is.
"""

from collections.abc import Iterator
from fractions import Fraction
from typing import Any, Final, NamedTuple
from zlib import crc32

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot

RUNS_MAX: Final = 8

#: A running total of increments: a serial number that orders its versions, and the total.
Mark = tuple[int, Fraction]
#: A version vector, by the checksums of its actors.
Vector = dict[int, int]


class Run(NamedTuple):
    """So many `writes` of one actor, `stride` dots apart, that have each added `amount` to the mark `serial`, `total`.

    `counter` is that of the first dot; 0 stands for the write that stores the run.
    """

    actor: int
    counter: int
    stride: int
    writes: int
    serial: int
    total: Fraction
    amount: Fraction


Trail = tuple[Run, ...]


def vector_of(context: CausalContext) -> Vector:
    """Return the dots of a context that have no gap before them."""
    return {crc32(actor.encode()): counter for actor, counter in context.vector.items()}


def extended(trail: Trail, mark: Mark, amount: Fraction) -> tuple[Trail, Mark]:
    """Return a trail and its mark after an increment. The increments of one write take one serial number."""
    serial, total = mark
    if trail and not trail[-1].counter:
        return (*trail[:-1], trail[-1]._replace(amount=trail[-1].amount + amount)), (serial, total + amount)
    return (*_with_room(trail), Run(0, 0, 1, 1, serial, total, amount)), (serial + 1, total + amount)


def written_at(trail: Trail, dot: Dot) -> Trail:
    """Return a stored trail with the dot of the version that holds it."""
    if not trail or trail[-1].counter:
        return trail
    last = trail[-1]._replace(actor=crc32(dot.actor.encode()), counter=dot.counter)
    if len(trail) > 1:
        run = trail[-2]
        stride = last.counter - run.counter if run.writes == 1 else run.stride
        expected = run.actor, run.counter + stride * run.writes, run.serial + run.writes, run.amount
        if stride > 0 and (last.actor, last.counter, last.serial, last.amount) == expected:
            return (*trail[:-2], run._replace(stride=stride, writes=run.writes + 1))
    return (*trail[:-1], last)


def taken_over(trail: Trail, mark: Mark, amount: Fraction, dot: Dot) -> Trail:
    """Return a trail after its mark has taken over increments of a counter, the last of which has a dot."""
    return (*_with_room(trail), Run(crc32(dot.actor.encode()), dot.counter, 1, 1, *mark, amount))


def _with_room(trail: Trail) -> Trail:
    return trail if len(trail) < RUNS_MAX else trail[:1] + trail[2:]


def seen_of(trail: Trail, mark: Mark, vector: Vector) -> Mark:
    """Return the mark before the first increment that a vector does not cover; `mark` is the one after the last."""
    for run in trail:
        seen = len(range(run.counter, vector.get(run.actor, -1) + 1, run.stride))
        if seen < run.writes:
            return run.serial + seen, run.total + seen * run.amount
    return mark


def trail_to_wire(trail: Trail) -> list[object]:
    """Return the fields of all runs as one list."""
    return [part for run in trail for part in (*run[:5], str(run.total), str(run.amount))]


def trail_from_wire(wire: list[Any]) -> Trail:
    """Parse the result of `trail_to_wire`. Raises `ArithmeticError`, `TypeError` or `ValueError`."""
    parts: Iterator[Any] = iter(wire)
    return tuple(
        Run(int(actor), int(counter), max(1, int(stride)), int(writes), int(serial), Fraction(total), Fraction(amount))
        for actor, counter, stride, writes, serial, total, amount in zip(*[parts] * 7, strict=True)
    )
