"""`Requeueing`: walks all notes of tombstones when the queue (`replica.tombstone_queue`) would not lead to them.

That happens once at cluster version 5, because earlier notes have no rows in the queue. It happens again if the time
goes back: notes that a fast clock has dated would not become due for as long as it was ahead, so they are dated anew.
The position of the walk is stored with its rows.
"""

from typing import Final

from crdtkv.encoding import cbor
from crdtkv.node.kernel.events import AMPLE
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.pace import Job
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.store import Store

PAGE_ROWS: Final = 250
ROW_S: Final = 30e-6
RETRY_S: Final = 0.1
#: Below the free-space floor, the new rows must not use up the reserve before collection begins to remove them.
FULL_DISK_PAUSE_S: Final = 1.0


class Requeueing(Scheduled):
    """The walks of one node. A note may be up to twice `slack_s` ahead of the clock without causing one."""

    def __init__(self, kernel: Kernel, store: Store, entries: StoredEntries, slack_s: float) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._entries = entries
        self._tombstones = entries.tombstones
        self._slack_ms = int(1000 * slack_s)
        self._job = Job(kernel.step.pace, ROW_S)
        #: No note has a later time.
        self._bound_ms = 0
        #: The storage key after which the walk continues; None if there is no walk.
        self._after: bytes | None = None
        stored = store.get(rows.REQUEUEING)
        if stored is not None:
            self._bound_ms, self._after = cbor.decode(stored)
            self._tombstones.is_queueing = True

    def next_timer(self) -> float | None:
        """Return when the walk continues."""
        return None if self._after is None else self._job.due_at_s

    def run_due(self) -> None:
        """Begin or continue a walk; called after everything that may write a note."""
        now, tombstones = self._step.now, self._tombstones
        if not tombstones.is_queueing:
            if self._cluster.features.barriers:
                self._begin()
        elif now.wall_ms < self._bound_ms - 2 * self._slack_ms and not self._step.time.is_pending:
            self._begin()
        if self._after is not None and self._job.takes_turn():
            self._walk(self._after)
        if tombstones.latest_ms > self._bound_ms:
            self._bound_ms = tombstones.latest_ms + self._slack_ms
            self._save()

    def _begin(self) -> None:
        self._tombstones.is_queueing = True
        self._after = b"" if len(self._tombstones) else None
        self._bound_ms = self._tombstones.latest_ms = self._step.now.wall_ms
        self._save()

    def _walk(self, after: bytes) -> None:
        entries, now = self._entries, self._step.now
        has_room = entries.has_disk_space or entries.reserve.left == AMPLE
        if not has_room or entries.is_stalled or self._step.time.is_pending:
            self._job.rest(RETRY_S)
            return
        page, is_last = self._tombstones.behind(after, page_rows(self._store, self._job.rows(PAGE_ROWS)))
        self._job.charge(len(page))
        if not entries.has_disk_space:
            self._job.rest(FULL_DISK_PAUSE_S * len(page) / PAGE_ROWS)
        for storage_key, noted in page:
            dated = noted._replace(noted_ms=min(noted.noted_ms, now.wall_ms), shown_ms=min(noted.shown_ms, now.wall_ms))
            if dated != noted or not noted.is_queued:
                self._tombstones.rewrite(storage_key, noted, dated)
        self._after = None if is_last else page[-1][0]
        self._save()

    def _save(self) -> None:
        self._store.put(rows.REQUEUEING, cbor.encode([self._bound_ms, self._after]))
