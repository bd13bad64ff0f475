"""`ClusterClock`: the time of the nodes, which decide when a key expires. The gateway's own clock may be wrong."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final

from crdtkv.errors import CrdtkvError

#: How long the gateway relies on one reading of a node's time.
FRESH_S: Final = 1.0
#: How long a command that needs no node, such as `TIME`, waits for a reading, and how long none does after a failure.
PATIENCE_S: Final = 0.25
PAUSE_S: Final = 5.0


class ClusterClock:
    """The last reading of a node's time, plus the time since. Without a reading, it is the gateway's clock."""

    def __init__(self) -> None:
        self._reading_ms = 0
        self._monotonic_s = self._wall_s = self._paused_until_s = 0.0

    def set(self, reading_ms: int) -> None:
        """Record a node's Unix time. Below cluster version 3, nodes report 0."""
        self._reading_ms, self._monotonic_s, self._wall_s = reading_ms, time.monotonic(), time.time()

    async def try_reading(self, read: Callable[[], Awaitable[object]]) -> None:
        """Run a request that sets the clock, if one is due. In an outage, the last reading serves."""
        if self.is_stale and time.monotonic() >= self._paused_until_s:
            try:
                async with asyncio.timeout(PATIENCE_S):
                    await read()
            except (CrdtkvError, TimeoutError):
                self._paused_until_s = time.monotonic() + PAUSE_S

    @property
    def now_us(self) -> int:
        """The Unix time."""
        if not self._reading_ms:
            return int(1e6 * time.time())
        return 1000 * self._reading_ms + int(1e6 * (time.monotonic() - self._monotonic_s))

    @property
    def is_stale(self) -> bool:
        """Whether a new reading is due. Only the wall clock shows that the host was suspended."""
        return max(time.monotonic() - self._monotonic_s, time.time() - self._wall_s) >= FRESH_S
