"""The results of the checkers."""

from typing import NamedTuple


class Violation(NamedTuple):
    """The name of a violated invariant (listed in docs/simulation.md) and a one-line description."""

    invariant: str
    story: str

    def __str__(self) -> str:
        return f"{self.invariant}: {self.story}"
