"""When a value and its parts expire, in Unix seconds; None means never."""

from collections.abc import Iterable

from crdtkv.causality.context import EMPTY
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.board import Board
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.expiries import Expiries, expiries_of
from crdtkv.crdt.lww import LastWriterWins
from crdtkv.crdt.register import Register
from crdtkv.crdt.remove_wins_set import RemoveWinsSet
from crdtkv.crdt.sets import AddWinsSet
from crdtkv.crdt.slots import shown_dots

Expiry = float | None
#: A write carries a time to live, not a point in time, so its expiry is off by latency and clock skew.
TOLERANCE_S = 2.0


def expiry_of(state: CausalState, expiries: Expiries) -> Expiry:
    """Return when the last part of a key or field expires."""
    expires_at = Entry(state, EMPTY, expiries_of(state, expiries)).expires_at
    return wall_ms_of(expires_at) / 1000 if expires_at else None


def part_expiries(state: CausalState | None, expiries: Expiries) -> dict[bytes, Expiry]:
    """Return the visible siblings (winner first) or members of a state, encoded, each with its expiry."""
    parts: dict[bytes, list[Dot]] = {}
    if isinstance(state, Register):
        for version in state.siblings():
            parts.setdefault(version.value, []).append(version.dot)
    elif isinstance(state, LastWriterWins) and state.winner is not None and state.winner.value is not None:
        parts[state.winner.value] = [state.winner.dot]
    elif isinstance(state, (AddWinsSet, RemoveWinsSet)):
        parts = {member: list(state.groups[member]) for member in state.members}
    elif isinstance(state, Board):
        for member, score in state.scores.items():
            if score.is_shown:
                parts[member] = [*score.sets, *(dot for actor in score.slots for dot in shown_dots(score.slots, actor))]
    return {part: _latest(dots, expiries) for part, dots in parts.items()}


def earliest(one: Expiry, other: Expiry) -> Expiry:
    """Return the earlier of two expiries."""
    return other if one is None else one if other is None else min(one, other)


def is_same(one: Expiry, other: Expiry) -> bool:
    """Return whether two expiries are equal within `TOLERANCE_S`."""
    return one is other if one is None or other is None else abs(one - other) <= TOLERANCE_S


def is_past(expiry: Expiry, now_s: float) -> bool:
    """Return whether an expiry has been reached."""
    return expiry is not None and expiry <= now_s


def _latest(dots: Iterable[Dot], expiries: Expiries) -> Expiry:
    times = [expiries.get(dot, 0) for dot in dots]
    return wall_ms_of(max(times)) / 1000 if all(times) else None
