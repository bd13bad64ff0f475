"""`ExpiringMembers`: the keys in which something that this node wrote may expire while other values stay.

A key has one row, at the next of its *own expiries*: those of this node's writes, and a cutoff that this node has set.
The row says when each has really passed. It begins with the first such write to a collection. Most single values never
get a sibling, so they get a row only if they survive a change; until then their tombstone note tells their age.
"""

from collections.abc import Iterator
from struct import Struct
from typing import Final, NamedTuple

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp, wall_ms_of
from crdtkv.crdt.cutoffs import FOREVER
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.expiries import written_by
from crdtkv.crdt.parts import Parts
from crdtkv.crdt.traces import VOIDED
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.due_rows import Item, KeyedRows
from crdtkv.node.replica.expiry_queue import ExpiryQueue
from crdtkv.node.replica.tombstones import Tombstones
from crdtkv.storage import rows
from crdtkv.storage.store import Store

_ENDS: Final = Struct(">qq")


class Ends(NamedTuple):
    """In running time, each own expiry of a key has passed `offset_ms` after its wall time, and all at `last_ms`."""

    offset_ms: int
    last_ms: int

    def of(self, expires_ms: int) -> int:
        """Return the running time at which an own expiry has passed."""
        return min(expires_ms + self.offset_ms, self.last_ms)


def ends_in(item: Item) -> Ends:
    """Parse a row."""
    return Ends(*_ENDS.unpack(item.value))


class ExpiringMembers:
    """The rows of one store. `Replica` sets `writer`, with which the names of all actors of this disk begin."""

    def __init__(self, kernel: Kernel, store: Store, expiring: ExpiryQueue, tombstones: Tombstones) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._expiring = expiring
        self._tombstones = tombstones
        self.queue = KeyedRows(store, rows.MEMBERS)
        self.writer = ""

    def own_expiries(self, entry: Entry) -> dict[Dot, HybridTimestamp]:
        """Return the own expiries of an entry, by the operation that has set each."""
        return dict(self._own(entry, EMPTY))

    def _own(self, entry: Entry, seen: CausalContext) -> Iterator[tuple[Dot, HybridTimestamp]]:
        """Yield the own expiries of the operations that are not `seen`."""
        for dot in written_by(entry.own_expiries, self.writer, seen):
            yield dot, entry.own_expiries[dot]
        for dot, cutoff in entry.cutoffs.items():
            if (
                not cutoff.is_inherited
                and cutoff.at != FOREVER
                and dot.actor.startswith(self.writer)
                and dot not in seen
            ):
                yield dot, cutoff.at

    def storing(self, storage_key: bytes, before: Entry | None, entry: Entry, end: HybridTimestamp | None) -> None:
        """Note that an entry that expires at `end` replaces another. This precedes the change of its tombstone note."""
        if entry.type_tag not in VOIDED or not self._cluster.features.barriers or not any(self._own(entry, EMPTY)):
            return
        item = None if before is None else self.queue.of(storage_key)
        new = [at for _, at in self._own(entry, EMPTY if before is None else before.context)]
        if item is not None:
            if new:
                self._cover(storage_key, item, new, 0)
            return
        own = self.own_expiries(entry)
        if isinstance(entry.state, Parts):
            self._cover(storage_key, None, [*own.values()], 0)
        elif len(new) < len(own) or min(new) != end:
            noted = self._tombstones.get(storage_key) if len(new) < len(own) else None
            age_ms = 0 if noted is None else max(0, self._step.now.wall_ms - noted.noted_ms)
            self._cover(storage_key, None, [*own.values()], age_ms)

    def _cover(self, storage_key: bytes, item: Item | None, expiries: list[HybridTimestamp], age_ms: int) -> None:
        """Let a row speak for more expiries. Their age does not count, because it may be a jump of the clock."""
        running, wall_ms = self._expiring.running, self._step.now.wall_ms
        offset_ms = running.now_ms - wall_ms + age_ms
        at_ms, last_ms = max(wall_ms_of(min(expiries)) + age_ms, wall_ms), wall_ms_of(max(expiries)) + offset_ms
        if item is not None:
            ends = ends_in(item)
            at_ms = min(at_ms, item.at_ms)
            offset_ms, last_ms = max(offset_ms, ends.offset_ms), max(last_ms, ends.last_ms)
        self.queue.replace(item, Item(at_ms, storage_key, _ENDS.pack(offset_ms, last_ms)))
        running.save(self._expiring.margin_ms)
