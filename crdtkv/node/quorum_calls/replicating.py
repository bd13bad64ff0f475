"""`ReplicateCall`: a batch of entries on its way to their replicas, until enough of those have stored it.

A replica that is about to follow a new ring epoch, or to enroll, sends a transient refusal: it is asked again. One that
is lost, or does not answer before the deadline, is remembered by hints, if this node holds the entries itself.
That also holds after the quorum has answered: hints are how a replica learns that it is stale.
"""

from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import ClassVar, Final, NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.errors import CrdtkvError, InsufficientStorage, WriteTimeout
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import AGAIN_S, BEHIND, TRANSIENT_REFUSALS, WRITE_BYTES, Call
from crdtkv.node.kernel.cluster_view import ClusterView, Replicas
from crdtkv.node.kernel.effects import Wait
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.quorum.tally import Outcome, Tally, tally_of
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import ApplyEntries, ReplicaWritten, WriteReplica

Then = Callable[[], None]
Failed = Callable[[CrdtkvError], None]

#: A call that has settled waits for further replicas until it is this old, however late its deadline is.
LINGER_S: Final = 5.0


class ReplicateCall(Call):
    """One batch in flight. It settles once, by `succeeded` or `failed`.

    This node may count before its fsync. Then all that `succeeded` sends must wait until its own commit is durable.
    """

    counts_replicas: ClassVar[bool] = True

    def __init__(self, kernel: Kernel, local: LocalCopy, tally: Tally, is_held_here: bool) -> None:
        super().__init__(kernel)
        self._local = local
        self._tally = tally
        self._is_held_here = is_held_here
        self._is_settled = False
        #: Whether the answers of further replicas matter even after the call has failed.
        self._may_be_answered = False
        self._waiting: set[str] = set()
        self._again: list[str] = []
        self._started_s = kernel.step.now.monotonic_s
        #: The answers of replicas, for the description of a request.
        self.waits: list[Wait] = []

    @property
    def storage_keys(self) -> Collection[bytes]:
        """The storage keys of the entries."""
        return [key.storage_key for key in self.keys()]

    @abstractmethod
    def keys(self) -> list[PlacedKey]:
        """Return the keys of the entries."""

    @abstractmethod
    def send_to(self, replica: str) -> None:
        """Send the request to a replica, or send it again."""

    @abstractmethod
    def succeeded(self) -> None:
        """Report that enough replicas have stored the entries."""

    @abstractmethod
    def failed(self, error: CrdtkvError) -> None:
        """Report that they have not, and cannot any more."""

    @abstractmethod
    def held_bytes(self) -> int:
        """Return about how much memory the call takes."""

    def linger(self) -> None:
        """Note that the call has settled, and still waits for replicas."""
        if self._calls.get(self.number) is self:
            self._calls.linger(self.number, self.held_bytes())
            self.set_timer(self._started_s + LINGER_S, "deadline")

    def remember(self, replica: str) -> None:
        """Store hints for a replica that may lack the entries."""
        if self._is_held_here:
            for key in self.keys():
                self._local.add_hint_ref(key, replica)

    def stored(self, replica: str, requests: int = 1) -> None:
        """Count a replica that has stored the entries."""
        now_s = self._step.now.monotonic_s
        self._step.stats.replica_rpc("write", now_s - self._started_s, requests)
        self.waits.append(Wait("write", replica, self._started_s, now_s))
        self._waiting.discard(replica)
        self._tally.ok(replica)
        self.progress()

    def lost(self, replica: str) -> None:
        """Count a lost replica as failed, and store hints for it."""
        if replica in self._waiting:
            self._waiting.discard(replica)
            self.remember(replica)
            self._tally.fail(replica)
            self.progress()

    def refused(self, replica: str, code: str) -> None:
        """Ask again after a transient refusal; else give the replica up."""
        if code not in TRANSIENT_REFUSALS:
            self.lost(replica)
        elif replica in self._waiting:
            self._may_be_answered = True
            if not self._again:
                self.set_timer(self._step.now.monotonic_s + AGAIN_S, "again")
            self._again.append(replica)

    def timer(self, purpose: str) -> None:
        """Send again after a refusal, or fail at the deadline, with hints for the replicas that have not answered."""
        if purpose == "again":
            again, self._again = self._again, []
            for replica in again:
                if replica in self._waiting:
                    self.send_to(replica)
            return
        for replica in sorted(self._waiting):
            self.remember(replica)
            self.waits.append(Wait("write", replica, self._started_s, self._step.now.monotonic_s, is_answered=False))
        self._settle_as_failed()
        self.end()

    def outcome(self) -> Outcome:
        """Return whether enough replicas have stored the entries, or still can."""
        return self._tally.outcome

    def progress(self) -> None:
        """Settle if the outcome is known, and end if no further answer matters."""
        outcome = self.outcome()
        if outcome is Outcome.REACHED and not self._is_settled:
            self._is_settled = True
            self.succeeded()
        elif outcome is Outcome.IMPOSSIBLE:
            self._settle_as_failed()
        if self._is_settled and self._waiting and (self._may_be_answered or outcome is Outcome.REACHED):
            self.linger()
        elif self._is_settled:
            self.end()

    def _settle_as_failed(self) -> None:
        if not self._is_settled:
            self._is_settled = True
            self.failed(WriteTimeout(self._tally.received, self._tally.required))


class AppliedEntry(NamedTuple):
    """An entry for the home replicas. `base_digest` is as in `Write`, `newest` the highest timestamp in the entry."""

    key: PlacedKey
    entry: bytes
    base_digest: bytes
    newest: HybridTimestamp


