"""`TracedKeys`: the work of pruning (`tombstone_gc.upkeep.pruning`).

`changed` has the large collections that may have new traces. All changes of a key within one margin share a row, which
is written without a read. `waits` has the keys whose removals wait for their proof.

Before cluster version 5 the same rows are kept in memory. A key that a restart or a full queue then leaves out is noted
again at its next removal.
"""

from typing import Final

from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.due_rows import DueRows, Item, KeyedRows
from crdtkv.node.replica.expiry_queue import ExpiryQueue
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.store import Store, scan_all

#: A queue in memory takes no further key while so many are due.
IN_MEMORY_MAX: Final = 10_000


class TracedKeys:
    """The two queues of one node."""

    def __init__(self, kernel: Kernel, store: Store, expiring: ExpiryQueue) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._expiring = expiring
        self._memory = None if kernel.cluster.features.barriers else MemoryStore()
        self.changed = DueRows(self._memory or store, rows.CHANGED)
        self.waits = KeyedRows(self._memory or store, rows.WAITS)
        started_ms = max(kernel.step.now.wall_ms, self.changed.latest_ms(), self.waits.latest_ms())
        self._offset_ms = started_ms - int(1000 * kernel.step.now.monotonic_s)

    @property
    def now_ms(self) -> int:
        """The time of both queues: wall time without jumps, by which all rows of earlier runs are due."""
        return self._offset_ms + int(1000 * self._step.now.monotonic_s)

    def has_room_in(self, queue: DueRows) -> bool:
        """Return whether one of the queues takes another key."""
        return self._memory is None or (self._cluster.features.upkeep and queue.due < IN_MEMORY_MAX)

    def note(self, storage_key: bytes) -> None:
        """Note that an entry has changed. Its token spreads the rows over the margin."""
        if self.has_room_in(self.changed):
            next_ms = self.now_ms + 1
            wait_ms = (int.from_bytes(storage_key[:4], "big") - next_ms) % self._expiring.margin_ms
            self.changed.put(Item(next_ms + wait_ms, storage_key, b""))

    def flush(self) -> None:
        """Apply the writes to the rows in memory; move these to the disk once the cluster version allows."""
        memory = self._memory
        if memory is None:
            return
        memory.commit()
        memory.sync()
        if self._cluster.features.barriers:
            for row, value in scan_all(memory, *rows.EXPIRY_RANGE):
                self._store.put(row, value)
            self._memory = None
            self.changed.store = self.waits.store = self._store
