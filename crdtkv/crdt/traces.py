"""Traces: what removed members and fields leave in an entry, and which of them a node may `prune`.

- A slot that is reset stays, because its actor may still add to its running total. Only that actor knows that it will
  not, so only it prunes the slot. That needs no agreement with any other node.
- A remove of an `rwset` or a disable of a `dwflag` stays to win against concurrent writes. It may be pruned, with the
  writes that it hides, once those have all arrived. Pruning it earlier lets such a write win, but replicas converge.
- The same holds for an `lww` field without a value, unless it is in the plain form (`lww_field`).

A slot or `lww` version that has only expired is no trace yet, because one wrong clock would destroy it. It becomes one
when the node that wrote it, which can tell that its time to live has really passed, `void`s it.
"""

from collections.abc import Iterator
from typing import Final

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.board import Board
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.counter import Counter
from crdtkv.crdt.cutoffs import covered_by, cutoff_of
from crdtkv.crdt.dotted import Dotted
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.flags import DisableWinsFlag
from crdtkv.crdt.lww_field import LwwField
from crdtkv.crdt.map import Map
from crdtkv.crdt.remove_wins_set import RemoveWinsSet
from crdtkv.crdt.slots import Slots, shown_dots
from crdtkv.ids import Actor

#: The types whose entries can grow by traces.
TRACED: Final = frozenset((Board.type_tag, Map.type_tag, RemoveWinsSet.type_tag))
#: The types in which some values can expire while others stay, and leave less behind if they are voided.
VOIDED: Final = TRACED | {"register", "set", "gset", "hll", "maxreg", "minreg"}


def has_traces(entry: Entry) -> bool:
    """Return whether an entry, or a delta, has a trace of any kind."""
    return bool(voided_dots(entry) or lasting_removals(entry))


def voided_dots(entry: Entry) -> list[Dot]:
    """Return the dots of which a void would remove no more: reset slots, and `lww` versions without a value."""
    found: list[Dot] = []
    for state in _leaves(entry.state):
        for slots in _slots_in(state):
            found += [Dot(actor, slot.counter) for actor, slot in slots.items() if slot.counter == slot.reset_counter]
        if isinstance(state, LwwField):
            found += [dot for dot in state.dots() if dot not in state.valued_dots()]
    return found


def spent_slots(entry: Entry, actor: Actor) -> list[Dot]:
    """Return the dots of an actor's slots that are reset."""
    found: list[Dot] = []
    for state in _leaves(entry.state):
        for slots in _slots_in(state):
            slot = slots.get(actor)
            if slot is not None and slot.counter == slot.reset_counter:
                found.append(Dot(actor, slot.counter))
    return found


def expiring_actors(entry: Entry) -> set[Actor]:
    """Return the actors that have `expiring_writes`."""
    return {actor for actor in {dot.actor for dot in entry.own_expiries} if expiring_writes(entry, actor)}


def expiring_writes(entry: Entry, actor: Actor) -> dict[Dot, HybridTimestamp]:
    """Return the expiries of an actor's slots and `lww` values, which stay in the entry when they have expired."""
    expiries = entry.own_expiries
    dots: list[Dot] = []
    for state in _leaves(entry.state):
        for slots in _slots_in(state):
            dots += shown_dots(slots, actor)
        if isinstance(state, LwwField):
            dots += [dot for dot in state.valued_dots() if dot.actor == actor]
    return {dot: expiries[dot] for dot in dots if dot in expiries}


def lasting_removals(entry: Entry) -> list[list[Dot]]:
    """Return, for each member or field that a removal hides for good, all of its dots.

    A removal that expires does so only if it hides no write, which would show again. One that ends with the key does so
    only if the writes that it hides end then too.
    """
    covered = EMPTY if cutoff_of(entry.cutoffs) is None else covered_by(entry.cutoffs)
    found: list[list[Dot]] = []
    for state in _leaves(entry.state):
        if isinstance(state, LwwField) and state.is_empty and state.plain is None:
            found.append([*state.versions])
        found += [[*marks] for marks in _marks_in(state) if _is_hidden_for_good(marks, entry, covered)]
    return found


def hides_writes(entry: Entry) -> bool:
    """Return whether an entry may hold a write that would show if the removal that wins against it were pruned."""
    return any(
        len(state.versions) > 1
        if isinstance(state, LwwField)
        else any(len({*marks.values()}) > 1 for marks in _marks_in(state))
        for state in _leaves(entry.state)
    )


def _is_hidden_for_good(marks: Dotted[bool], entry: Entry, covered: CausalContext) -> bool:
    if all(marks.values()):
        return False
    writes = [dot for dot, mark in marks.items() if mark]
    lasting = [dot for dot, mark in marks.items() if not mark and dot not in entry.own_expiries]
    if any(dot not in covered for dot in writes):
        return any(dot not in covered for dot in lasting)
    return bool(lasting) or not writes


def _leaves(state: CausalState) -> Iterator[CausalState]:
    if isinstance(state, Map):
        for field in state.fields.values():
            yield from _leaves(field)
    else:
        yield state


def _slots_in(state: CausalState) -> list[Slots]:
    if isinstance(state, Board):
        return [score.slots for score in state.scores.values()]
    return [state.slots] if isinstance(state, Counter) else []


def _marks_in(state: CausalState) -> list[Dotted[bool]]:
    if isinstance(state, RemoveWinsSet):
        return [*state.groups.values()]
    return [state.group] if isinstance(state, DisableWinsFlag) else []
