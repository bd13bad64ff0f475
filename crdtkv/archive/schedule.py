"""`Schedule`: in which rounds without changes an archiver stores its ledger.

While only time passes, it does so once a minute. The stored ledger then ends earlier than it could, but has the same
data. It is stored at once if anything else has happened, again when that moment can be recovered, and once more for
the seconds that an undo reads after it.
"""

from collections.abc import Iterable

from crdtkv.archive.ledger import Ledger
from crdtkv.wire.archive_marks import RESOLUTION_MS

IDLE_MS = 60_000


class Schedule:
    """What one run has stored last."""

    def __init__(self) -> None:
        self._facts: object = None
        self._written_ms = self._until_ms = self._last_ms = self._event_ms = 0

    def is_due(self, ledger: Ledger, wanted_ms: Iterable[int]) -> bool:
        """Return whether to store a ledger; `wanted_ms` are times that readers need as soon as it has them."""
        if abs(ledger.written_ms - self._written_ms) >= IDLE_MS or _facts_of(ledger) != self._facts:
            return True
        last_ms = ledger.last_ms
        return any(
            self._until_ms < at_ms <= ledger.until_ms or self._last_ms < at_ms <= last_ms
            for at_ms in (self._event_ms, self._event_ms + 2 * RESOLUTION_MS, *wanted_ms)
        )

    def stored(self, ledger: Ledger, has_changes: bool) -> None:
        """Note that a ledger has been stored."""
        facts = _facts_of(ledger)
        if has_changes or facts != self._facts:
            self._event_ms = ledger.last_ms
        self._facts = facts
        self._written_ms, self._until_ms, self._last_ms = ledger.written_ms, ledger.until_ms, ledger.last_ms


def _facts_of(ledger: Ledger) -> object:
    """Return a copy of what does not change while a healthy cluster is idle."""
    sources = {
        node: (one.chain, [*one.runs], one.is_absent, one.has_backlog, one.heard_ms == ledger.polled_ms)
        for node, one in ledger.sources.items()
    }
    histories = ledger.delays[-1:], ledger.rollbacks[-1:], [one[-1:] for one in ledger.buckets.values()]
    is_stalled = ledger.until_ms < ledger.polled_ms - RESOLUTION_MS
    return (
        sources,
        histories,
        is_stalled,
        ledger.model_dump(include={"losses", "identity", "memberships", "misdated_ms"}),
    )
