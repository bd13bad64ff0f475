"""Laws that are checked together, because generating a history costs more than checking most laws against it."""

from random import Random


class LawBook:
    """A list of laws. A law takes a history and a seeded generator for its own choices."""

    def __init__(self):
        self._laws = []

    def add(self, law):
        self._laws.append(law)
        return law

    def check(self, history):
        """Check the laws in the order in which they were added."""
        random = Random(repr(history))
        for law in self._laws:
            law(history, random)
