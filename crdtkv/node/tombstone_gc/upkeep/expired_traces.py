"""`ExpiredTraces`: turns the expired slots and `lww` versions of this node into traces, which `Pruning` removes.

That is final, so the time to live must have really passed (`replica.expiry_windows`), and by the wall clock a
margin ago, so that no reader sees a difference. No other node is asked: only its own actor can renew a slot, and
nothing renews a version of a field.
"""

from functools import partial

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.deltas import VOID
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.traces import expiring_writes
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.expiry_windows import Window
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.upkeep.batches import BATCH, BATCH_BYTES, Backlog, Rule, Upkeep


class ExpiredTraces(Rule):
    """The voiding of one node."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep) -> None:
        super().__init__(kernel, replica, upkeep)
        self._queue = replica.entries.expiring
        self._windows = replica.entries.windows
        self._is_held = False

    def is_behind(self) -> bool:
        """See `Rule.is_behind`."""
        return self._windows.is_in_pass and not self._is_held

    def begin_batch(self) -> None:
        """Begin with the windows that are over."""
        queue = self._queue
        until_ms = self._step.now.wall_ms - queue.margin_ms
        self._is_held = self._windows.first_ms > until_ms or not self._upkeep.may_write
        if not self._is_held:
            running_ms = queue.running.now_ms
            over = [window for window in self._windows.due(until_ms, BATCH) if window.ends_ms <= running_ms]
            self.backlog = Backlog(len(over), (until_ms - over[0].until_ms) / 1000 if over else 0.0)
            if over:
                self._upkeep.begin([window.storage_key for window in over], partial(self._void_all, over))
        if self._windows.first_ms and not self._windows.is_empty:
            queue.running.save(queue.margin_ms)

    def _void_all(self, over: list[Window]) -> None:
        by_key: dict[bytes, list[Window]] = {}
        for window in over:
            # The batch may have waited for the disk, while the clock was set back.
            if window.until_ms <= self._step.now.wall_ms and self._windows.is_current(window):
                by_key.setdefault(window.storage_key, []).append(window)
        size_bytes = 0
        for storage_key, windows in by_key.items():
            if size_bytes >= BATCH_BYTES:
                self._windows.again_from(windows[0])
                break
            if self._upkeep.is_in_use(storage_key):
                continue
            entry = self._replica.entries.get(storage_key) if self._upkeep.serves(storage_key) else None
            if entry is not None:
                size_bytes += entry.size
                self._void(storage_key, entry, windows)
            for window in windows:
                self._windows.remove(window)

    def _void(self, storage_key: bytes, entry: Entry, windows: list[Window]) -> None:
        actor = self._replica.write_actor.name_for(storage_key, entry.context)
        dots = [
            dot
            for dot, expires_at in expiring_writes(entry, actor).items()
            if any(self._windows.covers(window, dot, expires_at) for window in windows)
        ]
        if not dots:
            return
        self._step.stats.count("entries_voided")
        self._upkeep.make(storage_key, VOID, CausalContext(cloud=dots))
        after = self._replica.entries.get(storage_key)
        if after is not None and after.expires_at != entry.expires_at:
            self._queue.outlived(storage_key, after)
