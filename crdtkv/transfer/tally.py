"""`Tally`: what became of the records of an import or the keys of a restore; each is counted once."""

from collections.abc import Callable

from crdtkv.errors import CrdtkvError

_NAMED_FAILURES = 10


class Tally:
    """Counts by outcome, and the first failures. `progress` is called with the total after each record."""

    def __init__(self, progress: Callable[[int], None] = lambda _: None) -> None:
        self.counts = dict.fromkeys(("written", "unchanged", "expired", "superseded", "failed"), 0)
        self.failures: list[str] = []
        self._progress = progress

    def count(self, outcome: str, records: int = 1) -> None:
        """Count one record, or several."""
        self.counts[outcome] = self.counts.get(outcome, 0) + records
        self._progress(sum(self.counts.values()))

    def fail(self, place: str, error: CrdtkvError) -> None:
        """Count one record that was not written, or only in part."""
        self.count("failed")
        if len(self.failures) < _NAMED_FAILURES:
            self.failures.append(f"{place}: {error}")
