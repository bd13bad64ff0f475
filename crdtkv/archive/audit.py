"""`Audit`: which series an archiver searches for lost segments next.

A loss since the last backup ends the recoverable times until another one is taken, so those series get most turns.
"""

import math

from crdtkv.archive.ledger import Ledger, Series

#: In each period, so many series since the last backup are checked, and one older one.
PERIOD_S, RECENT = 60.0, 3


class Audit:
    """The turns of one archiver."""

    def __init__(self) -> None:
        self._checked_s: dict[int, float] = {}
        self._due: list[int] = []
        self._next_s = 0.0

    def next_series(self, ledger: Ledger, backed_up_ms: int, now_s: float) -> Series | None:
        """Return the series to check in this round, if any; a backup has all writes before `backed_up_ms`."""
        if now_s >= self._next_s:
            filled = [one for one in reversed(ledger.series) if one.segments and one.format > 1]
            self._checked_s = {one.number: self._checked_s.get(one.number, -math.inf) for one in filled}
            filled.sort(key=lambda one: self._checked_s[one.number])
            self._due = [one.number for one in filled if one.last_ms >= backed_up_ms][:RECENT]
            self._due += [one.number for one in filled if one.last_ms < backed_up_ms][:1]
            self._next_s = now_s + PERIOD_S
        if not self._due:
            return None
        number = self._due.pop(0)
        self._checked_s[number] = now_s
        return next((one for one in ledger.series if one.number == number), None)
