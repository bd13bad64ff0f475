"""`RunningTime`: for how long the processes of one disk have run, by their monotonic clocks.

It never advances faster than real time, whatever the wall clock does. So it proves that a time to live has passed.
A restart loses what was not saved, which only delays such a proof.
"""

from crdtkv.node.kernel.step import Step
from crdtkv.storage import rows
from crdtkv.storage.store import Store


class RunningTime:
    """The running time of one store."""

    def __init__(self, store: Store, step: Step) -> None:
        self._store = store
        self._step = step
        self._saved_ms = int.from_bytes(store.get(rows.RUNNING_TIME) or b"", "big")
        self._offset_ms = self._saved_ms - int(1000 * step.now.monotonic_s)

    @property
    def now_ms(self) -> int:
        """The running time in milliseconds."""
        return self._offset_ms + int(1000 * self._step.now.monotonic_s)

    def save(self, every_ms: int) -> None:
        """Write the time in the store's current batch, unless that was done lately."""
        if self.now_ms - self._saved_ms >= every_ms:
            self._saved_ms = self.now_ms
            self._store.put(rows.RUNNING_TIME, self._saved_ms.to_bytes(8, "big"))
