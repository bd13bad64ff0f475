"""`Upkeep`: the proofs that the rules share, and their operations, one batch at a time."""

from collections.abc import Callable, Container
from functools import partial
from typing import Final, NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt.deltas import PRUNE, VOID
from crdtkv.errors import CrdtkvError
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.quorum_calls.replicating import AppliedEntry
from crdtkv.node.repair.comparisons import Comparisons
from crdtkv.node.replica.disk_gate import WAIT_S, DiskGate
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import bucket_in, identity_in

#: The bounds of a batch: keys, and bytes of entries, which take long to parse if they are collections.
BATCH: Final = 128
BATCH_BYTES: Final = 512 * 1024
APPLY_TIMEOUT_S: Final = 5.0


class Upkeep:
    """The batches of one node; `proposed` are the storage keys with an open proposal of a conditional write here."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        keys: KeyCheck,
        gate: DiskGate,
        quorum_calls: QuorumCalls,
        comparisons: Comparisons,
        proposed: Container[bytes],
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._keys = keys
        self._gate = gate
        self._quorum_calls = quorum_calls
        self._comparisons = comparisons
        self._proposed = proposed
        #: The batch that waits for the disk, or its calls in flight.
        self._unfinished = 0
        self._made: dict[Replicas, list[AppliedEntry]] = {}

    @property
    def is_busy(self) -> bool:
        """Whether a batch is unfinished."""
        return self._unfinished > 0

    @property
    def operations(self) -> int:
        """The number of operations that the present batch has made."""
        return sum([len(entries) for entries in self._made.values()])

    @property
    def may_write(self) -> bool:
        """Whether this node may make operations now."""
        return self._cluster.may.upkeep and self._replica.entries.takes_removals

    def serves(self, storage_key: bytes) -> bool:
        """Return whether this node is a replica of a key, and still stores its bucket."""
        cluster = self._cluster
        return cluster.serves(cluster.shards.shard_of(storage_key)) and bucket_in(storage_key) not in cluster.closed

    def is_first_replica(self, storage_key: bytes) -> bool:
        """Return whether this node does the work on a key that only one in its data center needs to do."""
        cluster = self._cluster
        return cluster.node in cluster.replicas(cluster.shards.shard_of(storage_key))[:1]

    def is_in_use(self, storage_key: bytes) -> bool:
        """Return whether an unfinished write builds on an entry; an operation now could give the key a new actor."""
        return storage_key in self._replica.write_actor.reserved or storage_key in self._proposed

    def is_compared_since(self, storage_key: bytes, since_s: float) -> bool:
        """Return whether this node and every other replica of a key each have all that the other had at a time."""
        return self._comparisons.known_until_s(self._cluster.shards.shard_of(storage_key)) >= since_s

    def has_expired(self, expires_ms: int, ends_ms: int) -> bool:
        """Return whether a wall time has passed a margin ago, and its time to live is over at a running time."""
        expiring = self._replica.entries.expiring
        is_hidden = expires_ms + expiring.margin_ms <= self._step.now.wall_ms
        return is_hidden and expiring.running.has_passed(expires_ms, ends_ms)

    def is_final(self, storage_key: bytes, expires_ms: int, ends_ms: int) -> bool:
        """Return whether a value `has_expired`, and no other replica can hold a renewal of it."""
        if not self.has_expired(expires_ms, ends_ms):
            return False
        expiring, now = self._replica.entries.expiring, self._step.now
        # Half of the margin is for the clocks of other nodes, half for the comparisons.
        ago_ms = min(expiring.running.now_ms - ends_ms, now.wall_ms - expires_ms - expiring.margin_ms // 2)
        return self._has_renewals_until(storage_key, now.monotonic_s - ago_ms / 1000)

    def _has_renewals_until(self, storage_key: bytes, until_s: float) -> bool:
        """Return whether this node has every renewal of a stored key that another replica had at a time.

        This does not need equal replicas, which a full disk prevents.
        """
        if self.is_compared_since(storage_key, until_s):
            return True
        shard = self._cluster.shards.shard_of(storage_key)
        shown_s = self._comparisons.shown_until_s(shard)
        return shown_s >= until_s and not self._replica.entries.reserve.has_refused_renewal(shard, shown_s)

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

    def prune(self, storage_key: bytes, dots: list[Dot]) -> None:
        """Remove some traces of a key, if there are any."""
        if dots:
            self._step.stats.count("entries_pruned")
            self.make(storage_key, PRUNE, CausalContext(cloud=dots))

    def void(self, storage_key: bytes, dots: list[Dot]) -> None:
        """Remove some expired values of a key, if there are any."""
        if dots:
            self._step.stats.count("entries_voided")
            self.make(storage_key, VOID, CausalContext(cloud=dots))

    def _run(self, work: Callable[[], None]) -> None:
        try:
            if self.may_write:
                work()
        except CrdtkvError as error:  # a refused operation must not leave the batch unfinished for good
            self._step.contain(error)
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


class Backlog(NamedTuple):
    """How many items of a rule are `due`, and for how long the oldest has been; 0 if there is none."""

    due: int
    oldest_age_s: float
