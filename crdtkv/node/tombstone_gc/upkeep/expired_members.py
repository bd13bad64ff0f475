"""`ExpiredMembers`: removes the expired members, fields and siblings of a key that still has other values.

Any write to a collection does that as well, so this is for keys that are not written again. A node voids only what has
ended by one of its own expiries (`replica.expiring_members`), and needs both proofs of `expired_values`.
"""

from typing import Final

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp, wall_ms_of
from crdtkv.crdt.cutoffs import covered_by, cutoff_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.traces import TRACED, expiring_writes, voided_dots
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.due_rows import Item
from crdtkv.node.replica.expiring_members import ends_in
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.upkeep.batches import Upkeep
from crdtkv.node.tombstone_gc.upkeep.rule import Rule

#: A void sends the whole entry, so the next look at a key is at least so many margins later.
SPACING_MARGINS: Final = 5


class ExpiredMembers(Rule):
    """The removals of one node."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep) -> None:
        super().__init__(kernel, replica, upkeep, replica.entries.members.queue)
        self._members = replica.entries.members

    def is_ready(self, item: Item) -> bool:
        """See `Rule.is_ready`."""
        return self._is_final(item, item.at_ms)

    def look(self, storage_key: bytes, entry: Entry, items: list[Item]) -> None:
        """Void what has certainly expired, and move the row to the next own expiry."""
        (item,) = items
        own = self._members.own_expiries(entry)
        traced: dict[Dot, HybridTimestamp] = {}
        if entry.type_tag in TRACED:
            traced = expiring_writes(entry, self._replica.write_actor.name_for(storage_key, entry.context))
            for dot in voided_dots(entry):
                own.pop(dot, None)
        unproven = self._unproven(own, item)
        for dot in traced:  # `ExpiredTraces` deals with these
            own.pop(dot, None)
        left, end = sorted(set(own.values())), entry.expires_at
        if end is not None and end <= self._replica.expiry_now:
            left = []  # `ExpiredValues` or collection removes all of it
        elif left and self.is_ready(item):
            until = self._last_final(item, left)
            self._upkeep.void(storage_key, _ended(entry, own, until))
            left = [at for at in left if at > until]
        left = sorted([*left, *unproven])
        if not left:
            self.queue.remove(item)
        elif wall_ms_of(left[0]) > item.at_ms:
            at_ms = max(wall_ms_of(left[0]), self._step.now.wall_ms + SPACING_MARGINS * self._expiring.margin_ms)
            self._members.queue.replace(item, Item(at_ms, storage_key, item.value))

    def _unproven(self, own: dict[Dot, HybridTimestamp], item: Item) -> list[HybridTimestamp]:
        """Return the own expiries that have not really passed, whichever rule will remove their values.

        The row stays for these: a later write would bring a new one, which trusts the wall clock.
        """
        ends = ends_in(item)
        return [at for at in own.values() if not self._upkeep.has_expired(wall_ms_of(at), ends.of(wall_ms_of(at)))]

    def _last_final(self, item: Item, expiries: list[HybridTimestamp]) -> HybridTimestamp:
        """Return the last of some sorted expiries that has both proofs, 0 if none has."""
        last = 0
        for at in expiries:
            if not self._is_final(item, wall_ms_of(at)):
                break
            last = at
        return last

    def _is_final(self, item: Item, expires_ms: int) -> bool:
        return self._upkeep.is_final(item.storage_key, expires_ms, ends_in(item).of(expires_ms))


def _ended(entry: Entry, own: dict[Dot, HybridTimestamp], until: HybridTimestamp) -> list[Dot]:
    """Return the values that own expiries up to a time have ended."""
    passed = {dot: at for dot, at in own.items() if at <= until}
    dots = {dot for dot in passed if dot in entry.own_expiries}
    if cutoff_of(entry.cutoffs) in [at for dot, at in passed.items() if dot not in dots]:
        covered = covered_by(entry.cutoffs)
        dots |= {dot for dot in entry.state.dots() if dot in covered}.difference(voided_dots(entry))
    return sorted(dots)
