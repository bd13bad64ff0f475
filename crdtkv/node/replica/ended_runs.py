"""`EndedRuns`: the stretches of the key index in which every key is known to be deleted or expired.

A queue leaves a tombstone for each finished job, in front of the next one. Without this memory, every look at the queue
would pass all of them again. It is not stored, so the first look after a start does.

Invariant: each index row in a run has an end, no later than that of the run. So `KeyIndex` reports every row that it
writes. Deleting a row changes nothing.
"""

from bisect import bisect_left, bisect_right
from typing import Final, NamedTuple

from crdtkv.ids import MAX_KEY_BYTES
from crdtkv.storage.store import Store

#: One more run replaces the one that has been unused longest.
RUNS_MAX: Final = 1024
#: A request may have bounds of any length, but no row is this long.
BOUND_BYTES_MAX: Final = 2 * MAX_KEY_BYTES


class Run(NamedTuple):
    """The rows with `start <= row < stop`. `used` orders the last searches that met runs; 0 is for none."""

    start: bytes
    stop: bytes
    end: bytes
    used: int


class EndedRuns:
    """The runs of one store. Times are in the form of the index."""

    def __init__(self, store: Store) -> None:
        self._store = store
        #: Sorted and disjoint; and the `start` of each.
        self._runs: list[Run] = []
        self._starts: list[bytes] = []
        self._searches = 0

    def first_not_ended(self, start: bytes, stop: bytes, now: bytes, limit: int, reverse: bool) -> bytes | None:
        """Return the first row of a range that may not have ended, None if there is none; read at most `limit`."""
        if start >= stop:
            return None
        first, last = self._touching(start, stop)
        ahead = [run for run in self._runs[first:last] if run.end <= now]
        if reverse:
            ahead = [Run(start, start, b"", 0), *ahead][::-1]
        else:
            ahead.append(Run(stop, stop, b"", 0))
        low, high, passed, end = start, stop, 0, b""
        row: bytes | None = None
        for run in ahead:
            gap = (run.stop, high) if reverse else (low, run.start)
            row, count, latest = self._store.first_above(gap[0], gap[1], now, limit - passed, reverse)
            passed, end = passed + count, max(end, latest)
            if row is not None:
                break
            low, high = (low, run.start) if reverse else (run.stop, high)
        if row is not None:
            start, stop = (row + b"\0", stop) if reverse else (start, row)
        self._remember(start, stop, end, passed)
        return row

    def written(self, row: bytes) -> None:
        """Take a row out of its run.

        The jobs of a queue arrive in order, each in the empty stretch after the last one. So a part that no search has
        met is not split again, but shortened.
        """
        at = bisect_right(self._starts, row) - 1
        if at >= 0 and row < (run := self._runs[at]).stop:
            parts = [Run(run.start, row, run.end, run.used)] if run.used else []
            self._replace(at, at + 1, [*parts, Run(row + b"\0", run.stop, run.end, 0)])

    def _touching(self, start: bytes, stop: bytes) -> tuple[int, int]:
        """Return the slice of the runs that overlap or adjoin a range."""
        first = bisect_left(self._starts, start)
        if first and self._runs[first - 1].stop >= start:
            first -= 1
        return first, bisect_right(self._starts, stop)

    def _remember(self, start: bytes, stop: bytes, end: bytes, passed: int) -> None:
        first, last = self._touching(start, stop)
        if (first == last and not passed) or max(len(start), len(stop)) > BOUND_BYTES_MAX:
            return
        for run in self._runs[first:last]:
            start, stop, end = min(start, run.start), max(stop, run.stop), max(end, run.end)
        self._searches += 1
        self._replace(first, last, [Run(start, stop, end, self._searches)])

    def _replace(self, first: int, last: int, runs: list[Run]) -> None:
        kept = [run for run in runs if run.start < run.stop]
        self._runs[first:last] = kept
        self._starts[first:last] = [run.start for run in kept]
        if len(self._runs) > RUNS_MAX:
            uses = [run.used for run in self._runs]
            oldest = uses.index(min(uses))
            del self._runs[oldest], self._starts[oldest]
