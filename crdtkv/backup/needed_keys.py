"""`NeededKeys`: the keys that a replay must merge, if most of the changed ones have ended, as the jobs of a queue have.

A tombstone cannot be dropped during the merge, because an older version of its key may follow at any time. So the
changes are *surveyed* first, with a row for each key that may show something, which a version that has seen them all
and shows nothing deletes again. A late version only makes its key needed; the merge then has the tombstone too.

An ended key is also needed if its tombstone has something to remove: in the backup, or wherever the caller says.
"""

from collections.abc import Callable
from itertools import chain, islice

from crdtkv.archive.messages import Archived
from crdtkv.backup.merged_changes import lives_in
from crdtkv.backup.scratch_rows import ScratchRows
from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.traces import hides_writes
from crdtkv.encoding import cbor
from crdtkv.ring.token import storage_key_of

#: Passes to its argument the identity of each key that a tombstone may have to remove, outside the backup.
Held = Callable[[Callable[[bytes], None]], None]
#: Merged changes of up to this size are never surveyed.
UNSURVEYED_BYTES = 16 << 20
#: Rows are in the order of their tokens, so the first pages are a random sample.
_SAMPLE_PAGES = 2


class NeededKeys:
    """The keys that may show something from a time on. `is_saved` tells whether the backup has a storage key."""

    def __init__(self, rows: ScratchRows, at: HybridTimestamp, is_saved: Callable[[bytes], bool]) -> None:
        self._rows = rows
        self._at = at
        self._is_saved = is_saved

    def survey(self, change: Archived) -> None:
        """Take the next entry or delta."""
        storage_key, entry = storage_key_of(change.identity), Entry.from_bytes(change.entry)
        stored = self._rows.get(storage_key)
        seen = CausalContext.from_wire(cbor.decode_own(stored)) if stored else EMPTY
        if change.basis is not None:  # it closes the holes in the delta's context
            seen = seen.merge(CausalContext.from_wire(cbor.decode(change.basis)))
        elif is_over(entry, self._at):
            if entry.context.descends(seen):
                self._rows.delete(storage_key)
            return
        self._rows.put(storage_key, cbor.encode(seen.merge(entry.context).to_wire()))

    def keep(self, identity: bytes) -> None:
        """Make a key needed, after the survey."""
        self._rows.put(storage_key_of(identity), b"")

    def __contains__(self, identity: bytes) -> bool:
        storage_key = storage_key_of(identity)
        return self._rows.get(storage_key) is not None or self._is_saved(storage_key)


def is_over(entry: Entry, at: HybridTimestamp) -> bool:
    """Return whether an entry shows nothing from a time on, not even if it is merged with others of that kind.

    Such a merge can extend a cutoff, or take away the removal that hides a write.
    """
    end = entry.expires_at
    return end is not None and end <= at and not entry.cutoffs and not hides_writes(entry)


def is_mostly_over(merged: ScratchRows, at: HybridTimestamp) -> bool:
    """Estimate whether ended keys take more than half of the merged changes."""
    balance = 0
    for row, value in chain.from_iterable(islice(merged.pages(b""), _SAMPLE_PAGES)):
        size = len(row) + len(value)
        balance += size if all(is_over(life.entry, at) for life in lives_in(value)) else -size
    return balance > 0