class ApplyCall(ReplicateCall):
    """Writes the entries of a message from another data center to the home replicas that they share.

    All entries go in one message, and are acknowledged together (`ApplyEntries`). An entry that this node has just
    merged is sent as it is stored now, with the digest of the entry that it was merged into: a replica that holds that
    very entry stores the result unread, as it does with the writes of a coordinator here (`Replica.receive`).

    A change of the ring waits only for the calls of nodes that answer its comparisons (`Calls.has_outdated`). So a
    call may reach the old replicas after they were compared, and also needs a quorum of the ring in which it ends.
    """

    def __init__(
        self, kernel: Kernel, local: LocalCopy, homes: Replicas, is_for_all: bool, then: Then, failed: Failed
    ) -> None:
        cluster = kernel.cluster
        alive = [name for name in homes.nodes if cluster.is_alive(name)]
        super().__init__(kernel, local, _tally_among(alive, homes, is_for_all, cluster), cluster.node in homes.nodes)
        self._homes = homes
        self._epoch = cluster.epoch
        self._is_for_all = is_for_all
        self._then = then
        self._failed = failed
        self._keys: list[PlacedKey] = []
        self._rows: list[object] = []
        #: The replicas that lack space, or the basis of a delta; this node may be among them from the start.
        self.unable: set[str] = set()
        #: Called in place of `failed` if there are any.
        self.declined: Then | None = None

    def keys(self) -> list[PlacedKey]:
        """Return the keys of the entries."""
        return self._keys

    def held_bytes(self) -> int:
        """Return the size of the entries."""
        return WRITE_BYTES + sum([len(item) for item in self._rows if isinstance(item, bytes)])

    def start(self, entries: Sequence[AppliedEntry], deadline_s: float) -> None:
        """Send the entries to all home replicas that are alive; if this node is one, it has them or is `unable`."""
        cluster = self._cluster
        self._keys = [entry.key for entry in entries]
        self._rows = [
            item for key, entry, base_digest, newest in entries for item in (key.identity, entry, base_digest, newest)
        ]
        self.enter(deadline_s)
        for name in self._homes.nodes:
            if name in self.unable:
                self._tally.fail(name)
            elif name == cluster.node:
                self._tally.ok(name)
            elif cluster.is_alive(name):
                self._waiting.add(name)
                self.send_to(name)
            else:
                self.remember(name)
        self.progress()

    def answered(self, replica: str, message: Message) -> None:
        """Count the acknowledgment of a replica."""
        if replica in self._waiting and isinstance(message, ReplicaWritten):
            self.stored(replica)

    def outcome(self) -> Outcome:
        """Return the outcome under the ring in which the call began and, if necessary, under the present one."""
        cluster, outcome = self._cluster, self._tally.outcome
        if self._epoch == cluster.epoch or self._is_settled or outcome is not Outcome.REACHED:
            return outcome
        holders = {wait.node for wait in self.waits if wait.is_answered}
        if self._is_held_here and cluster.node not in self.unable:
            holders.add(cluster.node)
        if self._is_quorum_now(holders):
            return outcome
        return Outcome.PENDING if self._is_quorum_now(holders | self._waiting) else Outcome.IMPOSSIBLE

    def _is_quorum_now(self, replicas: set[str]) -> bool:
        cluster = self._cluster
        # Not `key.shard`: a bucket that has moved meanwhile has other shards.
        for homes in {cluster.homes(cluster.shards.shard_of(key.storage_key)) for key in self._keys}:
            if homes.nodes and _tally_among(replicas, homes, self._is_for_all, cluster).outcome is Outcome.IMPOSSIBLE:
                return False
        return True

    def refused(self, replica: str, code: str) -> None:
        """Note a replica that is `unable`."""
        if code in (InsufficientStorage.code, BEHIND):
            self.unable.add(replica)
        super().refused(replica, code)

    def send_to(self, replica: str) -> None:
        """Send all entries."""
        self._step.effects.send_when_durable(replica, ApplyEntries(self.number, self._rows))

    def succeeded(self) -> None:
        """Tell the caller."""
        self._then()

    def failed(self, error: CrdtkvError) -> None:
        """Give the caller the error."""
        if self.unable and self.declined is not None:
            self.declined()
        else:
            self._failed(error)


class DeltaCall(ApplyCall):
    """Writes one delta from another data center. It waits for all replicas, so that one that is behind gets a hint."""

    _request: WriteReplica

    def start_delta(self, key: PlacedKey, delta: bytes, basis: CausalContext, is_held: bool, deadline_s: float) -> None:
        """Send the delta; it `is_held` if this node has merged it."""
        if self._is_held_here and not is_held:
            self.unable.add(self._cluster.node)
        self._is_held_here, self._may_be_answered = is_held, True
        self._request = WriteReplica(0, key.identity, delta, 0, [*basis.to_wire()])
        self.start([AppliedEntry(key, delta, b"", 0)], deadline_s)

    def send_to(self, replica: str) -> None:
        """Send the delta with its basis."""
        self._step.effects.send_when_durable(replica, self._request._replace(id=self.number))


def _tally_among(names: Iterable[str], homes: Replicas, is_for_all: bool, cluster: ClusterView) -> Tally:
    """Return a tally of those of the named nodes that count in a quorum of `homes`."""
    counted = [name for name in names if name in homes.counted and name not in cluster.uncounted]
    required = homes.required(is_for_all)
    return tally_of(counted, required, homes.joint(required))
