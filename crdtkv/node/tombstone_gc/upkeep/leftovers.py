"""`Leftovers`: removes what no reader sees and the other rules leave in an entry, so that it can be erased.

Those rules save space, so they pass over small entries and a few traces. They also need the writer of an expired
value, which may be gone. A search finds the rest: `leftover_search` by the erasure deadline, or `server.erasure` now.

The first home replica removes the expired values, once no other replica can hold a renewal. It cannot know their times
to live, so the searcher says for how long its clock must go on calling them expired. Then the traces are pruned in the
usual way. A row stays until all of that is done.
"""

from struct import Struct
from typing import Final, NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp, from_wall_ms, wall_ms_of
from crdtkv.crdt.entry import Entry, may_expire
from crdtkv.crdt.traces import TRACED, VOIDED, lasting_removals, spent_slots, voided_dots
from crdtkv.encoding import cbor
from crdtkv.ids import type_in
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.due_rows import Item, KeyedRows
from crdtkv.node.replica.expiry_queue import REMOVALS
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.upkeep.batches import Upkeep
from crdtkv.node.tombstone_gc.upkeep.pruning import WaitingRemovals
from crdtkv.node.tombstone_gc.upkeep.rule import Rule
from crdtkv.ring.token import identity_in
from crdtkv.storage import rows

_HEAD: Final = Struct(">QQ")


class Found(NamedTuple):
    """An entry with leftovers; the last of its expired values has ended at `expired_at`, 0 if it has only traces."""

    storage_key: bytes
    entry: Entry
    expired_at: HybridTimestamp


class Leftovers(Rule):
    """The removals of one node. A row has `expired_at`, the running time to wait for, and the entry's context."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep, removals: WaitingRemovals) -> None:
        self._rows = KeyedRows(replica.entries.store, rows.LEFTOVERS)
        super().__init__(kernel, replica, upkeep, self._rows)
        self._removals = removals

    @property
    def obstacle(self) -> str:
        """Why no row can be added now; empty if one can."""
        if not self._cluster.features.barriers:
            return "the cluster version is below 5"
        if not self._cluster.counts:
            return "it is not a full member"
        return "" if self._replica.entries.has_disk_space else "its disk is full"

    def find(self, storage_key: bytes, encoded: bytes, until_ms: int) -> Found | None:
        """Return what this node has to remove from a stored entry as of a wall time, None if there is nothing."""
        is_traced = type_in(identity_in(storage_key)) in TRACED
        if not is_traced and not (may_expire(encoded) and self._upkeep.is_first_replica(storage_key)):
            return None
        entry = Entry.from_bytes(encoded)
        if self._upkeep.is_first_replica(storage_key):
            expired_at = max([entry.expiries[dot] for dot in _expired(entry, from_wall_ms(until_ms))], default=0)
            if expired_at or (is_traced and lasting_removals(entry)):
                return Found(storage_key, entry, expired_at)
        return Found(storage_key, entry, 0) if is_traced and self._own_slots(storage_key, entry) else None

    def add(self, found: Found, wait_ms: int) -> None:
        """Queue an entry, unless it is due sooner. Its expired values wait for some running time."""
        before, wait_ms = self._rows.of(found.storage_key), wait_ms if found.expired_at else 0
        if before is None or before.at_ms > self.until_ms() + wait_ms:
            self._put(before, found, self.until_ms() + wait_ms, wait_ms)

    def hurry(self, found: Found, until_ms: int) -> None:
        """Queue an entry without a wait, because an operator vouches for the time as of which it was found."""
        self._put(self._rows.of(found.storage_key), found, until_ms - self._expiring.margin_ms, 0)

    def is_done(self, until_ms: int) -> bool:
        """Return whether all that was hurried as of a time is removed."""
        return not self._rows.has_any(until_ms - self._expiring.margin_ms)

    def is_ready(self, item: Item) -> bool:
        """See `Rule.is_ready`."""
        expired_at, ends_ms = _HEAD.unpack_from(item.value)
        if expired_at:
            return self._upkeep.is_final(item.storage_key, wall_ms_of(expired_at), ends_ms)
        return not self._removals.is_waiting(item.storage_key)

    def look(self, storage_key: bytes, entry: Entry, items: list[Item]) -> None:
        """Take the next step for a row."""
        (item,) = items
        expired_at, context = _HEAD.unpack_from(item.value)[0], item.value[_HEAD.size :]
        if not expired_at:
            self._prune(item, entry, CausalContext.from_wire(cbor.decode_own(context)))
        elif self.is_ready(item):
            self._remove_expired(storage_key, entry, expired_at)
            if entry.type_tag in TRACED:
                self.queue.put(Item(item.at_ms, storage_key, _HEAD.pack(0, 0) + context))
            else:
                self.queue.remove(item)

    def _put(self, before: Item | None, found: Found, at_ms: int, wait_ms: int) -> None:
        head = _HEAD.pack(found.expired_at, self._expiring.running.now_ms + wait_ms)
        at_ms = max(0, at_ms if before is None else min(at_ms, before.at_ms))
        self._rows.replace(before, Item(at_ms, found.storage_key, head + cbor.encode(found.entry.context.to_wire())))

    def _remove_expired(self, storage_key: bytes, entry: Entry, until: HybridTimestamp) -> None:
        dots = _expired(entry, until)
        if not dots:
            return
        self._step.stats.count("leftovers_removed")
        # A delete would also take the traces, which need another proof.
        if 0 < (entry.expires_at or 0) <= until and entry.type_tag in REMOVALS and entry.type_tag not in TRACED:
            self._step.stats.count("expired_values_dropped")
            self._upkeep.make(storage_key, REMOVALS[entry.type_tag])
        else:
            self._upkeep.void(storage_key, dots)

    def _prune(self, item: Item, entry: Entry, seen: CausalContext) -> None:
        has_removals = any(all(dot in seen for dot in dots) for dots in lasting_removals(entry))
        if has_removals and self._upkeep.is_first_replica(item.storage_key):
            self._removals.begin_wait(item.storage_key, entry, self._removals.until_ms())
        else:
            self.queue.remove(item)
        self._upkeep.prune(item.storage_key, self._own_slots(item.storage_key, entry))

    def _own_slots(self, storage_key: bytes, entry: Entry) -> list[Dot]:
        actors = self._replica.write_actor.with_all_writes(storage_key, entry.context)
        return [dot for actor in actors for dot in spent_slots(entry, actor)]


def _expired(entry: Entry, until: HybridTimestamp) -> list[Dot]:
    """Return the dots whose values have expired and are still there. A counter or a flag has no value to erase."""
    dots = entry.expired(until)
    if not dots or not (entry.type_tag in VOIDED or (entry.type_tag in REMOVALS and not entry.is_tombstone)):
        return []
    return sorted(dots.difference(voided_dots(entry)))
