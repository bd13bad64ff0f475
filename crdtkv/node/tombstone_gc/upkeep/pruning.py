"""`Pruning`: removes the traces of removed members and fields from large entries (`crdt.traces`).

A node looks at an entry a while after it has changed, and prunes its own reset slots at once.

Removals that win, and `lww` fields without a value, are pruned by the first home replica, after three steps:

1. Anti-entropy has compared the shard with every other replica. All of them now make their writes after the
   removals.
2. Every node, in all data centers, has answered that it keeps no hint for the key.
3. Anti-entropy has compared the shard again. So every earlier write that a replica or a hint held is here.

`WaitingRemovals` takes these steps. They are stored (`replica.traced_keys`), and begin again under a new ring epoch.
"""

from functools import partial
from struct import Struct
from typing import Final, NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.parts import Parts
from crdtkv.crdt.traces import lasting_removals, spent_slots
from crdtkv.encoding import cbor
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.due_rows import Item
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.hint_search import HintSearch
from crdtkv.node.tombstone_gc.upkeep.batches import Upkeep
from crdtkv.node.tombstone_gc.upkeep.rule import Rule

#: Pruning sends the whole entry, so it waits until there is a trace for so many visible members or fields.
MEMBERS_A_TRACE: Final = 16
_WAIT: Final = Struct(">QQ?")
#: Puts a time after any comparison that began earlier in its step, despite rounding.
_LATER_MS: Final = 2


class _Wait(NamedTuple):
    """The removals in an encoded `context` wait for a comparison that began after the running time `since_ms`."""

    epoch: int
    since_ms: int
    has_no_hints: bool
    context: bytes


class WaitingRemovals(Rule):
    """The three steps of one node."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep, search: HintSearch) -> None:
        super().__init__(kernel, replica, upkeep, replica.entries.traced.waits)
        self._traced = replica.entries.traced
        self._search = search

    def until_ms(self) -> int:
        """See `Rule.until_ms`."""
        return self._traced.now_ms

    def is_waiting(self, storage_key: bytes) -> bool:
        """Return whether removals of a key are waiting."""
        return self._traced.waits.of(storage_key) is not None

    def begin_wait(self, storage_key: bytes, entry: Entry, at_ms: int) -> None:
        """Let the removals of an entry wait, unless earlier ones do."""
        waits, context = self._traced.waits, cbor.encode(entry.context.to_wire())
        if self._traced.has_room_in(waits) and not self.is_waiting(storage_key):
            waits.replace(None, self._from_now(Item(at_ms, storage_key, b""), False, context))

    def is_ready(self, item: Item) -> bool:
        """Return whether the present comparison of a wait is over."""
        wait = _wait_in(item)
        since_s = self._step.now.monotonic_s - (self._expiring.running.now_ms - wait.since_ms) / 1000
        return wait.epoch == self._cluster.epoch and self._upkeep.is_compared_since(item.storage_key, since_s)

    def chosen(self, waiting: list[Item], new: list[Item]) -> list[Item]:
        """Advance the waits; return those that are over."""
        over: list[Item] = []
        asked: list[Item] = []
        for item in waiting + new:
            wait = _wait_in(item)
            if not self._upkeep.serves(item.storage_key):
                self.queue.remove(item)
            elif wait.epoch != self._cluster.epoch:
                self.queue.put(self._from_now(item, False, wait.context))
            elif self.is_ready(item):
                (over if wait.has_no_hints else asked).append(item)
        if asked:
            self._search.find_unhinted([item.storage_key for item in asked], partial(self._found_unhinted, asked))
        return over

    def look(self, storage_key: bytes, entry: Entry, items: list[Item]) -> None:
        """Prune the removals that have waited, and let later ones begin to wait."""
        (item,) = items
        if not self.is_ready(item):  # the ring has changed while the entry was read
            return
        self.queue.remove(item)
        context = CausalContext.from_wire(cbor.decode_own(_wait_in(item).context))
        settled = [dots for dots in lasting_removals(entry) if all(dot in context for dot in dots)]
        self._upkeep.prune(storage_key, [dot for dots in settled for dot in dots])
        self._traced.note(storage_key)

    def _found_unhinted(self, asked: list[Item], storage_keys: frozenset[bytes]) -> None:
        for item in asked:
            wait = _wait_in(item)
            if item.storage_key in storage_keys and wait.epoch == self._cluster.epoch and self.queue.is_current(item):
                self.queue.put(self._from_now(item, True, wait.context))

    def _from_now(self, item: Item, has_no_hints: bool, context: bytes) -> Item:
        """Return the row of a wait whose next comparison begins after this step."""
        head = _WAIT.pack(self._cluster.epoch, self._expiring.running.now_ms + _LATER_MS, has_no_hints)
        return Item(item.at_ms, item.storage_key, head + context)


class Pruning(Rule):
    """The looks of one node at the entries that have changed."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep, removals: WaitingRemovals) -> None:
        super().__init__(kernel, replica, upkeep, replica.entries.traced.changed)
        self._traced = replica.entries.traced
        self._removals = removals

    def until_ms(self) -> int:
        """See `Rule.until_ms`."""
        return self._traced.now_ms

    def take_turn(self) -> None:
        """See `Rule.take_turn`."""
        self._traced.flush()
        super().take_turn()

    def is_ready(self, item: Item) -> bool:
        """Return true: a node's own slots need no proof."""
        return True

    def look(self, storage_key: bytes, entry: Entry, items: list[Item]) -> None:
        """Prune the reset slots of this node, and let the removals begin to wait."""
        for item in items:
            self.queue.remove(item)
        if self._upkeep.is_first_replica(storage_key) and _is_worth_it(len(lasting_removals(entry)), entry):
            self._removals.begin_wait(storage_key, entry, items[0].at_ms)
        actors = self._replica.write_actor.with_all_writes(storage_key, entry.context)
        slots = [dot for actor in actors for dot in spent_slots(entry, actor)]
        if _is_worth_it(len(slots), entry):
            self._upkeep.prune(storage_key, slots)


def _wait_in(item: Item) -> _Wait:
    epoch, since_ms, has_no_hints = _WAIT.unpack_from(item.value)
    return _Wait(epoch, since_ms, has_no_hints, item.value[_WAIT.size :])


def _is_worth_it(traces: int, entry: Entry) -> bool:
    state = entry.state
    return traces > 0 and isinstance(state, Parts) and traces * MEMBERS_A_TRACE >= state.count
