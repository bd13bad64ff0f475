"""`Tombstones`: a note for every tombstone that a node stores, in the same commit as the tombstone itself.

An entry that expires completely becomes a tombstone by itself, so it has a note from the beginning. A note tells the
age of a tombstone, and whether two replicas hold the same one, without reading the entry.

Invariants: a key has a note if and only if its stored entry is a tombstone, or will become one, and the note is about
that entry. A note has a row in the queue (`tombstone_queue`) if and only if it has the form of cluster version 5.

Nodes drop a collected tombstone one after the other, so an exchange that is in flight may bring it back from one that
has not. `was_dropped` remembers for a short time which tombstones were dropped here, so that they are ignored.
"""

from struct import Struct
from typing import Final, NamedTuple

from crdtkv.hashing import DIGEST_BYTES, digest_of
from crdtkv.node.replica.eras import Eras
from crdtkv.node.replica.tombstone_queue import TombstoneQueue
from crdtkv.storage import rows
from crdtkv.storage.store import Store, is_whole, scan_all

#: Dropped tombstones are remembered in two sets, each of at most this time and size.
DROPPED_S: Final = 60.0
DROPPED_MAX: Final = 50_000
#: The memory for notes between a vote and the drop, and what one takes besides its key.
VOTED_BYTES_MAX: Final = 4 * 1024 * 1024
_VOTED_BYTES: Final = 350
_NOTE: Final = Struct(f">Q{DIGEST_BYTES}sQQQ")
_UNQUEUED_NOTE: Final = Struct(f">Q{DIGEST_BYTES}sQ")


class Noted(NamedTuple):
    """One note. This node has held the bytes with this `digest` since `noted_ms`, and since `era` (`eras`).

    The entry expires at `over_ms`, which is 0 if it was a tombstone from the beginning. Until `shown_ms` this node
    showed an earlier version of the key; that is 0 if it had none, so a new replica delays no collection.
    """

    noted_ms: int
    digest: bytes
    over_ms: int
    shown_ms: int
    era: int
    is_queued: bool = True

    @property
    def ended_ms(self) -> int:
        """When this node stops showing the key; a voter counts the grace period from then."""
        return max(self.shown_ms, self.over_ms)

    @property
    def queued_ms(self) -> int:
        """When the key has ended at the latest; its collector counts the grace period from then."""
        return max(self.shown_ms, self.over_ms or self.noted_ms)


