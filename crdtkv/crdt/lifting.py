"""Lifting: members and fields lose their own times to live, so that only the expiry of their key ends them.

The expiry of a member's dot never changes, so the value moves to a new dot. It keeps its timestamp, and so still loses
against a concurrent write. Like any write, it survives a concurrent removal.

The increments of another actor are reset and added to the own slot. That is exact beside anything that their actor
does, but they count twice if two other actors lift them concurrently. Fields of types that Redis lacks are not lifted.
"""

from typing import Any

from crdtkv.causality.dot import Dot
from crdtkv.crdt.board import Board, Score
from crdtkv.crdt.counter import Counter
from crdtkv.crdt.map import Map
from crdtkv.crdt.register import Register, Version
from crdtkv.crdt.sets import AddWinsSet
from crdtkv.crdt.slots import Slots, incremented, is_reset, reset, total_of


class Lifting:
    """Moves the values of the `expiring` dots to new ones, from `next` on."""

    def __init__(self, expiring: frozenset[Dot], first: Dot) -> None:
        self._expiring = expiring
        self.next = first

    def lifted(self, state: Any) -> Any:
        """Return a state that shows the same, under dots that do not expire."""
        if isinstance(state, Map):
            return Map({field: self.lifted(inner) for field, inner in state.fields.items()})
        if isinstance(state, AddWinsSet):
            return AddWinsSet({member: self._group(group) for member, group in state.groups.items()})
        if isinstance(state, Board):
            scores = state.scores.items()
            return Board({member: Score(self._group(one.sets), self._slots(one.slots)) for member, one in scores})
        if isinstance(state, Register):
            versions = [Version(self._dot(one.dot), one.timestamp, one.value) for one in state.versions]
            return Register(tuple(sorted(versions, key=lambda one: one.dot)))
        return Counter(self._slots(state.slots)) if isinstance(state, Counter) else state

    def _dot(self, dot: Dot) -> Dot:
        if dot in self._expiring:
            dot, self.next = self.next, Dot(self.next.actor, self.next.counter + 1)
        return dot

    def _group(self, group: Any) -> Any:
        return {self._dot(dot): group[dot] for dot in sorted(group)}

    def _slots(self, slots: Slots) -> Slots:
        moved = {actor: slot for actor, slot in slots.items() if Dot(actor, slot.counter) in self._expiring}
        if is_reset(moved):
            return slots
        own = self.next.actor
        moved.pop(own, None)
        left = reset(slots, frozenset([Dot(actor, slot.counter) for actor, slot in moved.items()]))
        result = incremented(left, self.next, total_of(moved))
        self.next = Dot(own, result[own].counter + 1)
        return result
