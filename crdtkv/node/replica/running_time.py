"""`RunningTime`: for how long the processes of one disk have run, by their monotonic clocks.

It never advances faster than real time, whatever the wall clock does. So it proves that a time to live has passed.
A restart loses the downtime and what was not saved, which only delays such a proof.

A sole node, such as an embedded store, may be down nearly always. It has no better witness than its own last run, so it
also accepts a wall time that both runs have reached. One start with a wrong clock thus still destroys nothing.
"""

from typing import Final

from crdtkv.node.kernel.kernel import Kernel
from crdtkv.storage import rows
from crdtkv.storage.store import Store

#: The time is saved whenever this part of the present run is unsaved, so that short runs count too.
_UNSAVED_SHARE: Final = 0.25


class RunningTime:
    """The running time of one disk."""

    def __init__(self, kernel: Kernel, store: Store) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._started_ms = self._save_at_ms = int.from_bytes(store.get(rows.RUNNING_TIME) or b"", "big")
        self._offset_ms = self._started_ms - int(1000 * kernel.step.now.monotonic_s)
        self._reached_ms = min(int.from_bytes(store.get(rows.RAN_UNTIL) or b"", "big"), kernel.step.now.wall_ms)

    @property
    def now_ms(self) -> int:
        """The running time in milliseconds."""
        return self._offset_ms + int(1000 * self._step.now.monotonic_s)

    def has_passed(self, expires_ms: int, ends_ms: int) -> bool:
        """Return whether a time to live is over that ends at a wall time, and at a running time."""
        return ends_ms <= self.now_ms or (expires_ms <= self._reached_ms and self._cluster.is_sole)

    def save(self, every_ms: int) -> None:
        """Write the time in the store's current batch, unless that was done lately."""
        now_ms = self.now_ms
        if now_ms >= self._save_at_ms:
            self._save_at_ms = now_ms + min(every_ms, 1 + int(_UNSAVED_SHARE * (now_ms - self._started_ms)))
            self._store.put(rows.RUNNING_TIME, now_ms.to_bytes(8, "big"))
            if self._cluster.features.barriers and not self._step.time.on_trial_ms:
                self._store.put(rows.RAN_UNTIL, max(0, self._step.now.wall_ms).to_bytes(8, "big"))