class Tombstones:
    """The notes of one node. `requeueing` sets `is_queueing`, and watches `latest_ms`, the time of the latest note."""

    def __init__(self, store: Store, count: int | None = None, partitions: int = 1) -> None:
        """Count the stored notes, unless their number is given."""
        self._store = store
        self._count = sum(1 for _ in scan_all(store, *rows.TOMBSTONE_RANGE)) if count is None else count
        self.queue = TombstoneQueue(store, partitions)
        self.eras = Eras(store)
        self.is_queueing = False
        self.latest_ms = 0
        #: Digests, which cover the keys too: those dropped since `_dropped_since_s` (monotonic), and just before.
        self._dropped: set[bytes] = set()
        self._dropped_earlier: set[bytes] = set()
        self._dropped_since_s = 0.0
        self._voted: dict[bytes, Noted] = {}
        self._voted_bytes = 0

    def __len__(self) -> int:
        return self._count

    def get(self, storage_key: bytes) -> Noted | None:
        """Return the note of a key, None if there is none."""
        value = self._store.get(rows.tombstone_row(storage_key))
        return _parse(value) if value is not None else None

    def for_vote(self, storage_key: bytes) -> Noted | None:
        """As `get`, and cache the note until it changes: the request to drop its tombstone will follow."""
        noted = self._voted.get(storage_key)
        if noted is not None:
            return noted
        noted = self.get(storage_key)
        if noted is not None:
            if self._voted_bytes >= VOTED_BYTES_MAX:
                self.forget_cached()
            self._voted[storage_key] = noted
            self._voted_bytes += _VOTED_BYTES + len(storage_key)
        return noted

    def forget_cached(self) -> None:
        """Read all notes from the disk again."""
        self._voted, self._voted_bytes = {}, 0

    def note(self, storage_key: bytes, encoded: bytes, wall_ms: int, over_ms: int, had_entry: bool) -> None:
        """Write, in the store's current batch, the note of an entry that is a tombstone from `over_ms` on."""
        before = self.get(storage_key) if had_entry else None
        if before is None:
            self._count += 1
            shown_ms = wall_ms if had_entry else 0
        else:
            shown_ms = min(before.ended_ms, wall_ms)
        noted = Noted(wall_ms, digest_of(storage_key, encoded), over_ms, shown_ms, self.eras.current)
        self.rewrite(storage_key, before, noted)

    def rewrite(self, storage_key: bytes, before: Noted | None, noted: Noted) -> None:
        """Replace the stored note of a key, and move it in the queue, in the store's current batch."""
        self._uncache(storage_key)
        if not self.is_queueing:
            self._store.put(rows.tombstone_row(storage_key), _UNQUEUED_NOTE.pack(*noted[:3]))
            return
        if before is not None and before.is_queued:
            self.queue.remove(storage_key, before.queued_ms)
        self.queue.add(storage_key, noted.queued_ms)
        self.latest_ms = max(self.latest_ms, noted.noted_ms, noted.shown_ms)
        self._store.put(rows.tombstone_row(storage_key), _NOTE.pack(*noted[:5]))

    def forget(self, storage_key: bytes) -> None:
        """Delete the note of a key, in the store's current batch, because its entry is no tombstone any more."""
        noted = self.get(storage_key) if self._count else None
        if noted is not None:
            self._delete(storage_key, noted)

    def drop(self, storage_key: bytes, noted: Noted, now_s: float) -> None:
        """Delete the note of a tombstone that is collected, and remember the tombstone for a while."""
        self._delete(storage_key, noted)
        self._age_dropped(now_s)
        self._dropped.add(noted.digest)

    def was_dropped(self, digest: bytes, now_s: float) -> bool:
        """Return whether exactly this tombstone was dropped here a short time ago."""
        self._age_dropped(now_s)
        return digest in self._dropped or digest in self._dropped_earlier

    def behind(self, storage_key: bytes, limit: int) -> tuple[list[tuple[bytes, Noted]], bool]:
        """Return the next notes after a storage key, in key order, and whether these are the last."""
        start, stop = rows.TOMBSTONE_RANGE
        found = self._store.scan(rows.tombstone_row(storage_key) + b"\0" if storage_key else start, stop, limit)
        return [(rows.storage_key_in(row), _parse(value)) for row, value in found], is_whole(found, limit)

    def _uncache(self, storage_key: bytes) -> None:
        if self._voted.pop(storage_key, None) is not None:
            self._voted_bytes -= _VOTED_BYTES + len(storage_key)

    def _delete(self, storage_key: bytes, noted: Noted) -> None:
        self._uncache(storage_key)
        self._count -= 1
        self._store.delete(rows.tombstone_row(storage_key))
        if noted.is_queued:
            self.queue.remove(storage_key, noted.queued_ms)

    def _age_dropped(self, now_s: float) -> None:
        age_s = now_s - self._dropped_since_s
        if age_s >= DROPPED_S or len(self._dropped) >= DROPPED_MAX:
            self._dropped_earlier = self._dropped if age_s < 2 * DROPPED_S else set()
            self._dropped, self._dropped_since_s = set(), now_s


def _parse(value: bytes) -> Noted:
    if len(value) == _NOTE.size:
        return Noted(*_NOTE.unpack(value))
    noted_ms, digest, over_ms = _UNQUEUED_NOTE.unpack_from(value.ljust(_UNQUEUED_NOTE.size, b"\0"))
    return Noted(noted_ms, digest, over_ms, shown_ms=noted_ms, era=0, is_queued=False)
