"""`SimGauge`: when a simulated disk makes reads and writes wait; see `storage.gauge.Gauge`.

In a plan without an entry cache, half of all reads are cold. So they are while a fault slows the disk down, and then
the store also stalls at times. Whether a row is cold is drawn anew each time, because the core must not rely on it.
"""

from random import Random

from crdtkv.sim.world.disk import SimDisk
from crdtkv.sim.world.environment import Environment

#: The longest time that a store stays stalled, or not stalled, before that is drawn again.
PHASE_MAX_S = 0.3


class SimGauge:
    """The gauge of one disk. It has a random generator of its own, so that it does not change other draws."""

    def __init__(self, disk: SimDisk, environment: Environment, node: str) -> None:
        self._disk = disk
        self._environment = environment
        self._random = Random(f"gauge {environment.plan.seed} {node}")
        self._is_stalled = False
        self._phase_ends_s = 0.0
        self._slow_reads_end_s = 0.0

    @property
    def has_slow_reads(self) -> bool:
        """Whether a read that a fault has slowed down is still in progress; it can outlast the fault."""
        return self._environment.now < self._slow_reads_end_s

    @property
    def is_slow(self) -> bool:
        """See `Gauge.is_slow`."""
        return self._disk.slowness > 1 or not self._environment.plan.shape.entry_cache_mib

    def is_cold(self, row: bytes) -> bool:
        """See `Gauge.is_cold`."""
        return self._random.random() < 0.5

    def is_stalled(self) -> bool:
        """See `Gauge.is_stalled`."""
        if self._disk.slowness <= 1:
            return False
        if self._environment.now >= self._phase_ends_s:
            self._phase_ends_s = self._environment.now + self._random.uniform(0, PHASE_MAX_S)
            self._is_stalled = self._random.random() < 0.5
        return self._is_stalled

    def page_rows(self, limit: int) -> int:
        """See `Gauge.page_rows`."""
        return min(limit, self._random.randint(2, 6)) if self.is_slow else limit

    def delay_s(self) -> float:
        """Return how long half of a read takes."""
        delay_s = self._random.uniform(0, self._environment.network.weather.fsync_max_s * self._disk.slowness)
        if self._disk.slowness > 1:
            self._slow_reads_end_s = max(self._slow_reads_end_s, self._environment.now + delay_s)
        return delay_s
