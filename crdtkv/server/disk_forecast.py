"""`DiskForecast`: when a node will refuse writes if its disk goes on filling as it has.

*Headroom* is the space left for writes, plus the blob garbage that a compaction would free. Compactions, backups and
daily cycles take space and give it back, so only the most headroom of each period counts. A disk is filling if that has
fallen over four periods in a row, and the smallest fall is its rate: a single import is no trend. Periods of 1 to 24
hours are tried, and each looks ahead twice as far as it has looked back, so a busy morning predicts nothing about next
week.

Hours are those in which the node ran, so no wall clock is involved. They are kept in a file, to survive restarts.
"""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable, Sequence
from itertools import pairwise
from pathlib import Path

from crdtkv.storage.files import write_whole

FILE_NAME = "headroom.txt"
HOUR_S = 3600
SAMPLE_EVERY_S = 10.0
PERIODS = 4
PERIOD_HOURS_MAX = 24
PERIODS_AHEAD = 2 * PERIODS

log = logging.getLogger("crdtkv.node")


def hours_left(hourly: Sequence[int], headroom: int) -> float | None:
    """Return when `headroom` will be used up, given the most of each past hour; None if that is not foreseeable."""
    forecasts = []
    for hours in range(1, len(hourly) // PERIODS + 1):
        past = hourly[-PERIODS * hours :]
        peaks = [max(past[first : first + hours]) for first in range(0, len(past), hours)]
        fall = min(earlier - later for earlier, later in pairwise(peaks))
        if headroom < min(peaks[-1], PERIODS_AHEAD * fall) and fall > 0:
            forecasts.append(hours * max(headroom, 0) / fall)
    return min(forecasts, default=None)


class DiskForecast:
    """The forecast for one data directory. It never stops a node, so errors of its file are only logged."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / FILE_NAME
        self._hourly = deque(self._read(), maxlen=PERIODS * PERIOD_HOURS_MAX)
        #: The times and headrooms of the last 60 minutes.
        self._recent: deque[tuple[float, int]] = deque()
        self._hour_ends_s = 0.0
        #: None if the disk is not foreseen to fill.
        self.full_in_s: int | None = None

    async def run(self, headroom: Callable[[], int | None]) -> None:
        """Take samples until cancelled."""
        while True:
            if self.sample(headroom(), time.monotonic()):
                await asyncio.to_thread(self.save)
            await asyncio.sleep(SAMPLE_EVERY_S)

    def sample(self, headroom: int | None, now_s: float) -> bool:
        """Update the forecast; return whether there is a new hour to `save`.

        The time of samples without `headroom` is left out, so that its growth counts as a single step.
        """
        if headroom is None:
            self._recent.clear()
            self.full_in_s = None
            return False
        is_new_hour = bool(self._recent) and now_s >= self._hour_ends_s
        if is_new_hour:
            self._hourly.append(self._recent_peak())
        if is_new_hour or not self._recent:
            self._hour_ends_s = now_s + HOUR_S
        self._recent.append((now_s, headroom))
        while self._recent[0][0] <= now_s - HOUR_S:
            self._recent.popleft()
        hours = hours_left([*self._hourly], self._recent_peak())
        self.full_in_s = None if hours is None else round(hours * HOUR_S)
        return is_new_hour

    def save(self) -> None:
        """Write the past hours to the file; blocks."""
        try:
            write_whole(self._path, "".join(f"{headroom}\n" for headroom in self._hourly))
        except OSError as error:
            log.warning("%s cannot be written: %s", self._path, error.strerror)

    def _recent_peak(self) -> int:
        return max(headroom for _, headroom in self._recent)

    def _read(self) -> list[int]:
        try:
            return [int(line) for line in self._path.read_bytes().split()]
        except FileNotFoundError:
            return []
        except (OSError, ValueError) as error:
            log.warning("%s cannot be read, so the disk forecast starts over: %s", self._path, error)
            return []
