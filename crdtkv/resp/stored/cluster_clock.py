"""`ClusterClock`: the time of the nodes, which decide when a key expires. The gateway's own clock may be wrong."""

import time
from typing import Final

#: How long the gateway relies on one reading of a node's time.
FRESH_S: Final = 1.0


class ClusterClock:
    """The last reading of a node's time, plus the time since. Without a reading, it is the gateway's clock."""

    def __init__(self) -> None:
        self._reading_ms = 0
        self._monotonic_s = self._wall_s = 0.0

    def set(self, reading_ms: int) -> None:
        """Record a node's Unix time. Below cluster version 3, nodes report 0."""
        self._reading_ms, self._monotonic_s, self._wall_s = reading_ms, time.monotonic(), time.time()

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
