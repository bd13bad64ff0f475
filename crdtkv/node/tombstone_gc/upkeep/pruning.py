"""`Pruning`: removes the traces of removed members and fields from large entries (`crdt.traces`).

A node looks at an entry a while after it has changed, and prunes its own reset slots at once.

Removals that win, and `lww` fields without a value, are pruned by the first home replica, after three steps:

1. Anti-entropy has compared the shard with every other replica. All of them now make their writes after the
   removals.
2. Every node, in all data centers, has answered that it keeps no hint for the key.
3. Anti-entropy has compared the shard again. So every earlier write that a replica or a hint held is here.

The steps are kept in memory, under one ring epoch. After a restart they begin again with the next change of the
key.
"""

from functools import partial
from typing import Final

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt.deltas import PRUNE
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.parts import Parts
from crdtkv.crdt.traces import lasting_removals, spent_slots
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc import canvass
from crdtkv.node.tombstone_gc.hint_search import HintSearch
from crdtkv.node.tombstone_gc.upkeep.batches import BATCH, BATCH_BYTES, Backlog, Rule, Upkeep

#: Pruning sends the whole entry, so it waits until there is a trace for so many visible members or fields.
MEMBERS_A_TRACE: Final = 16
#: The most keys whose removals wait. Another one begins to wait at a later change.
WAITING_MAX: Final = 1024


class _Wait:
    """The removals in `context`, which wait for a comparison that began after `since_s`."""

    __slots__ = ("ask_at_s", "context", "has_no_hints", "is_over", "since_s")

    def __init__(self, context: CausalContext, since_s: float) -> None:
        self.context = context
        self.since_s = since_s
        self.ask_at_s = since_s
        self.has_no_hints = False
        self.is_over = False


class Pruning(Rule):
    """The pruning of one node."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep, search: HintSearch) -> None:
        super().__init__(kernel, replica, upkeep)
        self._cluster = kernel.cluster
        self._traced = replica.entries.traced
        self._search = search
        self._of_epoch = kernel.cluster.epoch
        self._waiting: dict[bytes, _Wait] = {}

    def begin_batch(self) -> None:
        """Advance the waiting removals, and begin with the keys that have changed a while ago."""
        now_s = self._step.now.monotonic_s
        if not self._upkeep.may_write:
            return
        self._advance(now_s)
        due = self._traced.due(now_s - self._replica.entries.expiring.margin_ms / 1000, BATCH)
        waited_s = max([0.0, *[now_s - wait.since_s for wait in self._waiting.values()]])
        self.backlog = Backlog(len(self._waiting.keys() | due), waited_s)
        if due:
            self._upkeep.begin(due, partial(self._prune_all, due))

    def _advance(self, now_s: float) -> None:
        if self._of_epoch != self._cluster.epoch:
            for storage_key in self._waiting:
                self._traced.note(storage_key, now_s)
            self._of_epoch, self._waiting = self._cluster.epoch, {}
        asked: dict[bytes, _Wait] = {}
        for storage_key, wait in self._waiting.items():
            if not self._upkeep.serves(storage_key):
                self._traced.note(storage_key, now_s)  # which ends the wait
            elif not self._upkeep.is_compared_since(storage_key, wait.since_s):
                continue
            elif wait.has_no_hints:
                wait.is_over = True
                self._traced.note(storage_key, now_s)
            elif wait.ask_at_s <= now_s and len(asked) < BATCH:
                wait.ask_at_s = now_s + canvass.TIMEOUT_S
                asked[storage_key] = wait
        if asked:
            self._search.find_unhinted([*asked], partial(self._found_unhinted, asked))

    def _found_unhinted(self, asked: dict[bytes, _Wait], storage_keys: frozenset[bytes]) -> None:
        for storage_key, wait in asked.items():
            if storage_key in storage_keys and not wait.has_no_hints:
                wait.has_no_hints, wait.since_s = True, self._after_now_s

    @property
    def _after_now_s(self) -> float:
        """A time after that of any comparison that began earlier in this step."""
        return self._step.now.monotonic_s + 0.001

    def _prune_all(self, due: list[bytes]) -> None:
        size_bytes = 0
        for storage_key in due:
            if size_bytes >= BATCH_BYTES:
                break
            self._traced.remove(storage_key)
            entry = self._replica.entries.get(storage_key) if self._upkeep.serves(storage_key) else None
            if entry is None:
                self._waiting.pop(storage_key, None)
            elif self._upkeep.is_in_use(storage_key):
                self._traced.note(storage_key, self._step.now.monotonic_s)
            else:
                size_bytes += entry.size
                self._prune(storage_key, entry)

    def _prune(self, storage_key: bytes, entry: Entry) -> None:
        actor = self._replica.write_actor.name_for(storage_key, entry.context)
        slots = spent_slots(entry, actor)
        dots = self._settled_removals(storage_key, entry) + (slots if _is_worth_it(len(slots), entry) else [])
        if dots:
            self._step.stats.count("entries_pruned")
            self._upkeep.make(storage_key, PRUNE, CausalContext(cloud=dots))

    def _settled_removals(self, storage_key: bytes, entry: Entry) -> list[Dot]:
        """Return the dots of the removals that have waited long enough; let the others begin to wait."""
        cluster, wait = self._cluster, self._waiting.get(storage_key)
        if wait is not None and not wait.is_over:
            return []
        self._waiting.pop(storage_key, None)
        if cluster.replicas(cluster.shards.shard_of(storage_key))[0] != cluster.node:
            return []
        removals = lasting_removals(entry)
        settled = [dots for dots in removals if wait is not None and all(dot in wait.context for dot in dots)]
        if _is_worth_it(len(removals) - len(settled), entry) and len(self._waiting) < WAITING_MAX:
            self._waiting[storage_key] = _Wait(entry.context, self._after_now_s)
        return [dot for dots in settled for dot in dots]


def _is_worth_it(traces: int, entry: Entry) -> bool:
    state = entry.state
    return traces > 0 and isinstance(state, Parts) and traces * MEMBERS_A_TRACE >= state.count
