"""`ExpiredValues`: replaces expired entries by tombstones, so that they do not keep their space for a grace period.

Equal contexts must mean equal bytes, so no replica may drop a value silently. A node that wrote to the key removes
it by an operation with a dot, which replicates like any other and supersedes nothing but what has expired.

Readers only hide a value that their wall clock calls expired; a removal is final. So it needs two proofs:

- The time to live has really passed: this process has run for that long without a jump of its wall clock against its
  monotonic clock. Either the write was made during that time, and its expiry is by the same clock, or it is even older.
- Nobody has renewed the key in time: since it expired, anti-entropy has compared its shard with every other replica,
  in all data centers. A new expiry of a whole key carries no values, so it could not bring them back.
"""

from functools import partial
from typing import Final

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.map import Map
from crdtkv.errors import CrdtkvError
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.quorum_calls.applying import AppliedEntry
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.repair.spans import Bookmarks
from crdtkv.node.replica.disk_gate import WAIT_S, DiskGate, Work
from crdtkv.node.replica.expiry_queue import REMOVALS, Reminder
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import identity_in

#: The cluster version from which the queue is kept.
QUEUED_FROM: Final = 3
#: A change of the difference between the two clocks by this share of the margin is a jump; two may go unnoticed.
JUMP_SHARE: Final = 0.2
#: The bounds of a batch: reminders, and bytes of entries, which take long to parse if they are collections.
BATCH: Final = 128
BATCH_BYTES: Final = 512 * 1024
#: The pause after a full batch, and after any other.
BUSY_PAUSE_S: Final = 0.025
PAUSE_S: Final = 1.0
APPLY_TIMEOUT_S: Final = 5.0
#: The longest wait for a comparison; each is as long as it has taken so far.
AGAIN_MAX_MS: Final = 3_600_000
#: The types of fields whose deletion wins against a concurrent write.
_DELETE_WINS: Final = ("lww", "dwflag")


class ExpiredValues(Scheduled):
    """Works off the expiry queue of one node, one batch at a time; `local` and `remote` are its comparisons."""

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
        self._queue = replica.entries.expiring
        self._keys = keys
        self._gate = gate
        self._quorum_calls = quorum_calls
        self._local = local
        self._remote = remote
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
        until_ms = now.wall_ms - self._queue.margin_ms
        if not self._queue.is_kept or self._queue.first_ms > until_ms or not self._may_write:
            return
        due = self._queue.due(until_ms, BATCH)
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
        if abs(offset_ms - self._offset_ms) > JUMP_SHARE * self._queue.margin_ms:
            self._offset_ms, self._steady_since_s = offset_ms, now.monotonic_s
        return int(1000 * (now.monotonic_s - self._steady_since_s))

    def _remove(self, due: list[Reminder]) -> None:
        """Remove the values that have certainly expired, and send their tombstones to the other home replicas."""
        now, steady_ms, margin_ms = self._step.now, self._steady_ms(), self._queue.margin_ms
        removed: dict[Replicas, list[AppliedEntry]] = {}
        size_bytes = 0
        for reminder in due if self._may_write else []:
            if size_bytes >= BATCH_BYTES:
                self._next_at, self._is_behind = now.monotonic_s + BUSY_PAUSE_S, True
                break
            size_bytes += self._replica.entries.held(reminder.storage_key).size
            self._queue.remove(reminder)
            if not self._is_stored(reminder):
                continue
            wait_ms = max(reminder.ttl_ms - steady_ms, reminder.expires_ms + margin_ms - now.wall_ms)
            # Half of the margin is for the clocks of other nodes, half for the comparisons.
            ago_ms = min(steady_ms - reminder.ttl_ms, now.wall_ms - reminder.expires_ms - margin_ms // 2)
            if wait_ms <= 0 and not self._is_compared_since(reminder.storage_key, now.monotonic_s - ago_ms / 1000):
                wait_ms = min(max(ago_ms, margin_ms // 2), AGAIN_MAX_MS)
            if reminder.storage_key in self._replica.write_actor.reserved:
                wait_ms = max(wait_ms, margin_ms)  # a removal now would give the key a new actor
            if wait_ms > 0:
                self._queue.add(reminder._replace(due_ms=now.wall_ms + wait_ms - margin_ms))
                continue
            key = self._keys.from_peer(identity_in(reminder.storage_key))
            self._step.stats.count("expired_values_dropped")
            entry = self._replica.mutate(key, REMOVALS[key.type_tag], [], None, 0, 0).entry
            applied = AppliedEntry(key, entry.to_bytes(), b"", entry.state.newest())
            removed.setdefault(self._cluster.homes(key.shard), []).append(applied)
        for homes, entries in removed.items():
            self._unfinished += 1
            self._quorum_calls.apply(entries, homes, now.monotonic_s + APPLY_TIMEOUT_S, self._finished, self._failed)
        self._finished()

    def _is_stored(self, reminder: Reminder) -> bool:
        """Return whether the entry of a reminder still expires then and can be removed, and this node serves it."""
        if not self._cluster.serves(self._cluster.shards.shard_of(reminder.storage_key)):
            return False
        entry = self._replica.entries.get(reminder.storage_key)
        if entry is None or wall_ms_of(entry.expires_at or 0) != reminder.expires_ms:
            return False
        return entry.size >= self._queue.entry_bytes_min and not _has_fields_that_win(entry.state)

    def _is_compared_since(self, storage_key: bytes, since_s: float) -> bool:
        """Return whether this node has all that any replica of a key had at a monotonic time."""
        cluster = self._cluster
        shard = cluster.shards.shard_of(storage_key)
        times = [self._local.known_until_s(name, shard) for name in cluster.replicas(shard) if name != cluster.node]
        for datacenter in cluster.holders(shard):
            times += [self._remote.known_until_s(node.name, shard) for node in cluster.peers[datacenter].nodes]
        return min(times, default=since_s) >= since_s

    def _finished(self) -> None:
        self._unfinished -= 1

    def _failed(self, error: CrdtkvError) -> None:
        """Go on: hints and anti-entropy deliver the tombstones."""
        self._finished()


def _has_fields_that_win(state: CausalState) -> bool:
    """Return whether deleting a map would leave a field that wins against a write which it has not seen."""
    if not isinstance(state, Map):
        return False
    return any(field.type_tag in _DELETE_WINS or _has_fields_that_win(inner) for field, inner in state.fields.items())
