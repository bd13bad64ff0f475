"""`ExpiredValues`: replaces expired values by tombstones, so that they do not keep their space for a grace period.

Equal contexts must mean equal bytes, so no replica may drop a value silently. The node that wrote the value removes
it by an operation with a dot, which replicates like any other and supersedes nothing but that value.

Readers only hide a value that their wall clock calls expired; a removal is final. So it also needs proof that the time
to live has really passed: this process has run for that long without a jump of its wall clock against its monotonic
clock. Either the value was written during that time, and its expiry is by the same clock, or it is even older.
"""

from functools import partial
from typing import Final

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.errors import CrdtkvError
from crdtkv.ids import node_of
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.quorum_calls.applying import AppliedEntry
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.replica.disk_gate import WAIT_S, DiskGate, Work
from crdtkv.node.replica.expiry_queue import REMOVALS, Reminder
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import identity_in

#: The cluster version from which the queue is kept.
QUEUED_FROM: Final = 3
#: A larger change of the difference between the two clocks is a jump.
JUMP_MS: Final = 2_000
#: How long a value stays after its expiry: more than two jumps that go unnoticed.
MARGIN_MS: Final = 10_000
BATCH: Final = 128
#: The pause after a full batch, and after any other.
BUSY_PAUSE_S: Final = 0.025
PAUSE_S: Final = 1.0
APPLY_TIMEOUT_S: Final = 5.0


class ExpiredValues(Scheduled):
    """Works off the expiry queue of one node, one batch at a time."""

    def __init__(
        self, kernel: Kernel, replica: Replica, keys: KeyCheck, gate: DiskGate, quorum_calls: QuorumCalls
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._queue = replica.entries.expiring
        self._keys = keys
        self._gate = gate
        self._quorum_calls = quorum_calls
        now = kernel.step.now
        #: Since when (monotonic) the wall clock has been this far ahead of the monotonic one.
        self._steady_since_s = now.monotonic_s
        self._offset_ms = now.wall_ms - 1000 * now.monotonic_s
        self._next_at = now.monotonic_s
        self._is_behind = False
        #: The batch that waits for the disk, or its calls in flight.
        self._unfinished = 0
        self._queue.is_kept = self._cluster.ring.topology.cluster_version >= QUEUED_FROM

    def next_timer(self) -> float | None:
        """Return when a backlog is continued; anything else can wait for any step."""
        return self._next_at if self._is_behind and not self._unfinished else None

    def run_due(self) -> None:
        """Begin the next batch, if one is due."""
        now = self._step.now
        if self._unfinished or now.monotonic_s < self._next_at:
            return
        self._next_at, self._is_behind = now.monotonic_s + PAUSE_S, False
        self._queue.is_kept = self._cluster.ring.topology.cluster_version >= QUEUED_FROM
        self._steady_ms()
        if not self._queue.is_kept or self._queue.first_ms > now.wall_ms - MARGIN_MS or not self._may_write:
            return
        due = self._queue.due(now.wall_ms - MARGIN_MS, BATCH)
        if len(due) == BATCH:
            self._next_at, self._is_behind = now.monotonic_s + BUSY_PAUSE_S, True
        self._unfinished = 1
        need = self._gate.need_of_keys([one.storage_key for one in due], True) if self._gate.is_active else None
        if need is None:
            self._remove(due)
        else:
            self._gate.hold(need, Work(None, 0, now.monotonic_s + WAIT_S, partial(self._remove, due), self._finished))

    @property
    def _may_write(self) -> bool:
        cluster = self._cluster
        if not cluster.counts or cluster.takes_no_writes or cluster.is_changing or self._replica.unconfirmed_by:
            return False
        return self._replica.entries.has_disk_space

    def _steady_ms(self) -> int:
        """Return for how long the wall clock has not jumped."""
        now = self._step.now
        offset_ms = now.wall_ms - 1000 * now.monotonic_s
        if abs(offset_ms - self._offset_ms) > JUMP_MS:
            self._offset_ms, self._steady_since_s = offset_ms, now.monotonic_s
        return int(1000 * (now.monotonic_s - self._steady_since_s))

    def _remove(self, due: list[Reminder]) -> None:
        """Remove the values that have certainly expired, and send their tombstones to the other home replicas."""
        now, steady_ms = self._step.now, self._steady_ms()
        removed: dict[Replicas, list[AppliedEntry]] = {}
        for reminder in due if self._may_write else []:
            self._queue.remove(reminder)
            if not self._is_stored(reminder):
                continue
            wait_ms = max(reminder.ttl_ms - steady_ms, reminder.expires_ms + MARGIN_MS - now.wall_ms)
            if reminder.storage_key in self._replica.write_actor.reserved:
                wait_ms = max(wait_ms, MARGIN_MS)  # a removal now would give the key a new actor
            if wait_ms > 0:
                self._queue.add(reminder._replace(due_ms=now.wall_ms + wait_ms))
                continue
            key = self._keys.from_peer(identity_in(reminder.storage_key))
            entry = self._replica.mutate(key, REMOVALS[key.type_tag], [], None, 0, 0).entry
            applied = AppliedEntry(key, entry.to_bytes(), b"", entry.state.newest())
            removed.setdefault(self._cluster.homes(key.shard), []).append(applied)
            self._step.stats.count("expired_values_dropped")
        for homes, entries in removed.items():
            self._unfinished += 1
            self._quorum_calls.apply(entries, homes, now.monotonic_s + APPLY_TIMEOUT_S, self._finished, self._failed)
        self._finished()

    def _is_stored(self, reminder: Reminder) -> bool:
        """Return whether the value of a reminder is still all that its key holds, and this node serves the key."""
        if not self._cluster.serves(self._cluster.shards.shard_of(reminder.storage_key)):
            return False
        entry = self._replica.entries.get(reminder.storage_key)
        if entry is None or wall_ms_of(entry.expires_at or 0) != reminder.expires_ms:
            return False
        return [node_of(dot.actor) for dot in entry.state.dots()] == [self._cluster.node]

    def _finished(self) -> None:
        self._unfinished -= 1

    def _failed(self, error: CrdtkvError) -> None:
        """Go on: hints and anti-entropy deliver the tombstones."""
        self._finished()
