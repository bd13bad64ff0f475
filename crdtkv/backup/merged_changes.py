"""`MergedChanges`: the changes of an archive, merged by key in temporary files, so memory does not grow with them.

A row keeps the lives of its key apart (`key_lives`): a later change or the backup may yet show that two are one.

A delta is merged only into versions that have seen its basis, which may be those of the backup. Deltas first wait in a
second file: one may come before its basis, and a large entry is then parsed once for many of them.
"""

import struct
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import reduce
from itertools import chain, groupby
from operator import attrgetter
from typing import NamedTuple

from crdtkv.archive.messages import Archived
from crdtkv.backup.key_lives import Life, is_of_any, with_delta, with_version
from crdtkv.backup.scratch_rows import ScratchRows
from crdtkv.causality.context import CausalContext
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ring.token import identity_in, storage_key_of
from crdtkv.safety_windows import SETTLE_MAX_S
from crdtkv.storage import rows

#: Begins a merged row, and no entry. Pairs of an entry and its horizon follow.
LIVES = b"\0"
#: Deltas are merged once so many bytes of them have been added.
WAITING_BYTES = 32 << 20
#: How many deltas of a key are kept in memory for a basis that may follow.
_EARLY_MAX = 256
#: A delta's row is named by the length of its storage key, that key, its time, and a count.
_LENGTH, _ORDER = struct.Struct(">I"), struct.Struct(">QQ")


class _Delta(NamedTuple):
    row: bytes
    storage_key: bytes
    sent_ms: int
    basis: CausalContext
    encoded: bytes


class MergedChanges:
    """Fills the `merged` rows. `saved` returns the backup's versions of a key; `progress` counts the merged deltas."""

    def __init__(
        self,
        merged: ScratchRows,
        waiting: ScratchRows,
        saved: Callable[[bytes], list[Life]],
        progress: Callable[[int], None] = lambda _: None,
    ) -> None:
        self._progress = progress
        self._merged = merged
        self._waiting = waiting
        self._saved = saved
        self._count = self._done = self._waiting_bytes = self._left_bytes = 0

    def add(self, change: Archived, sent_ms: int) -> None:
        """Take an entry or a delta."""
        storage_key = storage_key_of(change.identity)
        if change.basis is not None:
            self._add_delta(storage_key, change, sent_ms)
            return
        horizon_ms = sent_ms - int(1000 * SETTLE_MAX_S)  # no grace period is shorter
        if lives := self._lives_of(storage_key):
            self._store(storage_key, with_version(lives, Life(Entry.from_bytes(change.entry), horizon_ms)))
        else:
            self._merged.put(rows.data_row(storage_key), LIVES + cbor.encode([[change.entry, horizon_ms]]))

    def finish(self, saved_ms: int) -> Iterator[tuple[bytes, int]]:
        """Merge the last deltas; yield the identity of each key that has some without a basis, and their first time.

        A delta from before the backup, which ended at `saved_ms`, may be of a life that had been collected by then.
        """
        self._merge_deltas()
        for storage_key, deltas in self._waiting_by_key():
            lives = self._lives_of(storage_key)
            if first := next((one for one in deltas if one.sent_ms > saved_ms or is_of_any(lives, one.basis)), None):
                yield identity_in(storage_key), first.sent_ms

    def _add_delta(self, storage_key: bytes, change: Archived, sent_ms: int) -> None:
        self._count += 1
        row = _LENGTH.pack(len(storage_key)) + storage_key + _ORDER.pack(sent_ms, self._count)
        self._waiting.put(row, cbor.encode([change.basis, change.entry]))
        self._waiting_bytes += len(row) + len(change.entry)
        if self._waiting_bytes >= WAITING_BYTES + 2 * self._left_bytes:  # or a lasting gap would take quadratic time
            self._merge_deltas()

    def _merge_deltas(self) -> None:
        for storage_key, deltas in self._waiting_by_key():
            if lives := self._with_deltas(storage_key, deltas):
                self._store(storage_key, lives)
        self._left_bytes = self._waiting_bytes

    def _with_deltas(self, storage_key: bytes, deltas: Iterable[_Delta]) -> list[Life]:
        lives, has_saved = self._lives_of(storage_key), False
        early = deque[_Delta](maxlen=_EARLY_MAX)
        for delta in deltas:
            after = self._applied(lives, delta)
            if not after and not has_saved:
                lives, has_saved = reduce(with_version, self._saved(storage_key), lives), True
                after = self._applied(lives, delta)
            if not after:
                early.append(delta)
            while after:
                lives, after = after, self._apply_any(after, early)
        return lives

    def _apply_any(self, lives: list[Life], early: deque[_Delta]) -> list[Life] | None:
        for delta in early:
            if after := self._applied(lives, delta):
                early.remove(delta)
                return after
        return None

    def _applied(self, lives: list[Life], delta: _Delta) -> list[Life] | None:
        """Return the lives with a delta, which then waits no more; None if they lack its basis."""
        if after := with_delta(lives, delta.basis, delta.encoded):
            self._waiting.delete(delta.row)
            self._waiting_bytes -= len(delta.row) + len(delta.encoded)
            self._done += 1
            self._progress(self._done)
        return after

    def _waiting_by_key(self) -> Iterator[tuple[bytes, Iterator[_Delta]]]:
        deltas = (_delta_in(*row) for row in chain.from_iterable(self._waiting.pages(b"")))
        return groupby(deltas, attrgetter("storage_key"))

    def _lives_of(self, storage_key: bytes) -> list[Life]:
        value = self._merged.get(rows.data_row(storage_key))
        return [] if value is None else lives_in(value)

    def _store(self, storage_key: bytes, lives: list[Life]) -> None:
        pairs = [[life.entry.to_bytes(), life.horizon_ms] for life in lives]
        self._merged.put(rows.data_row(storage_key), LIVES + cbor.encode(pairs))


def lives_in(value: bytes) -> list[Life]:
    """Parse a merged row."""
    return [Life(Entry.from_bytes(encoded), at_ms) for encoded, at_ms in cbor.decode_own(value.removeprefix(LIVES))]


def _delta_in(row: bytes, value: bytes) -> _Delta:
    basis, encoded = cbor.decode_own(value)
    sent_ms, _ = _ORDER.unpack(row[-_ORDER.size :])
    return _Delta(row, row[_LENGTH.size : -_ORDER.size], sent_ms, CausalContext.from_wire(cbor.decode(basis)), encoded)
