"""`ReadPace`: decides from recent reads whether they wait for the disk.

RocksDB can say whether a row is in its own caches, but not whether it is in the page cache, where a read is cheaper
than handing it to a thread. So a store times its reads. While they are fast, it makes all of them on the event loop.
While they are slow, it makes only an occasional *trial* there, to notice when the page cache holds the data again.

A read may also take long because it computes, or loses the CPU. So a long read only raises a suspicion, and for the
next ones the store asks the kernel whether the thread has slept.

An iterator holds the GIL, so scans cannot move to a thread. They are timed too, and slow ones get shorter pages.

At 1 ms a read, such pages limit the scrub to about 200 large values a second. The first message after a return to fast
reads can block the event loop for all of its keys.
"""

from collections import deque
from typing import Final

#: About one access to a fast SSD, and several times a read from the page cache.
SLOW_S: Final = 0.0001
#: The disk is slow after this many waits among so many reads.
WAITS: Final = 3
AMONG_READS: Final = 100
#: It is fast again after this many fast trials in a row, or when no row has missed the caches for this long.
FAST_TRIALS: Final = 128
QUIET_S: Final = 5.0
#: The pause after a slow trial as a multiple of its duration, and its bounds.
PAUSE_FACTOR: Final = 500
PAUSE_MIN_S: Final = 0.1
PAUSE_MAX_S: Final = 10.0
#: If a scan takes longer than this for each row, its pages are cut to the given duration, but not below the given rows.
SLOW_ROW_S: Final = SLOW_S / 4
PAGE_S: Final = 0.002
PAGE_ROWS_MIN: Final = 2


class ReadPace:
    """The recent reads of one store. Times are monotonic."""

    def __init__(self) -> None:
        #: Until when the disk counts as slow; 0 if it is known to be fast.
        self.slow_until_s = 0.0
        #: When the next trial may be made.
        self.trial_at_s = 0.0
        #: For how many more reads the store must find out whether they wait.
        self.suspects = 0
        self._reads = 0
        self._waits: deque[int] = deque(maxlen=WAITS)
        self._fast_trials = 0
        self._row_s = 0.0

    def read(self, took_s: float, has_slept: bool, now_s: float) -> None:
        """Note an ordinary read that was long, or a suspect."""
        self._reads += 1 if self.suspects else AMONG_READS
        self.suspects = AMONG_READS if took_s >= SLOW_S else max(self.suspects - 1, 0)
        if has_slept and took_s >= SLOW_S:
            self._waits.append(self._reads)
            if len(self._waits) == WAITS and self._reads - self._waits[0] < AMONG_READS:
                self._fast_trials = 0
                self.missed(now_s)

    def missed(self, now_s: float) -> None:
        """Note that the disk is needed while it is slow, or might be."""
        self.slow_until_s = now_s + QUIET_S

    def tried(self, took_s: float, has_slept: bool, now_s: float) -> bool:
        """Note a trial, which is a read of a row that was not cached; return whether it was slow."""
        if has_slept and took_s >= SLOW_S:
            self._row_s = self._row_s or took_s  # the best guess before the first scan
            self._fast_trials = 0
            self.trial_at_s = now_s + min(max(PAUSE_FACTOR * took_s, PAUSE_MIN_S), PAUSE_MAX_S)
            return True
        self._fast_trials += 1
        if self._fast_trials >= FAST_TRIALS:
            self.slow_until_s = 0.0
        return False

    def scanned(self, rows: int, took_s: float) -> None:
        """Note a scan of entries."""
        if rows:
            self._row_s = (self._row_s + took_s / rows) / 2

    def page_rows(self, limit: int) -> int:
        """See `Gauge.page_rows`."""
        return limit if self._row_s < SLOW_ROW_S else min(limit, max(PAGE_ROWS_MIN, int(PAGE_S / self._row_s)))
