"""`LeftoverSearch`: reads every entry once in half of the erasure deadline, and queues its `leftovers`.

Each token has its own moment in that period. Tokens are uniform, so the rate follows the size of the store, and the
only state is the time up to which the search is done.
"""

from typing import Final

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.traces import TRACED
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.pace import Job
from crdtkv.node.replica.horizons import Horizons
from crdtkv.node.tombstone_gc.upkeep.batches import Backlog
from crdtkv.node.tombstone_gc.upkeep.leftovers import Found, Leftovers
from crdtkv.ring.token import TOKEN_BITS, TOKEN_BYTES, bucket_in
from crdtkv.storage import rows
from crdtkv.storage.short_pages import scan_page
from crdtkv.storage.store import Store, size_of

#: The search rests until this share of the period is due, and at least for this long, which also spaces its saves.
REST_SHARE: Final = 1 / 1024
REST_MIN_MS: Final = 1000
#: Collections take long to parse, so pages are short.
PAGE_ROWS: Final = 32
PAGE_BYTES: Final = 64 * 1024
ROW_S: Final = 30e-6
#: Its hurry once a whole period is overdue.
HURRY_MAX: Final = 20


class LeftoverSearch(Scheduled):
    """The search of one node; there is none if `deadline_s` is 0."""

    def __init__(self, kernel: Kernel, store: Store, leftovers: Leftovers, horizons: Horizons, deadline_s: float):
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._leftovers = leftovers
        self._horizons = horizons
        self._period_ms = max(REST_MIN_MS, int(500 * deadline_s)) if deadline_s else 0
        self._rest_ms = max(REST_MIN_MS, int(REST_SHARE * self._period_ms))
        self._wait_ms = max(self._period_ms // 2, int(1000 * horizons.settle_s))
        self._saved_ms = int.from_bytes(store.get(rows.SEARCHED_UNTIL) or b"", "big")
        self._until_ms = self._saved_ms or kernel.step.now.wall_ms
        #: The row at which the search continues, empty while it rests; and the time up to which it goes.
        self._start = b""
        self._goal_ms = 0
        self._save_at_s = 0.0
        self._job = Job(kernel.step.pace, ROW_S)

    @property
    def backlog(self) -> Backlog:
        """The percentage of the store that is overdue, and for how long its first key has been."""
        if not self._period_ms or not self._cluster.features.barriers:
            return Backlog(0, 0.0)
        late_ms = max(0, self._step.now.wall_ms - self._until_ms - self._rest_ms)
        return Backlog(min(100, -(-100 * late_ms // self._period_ms)), late_ms / 1000)

    def next_timer(self) -> float | None:
        """Return when the next page is read; the end of a rest can wait for any step."""
        return self._job.due_at_s if self._start else None

    def run_due(self) -> None:
        """Read a page if one is due."""
        now = self._step.now
        if not self._period_ms:
            return
        if self._leftovers.obstacle or self._step.time.is_unsure:
            self._start = b""
            return
        if not self._start and abs(now.wall_ms - self._until_ms) >= self._rest_ms:
            self._begin(max(0, now.wall_ms))
        if self._start and self._job.takes_turn():
            self._job.hurry = max(1.0, HURRY_MAX * self.backlog.due / 100)
            self._read_page()
        is_time = self._saved_ms > 0 and now.monotonic_s >= self._save_at_s
        if self._until_ms != self._saved_ms and (is_time or self._store.has_writes):
            self._saved_ms, self._save_at_s = self._until_ms, now.monotonic_s + REST_MIN_MS / 1000
            self._store.put(rows.SEARCHED_UNTIL, max(0, self._until_ms).to_bytes(8, "big"))

    def _begin(self, now_ms: int) -> None:
        """Go on at the same token, however long the node was down and wherever its clock has jumped."""
        period_ms, late_ms = self._period_ms, now_ms - self._until_ms
        if late_ms < 0 or late_ms >= 2 * period_ms:
            self._until_ms = now_ms - late_ms % period_ms - (period_ms if late_ms > 0 else 0)
        self._goal_ms = min(now_ms, self._until_ms - self._until_ms % period_ms + period_ms)
        self._start = self._row_at(self._until_ms % period_ms)

    def _read_page(self) -> None:
        began_ms = self._until_ms - self._until_ms % self._period_ms
        stop = self._row_at(self._goal_ms - began_ms)
        page, is_end = scan_page(self._store, self._start, stop, PAGE_ROWS, 1, PAGE_BYTES)
        self._job.charge(len(page) + 1, size_of(page))
        for row, encoded in page:
            storage_key = rows.storage_key_in(row)
            token = int.from_bytes(storage_key[:TOKEN_BYTES], "big")
            self._start, self._until_ms = row + b"\0", began_ms + (token * self._period_ms >> TOKEN_BITS)
            found = self._leftovers.find(storage_key, encoded, self._step.now.wall_ms)
            if found is not None and not self._is_collected_in_time(found):
                self._leftovers.add(found, self._wait_ms)
        if is_end:
            self._start, self._until_ms = b"", self._goal_ms

    def _row_at(self, offset_ms: int) -> bytes:
        if offset_ms == self._period_ms:
            return rows.DATA_RANGE[1]
        return rows.data_row(((offset_ms << TOKEN_BITS) // self._period_ms).to_bytes(TOKEN_BYTES, "big"))

    def _is_collected_in_time(self, found: Found) -> bool:
        if found.entry.type_tag in TRACED:  # traces outlive a new write, which begins another grace period
            return False
        end = found.entry.expires_at
        is_dead = end is not None and wall_ms_of(end) <= self._step.now.wall_ms
        return is_dead and self._horizons.grace_ms(bucket_in(found.storage_key).decode()) < 2 * self._period_ms
