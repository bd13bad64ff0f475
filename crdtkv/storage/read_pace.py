"""`ReadPace`: decides from the duration of reads whether they wait for the disk.

RocksDB can say whether a row is in its own caches, but not whether it is in the page cache, where a read is cheaper
than handing it to a thread. So a store times its reads. While they are fast, it makes all of them on the event loop.
While they are slow, it makes only an occasional *trial* there, to notice when the page cache holds the data again.

An iterator holds the GIL, so scans cannot move to a thread. They are timed too, and slow ones get shorter pages.
"""

from collections import deque
from typing import Final

#: About one access to a fast SSD, and several times a read from the page cache.
SLOW_S: Final = 0.0001
#: The disk is slow after this many slow reads among so many. A single one may only have lost the CPU.
SLOW_READS: Final = 3
AMONG_READS: Final = 100
#: It is fast again after this many fast trials in a row, or when so many rows in a row were cached.
FAST_TRIALS: Final = 128
CACHED_ROWS: Final = 20_000
#: The pause after a slow trial as a multiple of its duration, and its bounds.
PAUSE_FACTOR: Final = 500
PAUSE_MIN_S: Final = 0.1
PAUSE_MAX_S: Final = 10.0
#: If a scan takes longer than this for each row, its pages are cut to the given duration, but not below the given rows.
SLOW_ROW_S: Final = SLOW_S / 4
PAGE_S: Final = 0.002
PAGE_ROWS_MIN: Final = 2


class ReadPace:
    """The recent reads of one store. A store that has just been opened counts as slow."""

    def __init__(self) -> None:
        self.is_slow = True
        #: The monotonic time from which the next trial may be made.
        self.trial_at_s = 0.0
        self._reads = 0
        self._slow_reads: deque[int] = deque(maxlen=SLOW_READS)
        self._fast_trials = 0
        self._cached_rows = 0
        self._row_s = 0.0

    def read(self, took_s: float) -> None:
        """Note an ordinary read."""
        self._reads += 1
        if took_s >= SLOW_S:
            self._slow_reads.append(self._reads)
            if len(self._slow_reads) == SLOW_READS and self._reads - self._slow_reads[0] < AMONG_READS:
                self.is_slow = True
                self._fast_trials = self._cached_rows = 0

    def probed(self, is_cached: bool) -> None:
        """Note whether the store's own caches could answer for a row."""
        self._cached_rows = self._cached_rows + 1 if is_cached else 0
        if self._cached_rows >= CACHED_ROWS:
            self.is_slow = False

    def tried(self, took_s: float, now_s: float) -> None:
        """Note a trial: a read of a row that was not cached."""
        if took_s >= SLOW_S:
            self._row_s = self._row_s or took_s  # the best guess before the first scan
            self._fast_trials = 0
            self.trial_at_s = now_s + min(max(PAUSE_FACTOR * took_s, PAUSE_MIN_S), PAUSE_MAX_S)
            return
        self._fast_trials += 1
        if self._fast_trials >= FAST_TRIALS:
            self.is_slow = False

    def scanned(self, rows: int, took_s: float) -> None:
        """Note a scan of entries."""
        if rows:
            self._row_s = (self._row_s + took_s / rows) / 2

    def page_rows(self, limit: int) -> int:
        """See `Gauge.page_rows`."""
        return limit if self._row_s < SLOW_ROW_S else min(limit, max(PAGE_ROWS_MIN, int(PAGE_S / self._row_s)))
