"""`Reserve`: which entries a node stores while its disk is below the free-space floor.

A delete is a write, and frees space only at the next compaction. So the space below the floor is kept for removals.
They arrive on every path that entries take, mostly as plain state, so the rule looks only at what an entry changes:

    a stored key becomes smaller, or gains no value     stored until the reserve is `SPENT`
    a tombstone of a key that is not stored             stored while it is `AMPLE`
    a new expiry of a stored key, with new values       the same: the removal of expired values must know of it
    an entry that a read or a removal has `needed`      the same
    anything else                                       refused

The stricter limit keeps the deletes of a busy cluster from using up the space that one full node needs to empty itself.
The host decides what is left of the reserve (`server.node_disk`).
"""

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.crdt.entry import Entry
from crdtkv.errors import InsufficientStorage
from crdtkv.node.kernel.events import AMPLE, SPENT
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.expiry_queue import ENTRY_BYTES_MIN


def disk_is_full() -> InsufficientStorage:
    """Return the error that refuses an entry while free disk space is below the floor."""
    return InsufficientStorage("the node's disk is almost full: writes resume once you delete data or free space")


class Reserve:
    """The space below the floor of one disk; `left` is as in `DiskSpace`."""

    def __init__(self, kernel: Kernel) -> None:
        self._step = kernel.step
        self._shards = kernel.cluster.shards
        self.left = SPENT
        self._is_needed = False
        #: By shard: when a new expiry of a stored key was last refused, monotonic.
        self._renewal_refused_s: dict[int, float] = {}

    def needed(self, is_needed: bool = True) -> "Reserve":
        """Mark the entries that a `with` block stores as ones without which a read or a removal would fail."""
        self._is_needed = is_needed
        return self

    def __enter__(self) -> None:
        return

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self._is_needed = False

    def check(self, storage_key: bytes, before: Entry | None, after: Entry) -> None:
        """Check that one entry may replace another below the floor.

        Raises:
            InsufficientStorage: it may not.
        """
        if before is None:
            if self.left == AMPLE and (self._is_needed or self._is_dead(after)):
                return
        elif self.left != SPENT and (after.size < before.size or _gains_no_value(before, after)):
            return
        else:
            may_renew = set(after.cutoffs) != set(before.cutoffs)
            if self.left == AMPLE and (self._is_needed or may_renew or self._is_dead(after)):
                return
            if may_renew:
                self._renewal_refused_s[self._shards.shard_of(storage_key)] = self._step.now.monotonic_s
        raise disk_is_full()

    def has_refused_renewal(self, shard: int, since_s: float) -> bool:
        """Return whether an entry that may have renewed a stored value was refused at or after a monotonic time."""
        return shard in self._renewal_refused_s and self._renewal_refused_s[shard] >= since_s

    def _is_dead(self, entry: Entry) -> bool:
        """Return whether an entry is a tombstone, or has expired and is so small that it serves as its own."""
        ends = entry.expires_at
        if ends is None:
            return False
        return ends == 0 or (entry.size < ENTRY_BYTES_MIN and ends <= from_wall_ms(self._step.now.wall_ms))


def _gains_no_value(before: Entry, after: Entry) -> bool:
    """Return whether the operations that are new in an entry have written nothing that a reader sees."""
    known = frozenset([dot for dot in after.state.dots() if dot in before.context])
    return after.is_tombstone or after.state.without(known).is_empty
