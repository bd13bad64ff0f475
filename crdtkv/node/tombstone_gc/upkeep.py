"""`Upkeep`: makes the operations by which a node frees space of its own accord, one batch at a time.

Equal contexts must mean equal bytes, so no replica may drop anything silently. It makes an operation with a dot, which
replicates like any other. Three rules decide which: `ExpiredValues`, `ExpiredTraces` and `Pruning`. `Rules` runs them
in turn.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.deltas import PRUNE, VOID
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.parts import Parts
from crdtkv.crdt.traces import TRACED, expiring_actors, expiring_writes, lasting_removals, spent_slots
from crdtkv.errors import CrdtkvError
from crdtkv.ids import type_in
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.quorum_calls.replicating import AppliedEntry
from crdtkv.node.repair.spans import Bookmarks
from crdtkv.node.replica.disk_gate import WAIT_S, DiskGate
from crdtkv.node.replica.expiry_queue import REMOVALS, Reminder
from crdtkv.node.replica.expiry_windows import Window
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc import canvass
from crdtkv.node.tombstone_gc.hint_search import HintSearch
from crdtkv.ring.token import bucket_in, identity_in

#: The bounds of a batch: keys, and bytes of entries, which take long to parse if they are collections.
BATCH: Final = 128
BATCH_BYTES: Final = 512 * 1024
APPLY_TIMEOUT_S: Final = 5.0
#: The pause of a rule that has a backlog, and of any other.
BUSY_PAUSE_S: Final = 0.025
PAUSE_S: Final = 1.0


class Upkeep:
    """The batches of one node; `local` and `remote` are its comparisons."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        keys: KeyCheck,
        gate: DiskGate,
        quorum_calls: QuorumCalls,
        local: Bookmarks,
        remote: Bookmarks,
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._keys = keys
        self._gate = gate
        self._quorum_calls = quorum_calls
        self._local = local
        self._remote = remote
        #: The batch that waits for the disk, or its calls in flight.
        self._unfinished = 0
        self._made: dict[Replicas, list[AppliedEntry]] = {}

    @property
    def is_busy(self) -> bool:
        """Whether a batch is unfinished."""
        return self._unfinished > 0

    @property
    def is_supported(self) -> bool:
        """Whether all nodes understand the operations."""
        return self._cluster.features.upkeep

    @property
    def may_write(self) -> bool:
        """Whether this node may make operations now."""
        cluster = self._cluster
        if not cluster.counts or cluster.takes_no_writes or cluster.is_changing or self._replica.unconfirmed_by:
            return False
        return self.is_supported and self._replica.entries.takes_removals and not self._step.time.is_pending

    def serves(self, storage_key: bytes) -> bool:
        """Return whether this node is a replica of a key, and still stores its bucket."""
        cluster = self._cluster
        return cluster.serves(cluster.shards.shard_of(storage_key)) and bucket_in(storage_key) not in cluster.closed

    def is_compared_since(self, storage_key: bytes, since_s: float) -> bool:
        """Return whether this node and every other replica of a key each have all that the other had at a time."""
        shard = self._cluster.shards.shard_of(storage_key)
        times = [bookmarks.known_until_s(name, shard) for bookmarks, name in self._others(shard)]
        return min(times, default=since_s) >= since_s and not self._misses_a_node

    def has_renewals_until(self, storage_key: bytes, until_s: float) -> bool:
        """Return whether this node has every renewal of a stored key that another replica had at a time.

        This does not need equal replicas, which a full disk prevents.
        """
        if self.is_compared_since(storage_key, until_s):
            return True
        shard = self._cluster.shards.shard_of(storage_key)
        times = [bookmarks.shown_until_s(name, shard) for bookmarks, name in self._others(shard)]
        shown_s = min(times, default=until_s)
        if shown_s < until_s or self._misses_a_node:
            return False
        return not self._replica.entries.reserve.has_refused_renewal(shard, shown_s)

    @property
    def _misses_a_node(self) -> bool:
        """Whether a node was taken over: it is no replica, but may hold the only copy of a write."""
        return any(node.weight_back for node in self._cluster.ring.topology.nodes)

    def _others(self, shard: int) -> list[tuple[Bookmarks, str]]:
        """Return the other nodes that may be replicas of a shard, each with the bookmarks of its comparisons."""
        cluster = self._cluster
        others = [(self._local, name) for name in cluster.replicas(shard) if name != cluster.node]
        for datacenter in cluster.holders(shard):
            others += [(self._remote, node.name) for node in cluster.peers[datacenter].nodes]
        return others

    def begin(self, storage_keys: list[bytes], work: Callable[[], None]) -> None:
        """Call `work`, which may `make` operations, when these entries are read; not if that takes too long."""
        self._unfinished = 1
        need = self._gate.need_of_keys(storage_keys, True) if self._gate.is_active else None
        self._gate.run_or_hold(need, WAIT_S, partial(self._run, work), self._finished)

    def make(self, storage_key: bytes, operation: str, seen: CausalContext | None = None) -> None:
        """Make an operation; the other home replicas get its result at the end of the batch."""
        key = self._keys.from_peer(identity_in(storage_key))
        entry = self._replica.mutate(key, operation, [], seen, 0, 0).entry
        applied = AppliedEntry(key, entry.to_bytes(), b"", entry.state.newest())
        self._made.setdefault(self._cluster.homes(key.shard), []).append(applied)

    def _run(self, work: Callable[[], None]) -> None:
        if self.may_write:
            work()
        made, self._made = self._made, {}
        until_s = self._step.now.monotonic_s + APPLY_TIMEOUT_S
        for homes, entries in made.items():
            self._unfinished += 1
            self._quorum_calls.apply(entries, homes, until_s, self._finished, self._failed)
        self._finished()

    def _finished(self) -> None:
        self._unfinished -= 1

    def _failed(self, error: CrdtkvError) -> None:
        """Go on: hints and anti-entropy deliver the entries."""
        self._finished()


