"""`QuorumCalls`: reads a key from a quorum, or stores entries on one."""

from collections.abc import Callable, Sequence

from crdtkv.errors import CrdtkvError
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.effects import Wait
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.responsible import Responsible
from crdtkv.node.quorum_calls.asking import Hedging
from crdtkv.node.quorum_calls.reading import Failed, GetCall, Then, ThenEntry
from crdtkv.node.quorum_calls.replica_selector import ReplicaSelector
from crdtkv.node.quorum_calls.replicating import AppliedEntry, ApplyCall, DeltaCall
from crdtkv.quorum.level import majority


class QuorumCalls:
    """Begins the calls of one node. All deadlines are monotonic."""

    def __init__(self, kernel: Kernel, local: LocalCopy, selector: ReplicaSelector) -> None:
        self._kernel = kernel
        self._local = local
        self.selector = selector
        self.hedging = Hedging(selector.latencies)

    def read(
        self,
        key: PlacedKey,
        responsibles: Sequence[Responsible],
        required: int,
        deadline_s: float,
        then: Then,
        failed: Failed,
        is_for_write: bool = False,
        first: Sequence[str] = (),
        waits: list[Wait] | None = None,
        then_large: ThenEntry | None = None,
    ) -> None:
        """Read a key from `required` of its responsible replicas, from those in `first` before others.

        Each answer is added to `waits`.
        """
        call = GetCall(self._kernel, self._local, self.selector, self.hedging, key, then, failed, is_for_write)
        call.then_large = then_large
        if waits is not None:
            call.waits = waits
        call.start(responsibles, required, deadline_s, first)

    def read_majority(self, key: PlacedKey, deadline_s: float, then: Then, failed: Failed) -> None:
        """Read a key from a majority of its home replicas."""
        cluster = self._kernel.cluster
        responsibles = cluster.responsibles(key.shard, is_sloppy=False)
        self.read(key, responsibles, majority(cluster.factor(key.shard)), deadline_s, then, failed)

    def apply(
        self,
        entries: Sequence[AppliedEntry],
        homes: Replicas,
        deadline_s: float,
        then: Callable[[], None],
        failed: Callable[[CrdtkvError], None],
        is_for_all: bool = False,
        declined: Callable[[], None] | None = None,
        is_full_here: bool = False,
    ) -> None:
        """Store entries of another data center on a majority of their common home replicas, or on all if `is_for_all`.

        `declined` is called in place of `failed` if a full disk is among the reasons.
        """
        call = ApplyCall(self._kernel, self._local, homes, is_for_all, then, failed)
        call.declined = declined
        if is_full_here:
            call.unable.add(self._kernel.cluster.node)
        call.start(entries, deadline_s)

    def delta_call(self, homes: Replicas, then: Callable[[], None], failed: Callable[[CrdtkvError], None]) -> DeltaCall:
        """Return a call that stores a delta of another data center on a majority."""
        return DeltaCall(self._kernel, self._local, homes, is_for_all=False, then=then, failed=failed)
