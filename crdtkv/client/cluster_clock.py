"""`ClusterClock`: the nodes' agreed time, as a client knows it. The clock of the client's machine may be wrong.

A node tells its time in every heartbeat, the first of which precedes its first answer. The clock takes the median of
the nodes that it has heard lately, and carries it forward by the monotonic clock plus the time spent in suspension.
So setting the machine's clock does not move it, and it runs on in an outage and after its client is closed.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from crdtkv.runtime import clock, suspension

#: A node counts until it has missed two heartbeats. Of more nodes than `NODES_MAX`, those heard last count.
COUNTS_FOR_S: Final = 6.0
NODES_MAX: Final = 9


class _Reading(NamedTuple):
    at_s: float
    ahead_s: float


class ClusterClock:
    """The clock of one client; any thread may read it. Unless it `is_known`, it shows the machine's time."""

    def __init__(self) -> None:
        self._read: Callable[[], float] | None = None
        self._readings: dict[str, _Reading] = {}
        self._is_sure = False

    @property
    def is_known(self) -> bool:
        """Whether a node has told its time. Those before release 0.6.0 have to be asked (`internal.clock_of`)."""
        return self._read is not None

    def now_s(self) -> float:
        """Return the Unix time."""
        return (self._read or clock.wall_s)()

    def follow(self, read: Callable[[], float]) -> None:
        """Take the time from a function, as for nodes in this process."""
        self._read = read

    def heard(self, node: str, time_s: float, is_sure: bool = True) -> None:
        """Take a node's present time. One that still waits for a witness counts only until any node `is_sure`."""
        if self._is_sure and not is_sure:
            return
        if is_sure and not self._is_sure:
            self._is_sure, self._readings = True, {}
        at_s = _steady_s()
        self._readings.pop(node, None)
        self._readings[node] = _Reading(at_s, time_s - at_s)
        last = [*self._readings.items()][-NODES_MAX:]
        self._readings = {name: one for name, one in last if at_s - one.at_s < COUNTS_FOR_S}
        aheads_s = sorted(one.ahead_s for one in self._readings.values())
        ahead_s = aheads_s[(len(aheads_s) - 1) // 2]  # the earlier of two expires nothing too soon
        self.follow(lambda: _steady_s() + ahead_s)


def _steady_s() -> float:
    return clock.monotonic_s() + suspension.slept_s()
