"""`ExpiredTraces`: turns the expired slots and `lww` versions of this node into traces, which `Pruning` removes.

That is final, so the time to live must have really passed (`replica.expiry_windows`), and by the wall clock a
margin ago, so that no reader sees a difference. Another node can renew such a write only in a bucket with a default
time to live (`cutoffs.LIFT`). There, all replicas must also have been compared, unless the entry is half full: an
unreachable replica must not make it refuse writes.
"""

from crdtkv.causality.dot import Dot
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.traces import expiring_writes
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.due_rows import Item
from crdtkv.node.replica.expiry_windows import window_in
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.upkeep.batches import Upkeep
from crdtkv.node.tombstone_gc.upkeep.rule import Rule


class ExpiredTraces(Rule):
    """The voiding of one node."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep) -> None:
        super().__init__(kernel, replica, upkeep, replica.entries.windows.queue)
        self._windows = replica.entries.windows

    def is_ready(self, item: Item) -> bool:
        """See `Rule.is_ready`."""
        if self._cluster.lifts(item.storage_key):
            return self._upkeep.is_final(item.storage_key, item.at_ms, window_in(item).ends_ms)
        return self._upkeep.has_expired(item.at_ms, window_in(item).ends_ms)

    def look(self, storage_key: bytes, entry: Entry, items: list[Item]) -> None:
        """Void the writes of the windows that are over."""
        actor = self._replica.write_actor.name_for(storage_key, entry.context)
        writes = expiring_writes(entry, actor)
        dots: list[Dot] = []
        is_half_full = 2 * entry.size > self._replica.limits.entry_bytes_max
        for item in items:
            window = window_in(item)
            if not self._upkeep.has_expired(item.at_ms, window.ends_ms):
                continue
            ended = [dot for dot, expires_at in writes.items() if self._windows.covers(window, dot, expires_at)]
            if not ended or is_half_full or self.is_ready(item):
                dots += ended
                self.queue.remove(item)
        self._upkeep.void(storage_key, dots)
        after = self._replica.entries.get(storage_key)
        if not dots or after is None or after.expires_at == entry.expires_at:
            return
        if after.expires_at not in expiring_writes(after, actor).values():  # else its own window has yet to end
            self._expiring.outlived(storage_key, after)
