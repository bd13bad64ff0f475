"""`Outbox`: the writes of this node that other data centers have not confirmed yet.

A row `(outbox_seq → storage key)` is stored in the same atomic batch as its write. The publisher reads the key's entry
when it sends, so a hot key that is written often is sent rarely. A row is deleted when every other data center has
confirmed it end to end; acknowledgements of the stream do not count. So no loss, wipe or rewind of a stream loses a
write: its row is still here, and `republish_lost` sends it again.

Invariant: while a row exists and has been sent, its key was not written here since it was first sent. A later write
replaces the row by one with a new number. Hence a confirmation of `outbox_seq` covers all earlier writes of this node.

Numbers are never reused, also not after a crash: they are reserved in blocks, durably, before they are used.

Bound: at `rows_max` rows, or `bytes_max` of memory, the outbox gives up on the data center that has confirmed least: it
marks that one for a comparison (`comparison_marks`), durably, and drops what only that one has not confirmed, the
oldest rows first. So the rows of other data centers stay, and the newest ones of all.

While the cluster is archived, a row also waits for `ARCHIVE`, which the stream's acknowledgement confirms. Until then a
later write does not replace it, so the oldest such row tells up to when all writes were published (`archive_feed`).

Rows are linked in the order of their numbers, and each data center has its positions in that list. So nothing that runs
periodically depends on the number of rows.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from itertools import islice

from crdtkv.causality.context import CausalContext
from crdtkv.node.replica.comparison_marks import GIVE, ComparisonMarks
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all

#: No data center can have this name.
ARCHIVE = "_archive"
_NUMBERS_BLOCK = 1 << 20
#: How many rows are looked at for a batch, as a multiple of its size, where rows of other data centers are among them.
_LOOKED_AT = 4
#: The most rows of a full outbox that are given up at a time.
_GIVEN_UP_MAX = 10_000
#: The memory of a row beyond its key.
ROW_BYTES = 500
#: By how often a row was lost: how much longer it waits to be sent again. A full data center declines it every time.
_RESEND_PAUSES_S = (0.0, 0.0, 0.0, 5.0, 15.0, 30.0, 60.0, 120.0, 300.0)
#: Up to so many unconfirmed rows do not wait: they cost little, and a rewound stream skips several messages in a row.
FEW_ROWS = 512
#: How many rows one search for lost ones looks at.
SEARCHED_ROWS = 16_384
#: A lag may be overstated by this share of its peak. A week then takes a few hundred periods.
_LAG_PRECISION = 1 / 16


class OutboxRow:
    """One row in memory. `sent_at` is when it was last sent, None if it was certainly never sent.

    Unless it `is_sent_once`, a confirmation may be of an earlier message. Until it is sent, `basis` may be the context
    that a large entry had before the row's first write.
    """

    __slots__ = (
        "basis",
        "is_sent_once",
        "losses",
        "newer",
        "older",
        "outbox_seq",
        "recorded_at",
        "sent_at",
        "storage_key",
        "waiting_for",
    )

    def __init__(self, outbox_seq: int, storage_key: bytes, recorded_at: float, waiting_for: tuple[str, ...]) -> None:
        self.outbox_seq = outbox_seq
        self.storage_key = storage_key
        self.recorded_at = recorded_at
        self.sent_at: float | None = None
        self.is_sent_once = False
        self.basis: CausalContext | None = None
        self.losses = 0
        self.waiting_for = waiting_for
        self.older: OutboxRow | None = None
        self.newer: OutboxRow | None = None


class _Unconfirmed:
    """The rows that wait for one data center."""

    def __init__(self, datacenter: str) -> None:
        self.datacenter = datacenter
        self.count = 0
        self.oldest: OutboxRow | None = None
        #: Where the search for lost rows continues; None if it starts over.
        self.unsearched: OutboxRow | None = None
        #: The rows after the last confirmed one, also replaced ones, in periods: the last number and the first time.
        self.periods: deque[tuple[int, float]] = deque()

    def add(self, row: OutboxRow, replaces: bool) -> None:
        """Count the newest row, which `replaces` one that this data center had not confirmed."""
        periods, began_s = self.periods, row.recorded_at
        if not self.count and not replaces:
            periods.clear()
        if periods and began_s - periods[-1][1] <= _LAG_PRECISION * (began_s - periods[0][1]):
            began_s = periods.pop()[1]
        periods.append((row.outbox_seq, began_s))
        self.count += 1
        if self.oldest is None:
            self.oldest = row

    def remove(self, row: OutboxRow) -> None:
        """Stop counting a row that is still linked. `oldest` passes each row of the outbox at most once."""
        self.count -= 1
        if not self.count:
            self.oldest = self.unsearched = None
        elif row is self.oldest:
            newer = row.newer
            while newer is not None and self.datacenter not in newer.waiting_for:
                newer = newer.newer
            self.oldest = newer


@lru_cache(maxsize=1024)
def _without(datacenters: tuple[str, ...], datacenter: str) -> tuple[str, ...]:
    """Return the other data centers; cached, so that rows share the tuple."""
    return tuple([name for name in datacenters if name != datacenter])


@lru_cache(maxsize=1024)
def _with_archive(datacenters: tuple[str, ...]) -> tuple[str, ...]:
    return (*datacenters, ARCHIVE)


def _nothing() -> None:
    """Ignore a write that no archive will get."""


class Outbox:
    """The rows of one node. Times are the caller's monotonic seconds."""

    def __init__(
        self,
        store: Store,
        marks: ComparisonMarks,
        rows_max: int,
        now: float,
        holders: Callable[[bytes], tuple[str, ...]] | None = None,
        bytes_max: int = 1 << 62,
    ) -> None:
        """Load the stored rows; `marks` knows the other data centers, `holders` returns those that hold a storage key.

        Without `holders` all of them hold all keys.
        """
        self._holders = holders or self._every_peer
        self._store = store
        self._marks = marks
        self._peers = marks.peers
        self._rows_max = rows_max
        self._bytes_max = bytes_max
        self._bytes = 0
        #: How often rows were dropped at the bound.
        self.overflows = 0
        self._unconfirmed = {datacenter: _Unconfirmed(datacenter) for datacenter in self._peers}
        self._last: OutboxRow | None = None
        self._rows: dict[int, OutboxRow] = {}
        self._newest: dict[bytes, int] = {}
        self._queued: dict[int, None] = {}
        self._aside: dict[int, None] = {}
        numbers = store.get(rows.OUTBOX_NUMBERS)
        # The unused numbers of the last block are skipped.
        self._next_number = self._reserved = int.from_bytes(numbers, "big") if numbers else 1
        self._first_of_run = self._next_number
        #: Whether this process has made a write.
        self.has_recorded = False
        self.is_archived = False
        #: Called for a write that may never reach the stream.
        self.missed: Callable[[], None] = _nothing
        self._load(now)

    def __len__(self) -> int:
        return len(self._rows)

    def follow(self, peers: Sequence[str]) -> None:
        """Wait for other data centers from now on, in the store's current batch.

        Rows that only a removed one had not confirmed are deleted. No row waits for one that is new: it is marked for a
        comparison.
        """
        for gone in [
            datacenter for datacenter in self._unconfirmed if datacenter not in peers and datacenter != ARCHIVE
        ]:
            self._drop_oldest(gone, len(self._rows))
            del self._unconfirmed[gone]
        self._peers = tuple(peers)
        for datacenter in peers:
            self._unconfirmed.setdefault(datacenter, _Unconfirmed(datacenter))

    def follow_buckets(self) -> None:
        """Stop waiting for data centers that no longer get a row's key, and queue withheld rows again."""
        for outbox_seq, row in list(self._rows.items()):
            for gone in sorted(set(row.waiting_for).difference(self._holders(row.storage_key), [ARCHIVE])):
                self._confirmed(row, gone)
            if row.waiting_for and row.sent_at is None and outbox_seq not in self._aside:
                self._queued[outbox_seq] = None

    def set_archived(self, is_archived: bool) -> None:
        """Let later rows wait for `ARCHIVE`, or none any more, in the store's current batch."""
        if is_archived and not self.is_archived:
            self._unconfirmed[ARCHIVE] = _Unconfirmed(ARCHIVE)
            self.archived([])
        elif self.is_archived and not is_archived:
            self._drop_oldest(ARCHIVE, len(self._rows))
            del self._unconfirmed[ARCHIVE]
            self._store.delete(rows.UNARCHIVED_FROM)
        self.is_archived = is_archived

    def archived(self, outbox_seqs: Iterable[int]) -> None:
        """Note that the stream has taken these rows."""
        self.confirm(ARCHIVE, outbox_seqs)
        oldest = self._unconfirmed[ARCHIVE].oldest
        first = self._next_number if oldest is None else oldest.outbox_seq
        self._store.put(rows.UNARCHIVED_FROM, first.to_bytes(8, "big"))

    def leave_unarchived(self, outbox_seq: int) -> None:
        """Stop waiting for `ARCHIVE` with a row that cannot be sent."""
        row = self._rows[outbox_seq]
        if ARCHIVE in row.waiting_for:
            self._confirmed(row, ARCHIVE)
            self.missed()

    def unarchived_for_s(self, now: float) -> float | None:
        """Return the age of the oldest write that the stream has not taken; None if it precedes this process."""
        oldest = self._unconfirmed[ARCHIVE].oldest
        if oldest is None:
            return 0.0
        return None if oldest.outbox_seq < self._first_of_run else now - oldest.recorded_at

    def _every_peer(self, _: bytes) -> tuple[str, ...]:
        return self._peers

    @property
    def queued(self) -> int:
        """The number of rows that wait to be sent."""
        return len(self._queued)

    def has_row(self, storage_key: bytes) -> bool:
        """Return whether a key has a row."""
        return storage_key in self._newest

    def waits_with(self, storage_key: bytes) -> bool:
        """Return whether a key has a row, or may have had one that was dropped."""
        if storage_key in self._newest:
            return True
        return bool(self._marks) and any(self._marks.kind(holder) for holder in self._holders(storage_key))

    def record(self, storage_key: bytes, now: float, basis: CausalContext | None = None) -> None:
        """Record, in the store's current batch, that a key was written here. Without a `basis`, all may be new."""
        holders = self._holders(storage_key) if self._peers else ()
        self.has_recorded = True
        if self.is_archived:
            holders = _with_archive(holders)
        if not holders:
            return
        earlier = self._newest.get(storage_key)
        owed: tuple[str, ...] = ()
        if earlier is not None:
            row = self._rows[earlier]
            if row.sent_at is None and earlier in self._queued and len(row.waiting_for) == len(holders):
                if basis is None:
                    row.basis = None
                return  # never sent: the row will carry this write, too
            owed = row.waiting_for
            self._replace(row)
        while len(self._rows) >= self._rows_max:
            self._give_up()
        for _ in self._unconfirmed:  # not `while`: after a restart with a lower budget, that could take seconds
            if self._bytes >= self._bytes_max:
                self._give_up()
        outbox_seq = self._take_number()
        self._store.put(rows.outbox_row(outbox_seq), storage_key)
        self._add(outbox_seq, storage_key, now, holders, owed).basis = basis if self.is_archived else None

    def take_basis(self, outbox_seq: int) -> CausalContext | None:
        """Return the basis of a row that is being sent; a row that is sent again has none."""
        row = self._rows[outbox_seq]
        basis, row.basis = row.basis, None
        return basis

    def next_batch(self, limit: int, now: float, resting: frozenset[bytes] = frozenset()) -> list[tuple[int, bytes]]:
        """Take up to `limit` rows to send as `(outbox_seq, storage key)`, the oldest first; they count as sent.

        The same data centers hold the keys of all of them. Rows of resting keys stay in the queue.
        """
        batch: list[tuple[int, bytes]] = []
        holders: Sequence[str] = ()
        for number, outbox_seq in enumerate(self._queued):
            if len(batch) >= limit or (batch and number >= _LOOKED_AT * limit):
                break
            row = self._rows[outbox_seq]
            if row.storage_key in resting:
                continue
            if not batch:
                holders = self._holders(row.storage_key)
            elif self._holders(row.storage_key) != holders:
                continue
            row.is_sent_once, row.sent_at = row.sent_at is None, now
            batch.append((outbox_seq, row.storage_key))
        for outbox_seq, _ in batch:
            del self._queued[outbox_seq]
        return batch

    def upcoming_rows(self, limit: int, resting: frozenset[bytes]) -> list[bytes]:
        """Return the data rows that the next batch probably reads."""
        keys = [self._rows[outbox_seq].storage_key for outbox_seq in islice(self._queued, limit)]
        return [rows.data_row(key) for key in keys if key not in resting]

    def give_back(self, outbox_seqs: Iterable[int]) -> None:
        """Queue rows again that could not be sent."""
        for outbox_seq in outbox_seqs:
            if outbox_seq in self._rows:
                self._queued[outbox_seq] = None

    def withhold(self, outbox_seq: int) -> None:
        """Keep a row without sending it, until the next start or the next write of its key."""
        self._queued.pop(outbox_seq, None)
        self._rows[outbox_seq].sent_at = None
        self.leave_unarchived(outbox_seq)

    def abandon(self, storage_key: bytes) -> None:
        """Delete the row of a key, if it has one, because other nodes will give its entry to the other data centers."""
        if storage_key in self._newest:
            self._forget(self._newest[storage_key])
            self.missed()

    def set_aside(self, outbox_seq: int) -> None:
        """Set aside a row whose entry is too large to be sent; the next write of its key replaces it."""
        self._aside[outbox_seq] = None
        self.withhold(outbox_seq)

    def set_aside_keys(self, limit: int) -> list[bytes]:
        """Return the storage keys of the first rows that were set aside."""
        return [self._rows[outbox_seq].storage_key for outbox_seq in islice(self._aside, limit)]

    def confirm(self, datacenter: str, outbox_seqs: Iterable[int]) -> float | None:
        """Note that a data center has these rows durably; delete rows that all data centers have confirmed.

        Return when they were sent, None if that is not known.
        """
        sent_at: float | None = None
        unconfirmed = self._unconfirmed.get(datacenter)
        for outbox_seq in outbox_seqs:
            while unconfirmed is not None and unconfirmed.periods and outbox_seq >= unconfirmed.periods[0][0]:
                unconfirmed.periods.popleft()
            row = self._rows.get(outbox_seq)
            if row is not None and row.sent_at is not None and datacenter in row.waiting_for:
                sent_at = row.sent_at if row.is_sent_once else None
                self._confirmed(row, datacenter)
        return sent_at

    def republish_lost(self, datacenter: str, sent_before: float) -> int:
        """Queue rows again that `datacenter` has not confirmed and that were sent before a time; return their number.

        To be called when the data center's consumer has no undelivered messages. A call looks at `SEARCHED_ROWS`, and
        the next one continues behind them.
        """
        unconfirmed = self._unconfirmed.get(datacenter)
        if unconfirmed is None:
            return 0
        are_few, queued = unconfirmed.count <= FEW_ROWS, len(self._queued)
        row = unconfirmed.unsearched or unconfirmed.oldest
        for _ in range(SEARCHED_ROWS):
            if row is None:
                break
            if (
                row.sent_at is not None
                and row.sent_at + _RESEND_PAUSES_S[0 if are_few else row.losses] < sent_before
                and datacenter in row.waiting_for
                and row.outbox_seq not in self._queued
            ):
                row.losses = min(row.losses + 1, len(_RESEND_PAUSES_S) - 1)
                self._queued[row.outbox_seq] = None
            row = row.newer
        unconfirmed.unsearched = row
        return len(self._queued) - queued

    def lag(self, datacenter: str, now: float) -> tuple[int, float]:
        """Return the number of rows that a data center has not confirmed, and `behind_s`."""
        return self._unconfirmed[datacenter].count, self.behind_s(datacenter, now)

    def behind_s(self, datacenter: str, now: float) -> float:
        """Return how long a data center has left a write unconfirmed, even if later writes keep replacing its row."""
        unconfirmed = self._unconfirmed.get(datacenter)
        if unconfirmed is None or unconfirmed.oldest is None:
            return 0.0
        return now - min(unconfirmed.oldest.recorded_at, unconfirmed.periods[0][1] if unconfirmed.periods else now)

    def _load(self, now: float) -> None:
        unarchived_from = self._store.get(rows.UNARCHIVED_FROM)
        if unarchived_from is not None:
            self.is_archived, self._unconfirmed[ARCHIVE] = True, _Unconfirmed(ARCHIVE)
        for row, storage_key in scan_all(self._store, *rows.OUTBOX_RANGE):
            outbox_seq, waiting_for = rows.outbox_seq_in(row), self._holders(storage_key) if self._peers else ()
            if unarchived_from is not None and outbox_seq >= int.from_bytes(unarchived_from, "big"):
                waiting_for = _with_archive(waiting_for)
            if not waiting_for:  # no other data center holds it any more
                self._store.delete(row)
                continue
            if storage_key in self._newest:
                self._replace(self._rows[self._newest[storage_key]])
            # The row may have been sent before the restart, and a late confirmation may refer to that.
            self._add(outbox_seq, storage_key, now, waiting_for).sent_at = now

    def _add(
        self, outbox_seq: int, storage_key: bytes, now: float, waiting_for: tuple[str, ...], owed: tuple[str, ...] = ()
    ) -> OutboxRow:
        row = self._rows[outbox_seq] = OutboxRow(outbox_seq, storage_key, now, waiting_for)
        if self._last is not None:
            self._last.newer = row
        row.older, self._last = self._last, row
        for datacenter in row.waiting_for:
            self._unconfirmed[datacenter].add(row, datacenter in owed)
        self._bytes += ROW_BYTES + len(storage_key)
        self._newest[storage_key] = outbox_seq
        self._queued[outbox_seq] = None
        return row

    def _replace(self, row: OutboxRow) -> None:
        """Leave the data centers of a row to a later row of its key."""
        if ARCHIVE in row.waiting_for:
            for datacenter in _without(row.waiting_for, ARCHIVE):
                self._confirmed(row, datacenter)
        else:
            self._forget(row.outbox_seq)

    def _give_up(self) -> None:
        """Drop the oldest rows of the data center that has confirmed least, and mark it for a comparison."""
        last = max(self._unconfirmed, key=lambda datacenter: self._unconfirmed[datacenter].count)
        if last == ARCHIVE:
            self.missed()
        else:
            self._marks.set(last, GIVE)
        self.overflows += 1
        too_many = len(self._rows) - self._rows_max + 1
        limit = max(1, too_many, min(min(len(self._rows), self._rows_max) // 10, _GIVEN_UP_MAX))
        self._drop_oldest(last, limit)

    def _drop_oldest(self, datacenter: str, limit: int) -> None:
        unconfirmed = self._unconfirmed[datacenter]
        for _ in range(min(limit, unconfirmed.count)):
            assert unconfirmed.oldest is not None
            self._confirmed(unconfirmed.oldest, datacenter)

    def _confirmed(self, row: OutboxRow, datacenter: str) -> None:
        """Note that a row does not wait for a data center any more."""
        row.waiting_for = _without(row.waiting_for, datacenter)
        self._unconfirmed[datacenter].remove(row)
        if not row.waiting_for:
            self._forget(row.outbox_seq)

    def _forget(self, outbox_seq: int) -> None:
        row = self._rows.pop(outbox_seq)
        self._bytes -= ROW_BYTES + len(row.storage_key)
        for datacenter in row.waiting_for:
            self._unconfirmed[datacenter].remove(row)
        self._unlink(row)
        self._queued.pop(outbox_seq, None)
        self._aside.pop(outbox_seq, None)
        if self._newest.get(row.storage_key) == outbox_seq:
            del self._newest[row.storage_key]
        self._store.delete(rows.outbox_row(outbox_seq))

    def _unlink(self, row: OutboxRow) -> None:
        if row.older is not None:
            row.older.newer = row.newer
        if row.newer is not None:
            row.newer.older = row.older
        else:
            self._last = row.older
        for unconfirmed in self._unconfirmed.values():
            if unconfirmed.unsearched is row:
                unconfirmed.unsearched = row.newer

    def _take_number(self) -> int:
        if self._next_number >= self._reserved:
            self._reserved = self._next_number + _NUMBERS_BLOCK
            self._store.put(rows.OUTBOX_NUMBERS, self._reserved.to_bytes(8, "big"))
        number = self._next_number
        self._next_number += 1
        return number
