"""Stored entries, parsed with cbor2 alone, so that no mistake of the product hides another; and `InvariantViolated`.

`states` parses the states inside them.
"""

from functools import lru_cache
from typing import Any, NamedTuple, NoReturn

import cbor2

from crdtkv.checking.violation import Violation
from crdtkv.sim.world.states import CLAIMS, LIVE

Dot = tuple[str, int]
#: Higher counters are ranks of conditional writes, which are too many to list.
_RANKS_FROM = 1 << 18


class InvariantViolated(AssertionError):
    """An invariant does not hold; `violations` has the details."""

    def __init__(self, violations: list[Violation]) -> None:
        super().__init__("\n".join(str(violation) for violation in violations[:5]))
        self.violations = violations


class Stored(NamedTuple):
    """An entry: its context, the bytes of that, its claims about dots, its type and state, and its expiries."""

    vector: dict[str, int]
    cloud: frozenset[Dot]
    seen: bytes
    claims: list[tuple[object, object]]
    type_tag: str = ""
    state: Any = ()
    expiries: tuple[tuple[Dot, int], ...] = ()
    has_cutoffs: bool = False

    @property
    def newest(self) -> int:
        """The timestamp of a last-writer-wins register, 0 for other types."""
        return int(self.state[0]) if self.type_tag == "lww" and self.state else 0

    def live(self, now: int) -> list[Dot]:
        """Return the dots that a reader sees at a hybrid time."""
        over = frozenset(dot for dot, expires_at in self.expiries if expires_at <= now)
        return list(LIVE[self.type_tag](self.state, over)) if self.state else []


def violated(invariant: str, story: str) -> NoReturn:
    """Report a broken invariant.

    Raises:
        InvariantViolated: always.
    """
    raise InvariantViolated([Violation(invariant, story)])


@lru_cache(maxsize=4096)
def parse(entry: bytes) -> Stored:
    """Parse an entry's bytes."""
    _, type_tag, state, vector, cloud, timed = cbor2.loads(entry)
    own, cutoffs = timed if timed and len(timed) == 2 else (timed, [])
    expiries = tuple(((actor, counter), at) for actor, counter, at in zip(*[iter(own or ())] * 3, strict=True))
    return Stored(
        dict(_without_intents(vector)),
        frozenset(_without_intents(cloud)),
        cbor2.dumps([vector, cloud]),
        [*CLAIMS[type_tag](state), *(((dot, "expires at"), at) for dot, at in expiries)],
        type_tag,
        state,
        expiries + _ended_by(cutoffs, type_tag, state),
        bool(cutoffs),
    )


def _without_intents(flat: list[Any]) -> list[Dot]:
    return [(actor, counter) for actor, counter in zip(flat[::2], flat[1::2], strict=True) if actor[0] != "!"]


def _ended_by(cutoffs: list[Any], type_tag: str, state: Any) -> tuple[tuple[Dot, int], ...]:
    """Read `[actor, counter, time, vector, cloud, …]`; return the dots that they cover, each with the latest time.

    A negative time is inherited: it counts only if there is no other, and covers nothing if it is later.
    """
    dots: list[Dot] = []
    times = cutoffs[2::5]
    latest = max([at for at in times if at > 0] or [-at for at in times], default=0)
    for at, vector, cloud in zip(times, cutoffs[3::5], cutoffs[4::5], strict=True):
        if abs(at) > latest:
            continue
        dots += zip(cloud[::2], cloud[1::2], strict=True)
        for actor, last in zip(vector[::2], vector[1::2], strict=True):
            if last < _RANKS_FROM:
                dots += [(actor, n + 1) for n in range(last)]
            elif state:
                dots += [dot for dot in LIVE[type_tag](state, frozenset()) if dot[0] == actor and dot[1] <= last]
    return tuple((dot, latest) for dot in dots)


def has(stored: Stored, dot: Dot) -> bool:
    """Tell whether an entry has seen a dot."""
    return dot[1] <= stored.vector.get(dot[0], 0) or dot in stored.cloud


def descends(stored: Stored, other: Stored) -> bool:
    """Tell whether an entry has seen all that another has."""
    mine = stored.vector
    for actor, counter in other.vector.items():
        have = mine.get(actor, 0)
        if have < counter and not all((actor, n) in stored.cloud for n in range(have + 1, counter + 1)):
            return False
    return all(has(stored, dot) for dot in other.cloud)
