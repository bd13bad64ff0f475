"""`Upkeep`: makes the operations by which a node frees space of its own accord, one batch at a time.

Equal contexts must mean equal bytes, so no replica may drop anything silently. It makes an operation with a dot, which
replicates like any other. Three rules decide which: `expired_values`, `expired_traces` and `pruning`. `Rules` runs them
in turn.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from crdtkv.causality.context import CausalContext
from crdtkv.errors import CrdtkvError
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.quorum_calls.applying import AppliedEntry
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.repair.spans import Bookmarks
from crdtkv.node.replica.disk_gate import WAIT_S, DiskGate
from crdtkv.node.replica.replica import Replica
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
        return self.is_supported and self._replica.entries.has_disk_space and not self._step.time.is_pending

    def serves(self, storage_key: bytes) -> bool:
        """Return whether this node is a replica of a key, and still stores its bucket."""
        cluster = self._cluster
        return cluster.serves(cluster.shards.shard_of(storage_key)) and bucket_in(storage_key) not in cluster.closed

    def is_compared_since(self, storage_key: bytes, since_s: float) -> bool:
        """Return whether this node and every other replica of a key each have all that the other had at a time."""
        cluster = self._cluster
        shard = cluster.shards.shard_of(storage_key)
        times = [self._local.known_until_s(name, shard) for name in cluster.replicas(shard) if name != cluster.node]
        for datacenter in cluster.holders(shard):
            times += [self._remote.known_until_s(node.name, shard) for node in cluster.peers[datacenter].nodes]
        return min(times, default=since_s) >= since_s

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
