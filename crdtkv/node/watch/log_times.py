"""`LogTimes`: until when each position of the change log was its head.

A watcher that has read up to a position has heard of all deletes before that time. The times are samples, and older
ones are thinned out, so a position may seem older than it is, never younger.
"""

from bisect import bisect_right
from typing import Final

SAMPLES_MAX: Final = 2048
#: Thinning leaves gaps of at most this share of their age.
_GAP_SHARE: Final = 1 / 16


class LogTimes:
    """Samples of the head of one log, in milliseconds of the agreed time."""

    def __init__(self) -> None:
        self._heads: list[int] = []
        self._times_ms: list[int] = []

    def __len__(self) -> int:
        return len(self._heads)

    def note(self, head: int, now_ms: int) -> None:
        """Take a sample. It replaces those that a fast clock has left in the future."""
        while self._heads and (self._heads[-1] == head or self._times_ms[-1] > now_ms):
            del self._heads[-1], self._times_ms[-1]
        self._heads.append(head)
        self._times_ms.append(now_ms)
        if len(self._heads) > SAMPLES_MAX:
            self._thin_out(now_ms)

    def of(self, position: int) -> int | None:
        """Return a time at which the head was not beyond a position, None if none is known."""
        index = bisect_right(self._heads, position)
        return self._times_ms[index - 1] if index else None

    def _thin_out(self, now_ms: int) -> None:
        times_ms, kept = self._times_ms, [0]
        for index in range(1, len(times_ms) - 1):
            if times_ms[index + 1] - times_ms[kept[-1]] > (now_ms - times_ms[index + 1]) * _GAP_SHARE:
                kept.append(index)
        kept.append(len(times_ms) - 1)
        self._heads, self._times_ms = [self._heads[index] for index in kept], [times_ms[index] for index in kept]
