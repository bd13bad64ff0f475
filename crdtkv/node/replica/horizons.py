"""`Horizons`: by bucket, the time before which deletes and expiries may have been forgotten.

Invariant: a tombstone is dropped only if each of its replicas stopped showing the key before the bucket's horizon, and
after all nodes have stored that horizon. So whatever reflects a replica as of the horizon or later, such as a snapshot,
a backup or a watch token, can still be brought up to date. Anything older may hold a key that nobody knows to be dead.

A collector raises a horizon, to one grace period ago, only while the bucket has tombstones that are due. A node that
starts, or gains a bucket, asks the others (`tombstone_gc.old_copy`).
"""

from collections.abc import Mapping

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.encoding import cbor
from crdtkv.errors import ProtocolError
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.safety_windows import SETTLE_MAX_S
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.codec import MAX_INT
from crdtkv.wire.flat_rows import rows_of


class Horizons:
    """The horizons and grace periods of one node, in milliseconds of the agreed time."""

    def __init__(self, kernel: Kernel, store: Store, gc_grace_s: float) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._gc_grace_s = gc_grace_s
        #: Longer than any request with its messages. Only simulations have a grace period that shortens it.
        self.settle_s = min(gc_grace_s, SETTLE_MAX_S)
        is_complete, flat = cbor.decode(store.get(rows.HORIZONS) or cbor.encode([False, []]))
        #: Whether this disk has learned what was collected before it was new.
        self.is_complete: bool = is_complete
        self.by_bucket = horizons_from(flat)

    def of(self, bucket: str) -> int:
        """Return the horizon of a bucket, 0 if nothing of it was collected."""
        return self.by_bucket.get(bucket, 0)

    def can_judge(self, at_ms: int) -> bool:
        """Return whether this node would know of a horizon after a time. None is within the shortest grace period."""
        return self.is_complete or at_ms >= self._step.now.wall_ms - int(1000 * self.settle_s)

    def grace_ms(self, bucket: str) -> int:
        """Return the grace period of a bucket. A shortened `settle_s` shortens a bucket's own in proportion."""
        options = self._cluster.buckets.get(bucket)
        if options is None or options.gc_grace_s is None:
            return int(1000 * self._gc_grace_s)
        return round(1000 * self.settle_s * max(1.0, options.gc_grace_s / SETTLE_MAX_S))

    def due_before_ms(self, bucket: str) -> int:
        """Return the time before which a key of a bucket must have ended for its grace period to be over."""
        return max(0, self._step.now.wall_ms - self.grace_ms(bucket))

    def adopt(self, horizons: Mapping[str, int], completes: bool = False) -> None:
        """Take the later ones of another node's horizons, in the store's current batch."""
        later = {bucket: at_ms for bucket, at_ms in horizons.items() if at_ms > self.of(bucket)}
        if later or (completes and not self.is_complete):
            self.is_complete = self.is_complete or completes
            self._set(later)

    def follow_clock(self) -> None:
        """Bring back the horizons that fast clocks have left in the future: they would refuse every watch token."""
        now_ms = self._step.now.wall_ms
        ahead = [bucket for bucket, at_ms in self.by_bucket.items() if at_ms > now_ms]
        if ahead and not self._step.time.is_pending:
            self._set(dict.fromkeys(ahead, now_ms))

    def _set(self, changed: dict[str, int]) -> None:
        self.by_bucket.update(changed)
        self._store.put(rows.HORIZONS, cbor.encode([self.is_complete, flat_horizons(self.by_bucket)]))


def horizons_in(store: Store) -> dict[str, int]:
    """Return the horizons that a node has stored."""
    stored = store.get(rows.HORIZONS)
    return {} if stored is None else horizons_from(cbor.decode(stored)[1])


def flat_horizons(horizons: Mapping[str, int]) -> list[object]:
    """Return horizons as messages carry them."""
    flat: list[object] = []
    for bucket in sorted(horizons):
        flat += (bucket, horizons[bucket])
    return flat


def horizons_from(flat: list[object]) -> dict[str, int]:
    """Parse `flat_horizons`.

    Raises:
        ProtocolError: they are malformed.
    """
    horizons: dict[str, int] = {row[0]: row[1] for row in rows_of(flat, (str, int))}
    if max(horizons.values(), default=0) > wall_ms_of(MAX_INT):
        raise ProtocolError("a horizon is a time in milliseconds")
    return horizons