class Rule(ABC):
    """One reason for operations: it knows the keys that are due, the proof that each needs, and the operation."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep) -> None:
        self._step = kernel.step
        self._replica = replica
        self._upkeep = upkeep
        #: When its pause began, monotonic.
        self.paused_s = kernel.step.now.monotonic_s - PAUSE_S

    def is_behind(self) -> bool:
        """Return whether keys are due that the last batch had no room for."""
        return False

    @abstractmethod
    def begin_batch(self) -> None:
        """Pass the keys that are due, if any, to `Upkeep.begin`."""


class Rules(Scheduled):
    """Gives each rule its turn after its pause, while no batch is unfinished."""

    def __init__(self, kernel: Kernel, upkeep: Upkeep, rules: Sequence[Rule]) -> None:
        self._step = kernel.step
        self._upkeep = upkeep
        self._rules = rules

    def next_timer(self) -> float | None:
        """Return when a backlog is continued; anything else can wait for any step."""
        due = [rule.paused_s + BUSY_PAUSE_S for rule in self._rules if rule.is_behind()]
        return min(due) if due and not self._upkeep.is_busy else None

    def run_due(self) -> None:
        """Begin the batches that are due."""
        now_s = self._step.now.monotonic_s
        for rule in self._rules:
            if not self._upkeep.is_busy and now_s >= rule.paused_s + (BUSY_PAUSE_S if rule.is_behind() else PAUSE_S):
                rule.paused_s = now_s
                rule.begin_batch()


#: The longest wait for a comparison; each is as long as it has taken so far.
AGAIN_MAX_MS: Final = 3_600_000


class ExpiredValues(Rule):
    """Replaces expired entries by tombstones, so that they do not keep their space for a grace period.

    A node that wrote to the key removes the value by an operation that supersedes nothing but what has
    expired.

    Readers only hide a value that their wall clock calls expired; a removal is final. So it needs two proofs:

    - The time to live has really passed: this node has run for that long since the write (`replica.expiry_queue`).
    - Nobody has renewed the key in time: since it expired, anti-entropy has compared its shard with every other
      replica, in all data centers. A new expiry of a whole key carries no values, so it could not bring them back.

    The first proof covers only this node's writes. So it waits until other nodes have voided their increments and
    fields.
    """

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep) -> None:
        super().__init__(kernel, replica, upkeep)
        self._queue = replica.entries.expiring
        self._is_behind = False
        self._queue.is_kept = upkeep.is_supported

    def is_behind(self) -> bool:
        """See `Rule.is_behind`."""
        return self._is_behind

    def begin_batch(self) -> None:
        """Begin with the reminders that are due."""
        now, self._is_behind = self._step.now, False
        self._queue.is_kept = self._upkeep.is_supported
        if self._queue.first_ms and not self._queue.is_empty:
            self._queue.running.save(self._queue.margin_ms)
        until_ms = now.wall_ms - self._queue.margin_ms
        if self._queue.first_ms > until_ms or not self._upkeep.may_write:
            return
        due = self._queue.due(until_ms, BATCH)
        self._is_behind = len(due) == BATCH
        self._upkeep.begin([one.storage_key for one in due], partial(self._remove, due))

    def _remove(self, due: list[Reminder]) -> None:
        """Remove the values that have certainly expired."""
        now, running_ms, margin_ms = self._step.now, self._queue.running.now_ms, self._queue.margin_ms
        size_bytes = 0
        for reminder in due:
            if size_bytes >= BATCH_BYTES:
                self.paused_s, self._is_behind = now.monotonic_s, True
                break
            size_bytes += self._replica.entries.held(reminder.storage_key).size
            self._queue.remove(reminder)
            if not self._is_stored(reminder):
                continue
            wait_ms = max(reminder.ends_ms - running_ms, reminder.expires_ms + margin_ms - now.wall_ms)
            # Half of the margin is for the clocks of other nodes, half for the comparisons.
            ago_ms = min(running_ms - reminder.ends_ms, now.wall_ms - reminder.expires_ms - margin_ms // 2)
            since_s = now.monotonic_s - ago_ms / 1000
            if wait_ms <= 0 and not self._is_settled(reminder.storage_key, since_s):
                wait_ms = min(max(ago_ms, margin_ms // 2), AGAIN_MAX_MS)
            if reminder.storage_key in self._replica.write_actor.reserved:
                wait_ms = max(wait_ms, margin_ms)  # a removal now would give the key a new actor
            if wait_ms > 0:
                self._queue.add(reminder._replace(due_ms=now.wall_ms + wait_ms - margin_ms))
                continue
            self._step.stats.count("expired_values_dropped")
            self._upkeep.make(reminder.storage_key, REMOVALS[type_in(identity_in(reminder.storage_key))])

    def _is_settled(self, storage_key: bytes, since_s: float) -> bool:
        """Return whether no other node can have a renewal, or an increment or field whose time has not passed."""
        entry = self._replica.entries.get(storage_key)
        if entry is None or not self._upkeep.has_renewals_until(storage_key, since_s):
            return False
        if entry.type_tag not in TRACED:
            return True
        return expiring_actors(entry) <= {self._replica.write_actor.name_for(storage_key, entry.context)}

    def _is_stored(self, reminder: Reminder) -> bool:
        """Return whether the entry of a reminder still expires then and is worth removing, and this node serves it."""
        entry = self._replica.entries.get(reminder.storage_key) if self._upkeep.serves(reminder.storage_key) else None
        if entry is None or wall_ms_of(entry.expires_at or 0) != reminder.expires_ms:
            return False
        return entry.size >= self._queue.entry_bytes_min


class ExpiredTraces(Rule):
    """Turns the expired slots and `lww` versions of this node into traces, which `Pruning` removes.

    That is final, so the time to live must have really passed (`replica.expiry_windows`), and by the wall clock a
    margin ago, so that no reader sees a difference. No other node is asked: only its own actor can renew a slot, and
    nothing renews a version of a field.
    """

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep) -> None:
        super().__init__(kernel, replica, upkeep)
        self._queue = replica.entries.expiring
        self._windows = replica.entries.windows
        self._is_held = False

    def is_behind(self) -> bool:
        """See `Rule.is_behind`."""
        return self._windows.is_in_pass and not self._is_held

    def begin_batch(self) -> None:
        """Begin with the windows that are over."""
        queue = self._queue
        until_ms = self._step.now.wall_ms - queue.margin_ms
        self._is_held = self._windows.first_ms > until_ms or not self._upkeep.may_write
        if not self._is_held:
            running_ms = queue.running.now_ms
            over = [window for window in self._windows.due(until_ms, BATCH) if window.ends_ms <= running_ms]
            if over:
                self._upkeep.begin([window.storage_key for window in over], partial(self._void_all, over))
        if self._windows.first_ms and not self._windows.is_empty:
            queue.running.save(queue.margin_ms)

    def _void_all(self, over: list[Window]) -> None:
        by_key: dict[bytes, list[Window]] = {}
        for window in over:
            # The batch may have waited for the disk, while the clock was set back.
            if window.until_ms <= self._step.now.wall_ms and self._windows.is_current(window):
                by_key.setdefault(window.storage_key, []).append(window)
        size_bytes = 0
        for storage_key, windows in by_key.items():
            if size_bytes >= BATCH_BYTES:
                self._windows.again_from(windows[0])
                break
            if storage_key in self._replica.write_actor.reserved:  # an operation now would give the key a new actor
                continue
            entry = self._replica.entries.get(storage_key) if self._upkeep.serves(storage_key) else None
            if entry is not None:
                size_bytes += entry.size
                self._void(storage_key, entry, windows)
            for window in windows:
                self._windows.remove(window)

    def _void(self, storage_key: bytes, entry: Entry, windows: list[Window]) -> None:
        actor = self._replica.write_actor.name_for(storage_key, entry.context)
        dots = [
            dot
            for dot, expires_at in expiring_writes(entry, actor).items()
            if any(self._windows.covers(window, dot, expires_at) for window in windows)
        ]
        if not dots:
            return
        self._step.stats.count("entries_voided")
        self._upkeep.make(storage_key, VOID, CausalContext(cloud=dots))
        after = self._replica.entries.get(storage_key)
        if after is not None and after.expires_at != entry.expires_at:
            self._queue.outlived(storage_key, after)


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
    """Removes the traces of removed members and fields from large entries (`crdt.traces`).

    A node looks at an entry a while after it has changed, and prunes its own reset slots at once.

    Removals that win, and `lww` fields without a value, are pruned by the first home replica, after three steps:

    1. Anti-entropy has compared the shard with every other replica. All of them now make their writes after the
       removals.
    2. Every node, in all data centers, has answered that it keeps no hint for the key.
    3. Anti-entropy has compared the shard again. So every earlier write that a replica or a hint held is here.

    The steps are kept in memory, under one ring epoch. After a restart they begin again with the next change of the
    key.
    """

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
            elif storage_key in self._replica.write_actor.reserved:  # an operation now would give the key a new actor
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
