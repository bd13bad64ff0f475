"""`SkipCall`: finds where a key range continues after deleted and expired keys, from the key indexes alone.

A page of a quorum cannot leave such keys out: a tombstone must win against the older value of another replica, and be
repaired before it is shown. But if a key has ended on *every* replica, there is no older value to win against. So each
replica names its first key that may not have ended, and the earliest of these is the answer.
"""

from typing import Final

from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.node.read.paging import Page, Rows
from crdtkv.node.read.ranging import RangeCall
from crdtkv.node.replica.key_index import first_not_ended, is_indexed
from crdtkv.ring.token import identity_in, storage_key_of
from crdtkv.storage.store import Store
from crdtkv.wire.compat.requests import UNINDEXED
from crdtkv.wire.key_range import KeyRange
from crdtkv.wire.node_messages import ReadRange

#: The most index rows that a replica passes for one request.
SKIPPED_ROWS: Final = 8_192
#: How long a call waits for the last replica. The range is then read without skipping.
SKIP_WAIT_S: Final = 0.1


def skip_range(store: Store, keys: KeyRange, now: HybridTimestamp) -> Page:
    """Return no rows, and this node's first storage key of a range that may not have ended (None: there is none)."""
    if not is_indexed(store):
        return [], UNINDEXED
    first = first_not_ended(store, keys, now, SKIPPED_ROWS)
    return [], None if first is None else storage_key_of(first)


class SkipCall(RangeCall):
    """One request to all replicas in flight; keys are judged at the coordinator's time `now`."""

    now: HybridTimestamp = 0

    def request(self, number: int) -> ReadRange:
        """Return the request for the first key of a node."""
        return super().request(number)._replace(skips_at=self.now)

    def read_own(self) -> Page:
        """Return the first key of this node."""
        return skip_range(self._sources.store, self._page.keys, self.now)

    def merged(self, pages: list[Page]) -> tuple[Rows, bytes | None]:
        """Return the earliest of the first keys."""
        first = self._page.keys.first_of([identity_in(end) for _, end in pages if end is not None])
        return [], None if first is None else storage_key_of(first)
