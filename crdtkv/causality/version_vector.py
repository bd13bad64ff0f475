"""Version vectors: for every actor, the number of its operations that were seen, without gaps.

The order is the product order: one vector `descends` another if its counter of every actor is at least as high; two
vectors of which neither descends the other are `concurrent`. Causal contexts handle gaps.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from crdtkv.ids import Actor


class VersionVector:
    """An immutable map from actor to the highest counter up to which all dots were seen.

    `counters` is the map without the actors of which nothing was seen; nobody may change it.
    """

    __slots__ = ("counters",)

    def __init__(self, counters: Mapping[Actor, int] | None = None) -> None:
        self.counters: dict[Actor, int] = {a: n for a, n in counters.items() if n > 0} if counters else {}

    @classmethod
    def adopt(cls, counters: dict[Actor, int]) -> "VersionVector":
        """Wrap a dictionary that holds only positive counters; the caller must not change it any more."""
        vector = VersionVector()
        vector.counters = counters
        return vector

    def __getstate__(self) -> Any:
        return None, {"counters": self.counters}

    def __setstate__(self, state: Any) -> None:
        """Load a pickle of either build (the compiled 0.2.0 wrote a bare dict), or of 0.1.0 (`_counters`)."""
        slots = state[1] if isinstance(state, tuple) else state
        self.counters = slots["counters" if "counters" in slots else "_counters"]

    def __getitem__(self, actor: Actor) -> int:
        return self.counters.get(actor, 0)

    def __iter__(self) -> Iterator[Actor]:
        return iter(sorted(self.counters))

    def __len__(self) -> int:
        return len(self.counters)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, VersionVector) and self.counters == other.counters

    def __hash__(self) -> int:
        return hash(frozenset(self.counters.items()))

    def __repr__(self) -> str:
        return "{" + ", ".join(f"{a}:{n}" for a, n in self.items()) + "}"

    def items(self) -> list[tuple[Actor, int]]:
        """Return the pairs of actor and counter, sorted by actor."""
        return sorted(self.counters.items())

    def descends(self, other: "VersionVector") -> bool:
        """Return whether this vector includes all of `other` (equality included)."""
        mine = self.counters
        # Takes half the time of all(), and every write runs it.
        for actor, counter in other.counters.items():  # noqa: SIM110
            if mine.get(actor, 0) < counter:
                return False
        return True

    def dominates(self, other: "VersionVector") -> bool:
        """Return whether this vector descends `other` and is not equal to it."""
        return self.counters != other.counters and self.descends(other)

    def concurrent(self, other: "VersionVector") -> bool:
        """Return whether neither vector descends the other."""
        return not self.descends(other) and not other.descends(self)

    def merge(self, other: "VersionVector") -> "VersionVector":
        """Return the least vector that descends both."""
        merged = dict(self.counters)
        for actor, counter in other.counters.items():
            if counter > merged.get(actor, 0):
                merged[actor] = counter
        return VersionVector.adopt(merged)
