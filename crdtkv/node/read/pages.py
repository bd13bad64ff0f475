"""`Pages`: begins the calls for pages of scans and ranges."""

from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.quorum_calls.reading import Failed
from crdtkv.node.read.paging import ScanThen, Sources
from crdtkv.node.read.ranging import RangeCall, RangePage, ReplicaSets
from crdtkv.node.read.scanning import PageRequest, ScanCall
from crdtkv.node.read.skipping import SKIP_WAIT_S, SkipCall
from crdtkv.node.replica.disk_gate import DiskGate
from crdtkv.storage.store import Store
from crdtkv.wire.compat.requests import UNINDEXED


class Pages:
    """The pages that one node coordinates. All deadlines are monotonic."""

    def __init__(self, kernel: Kernel, store: Store, gate: DiskGate, quorum_calls: QuorumCalls) -> None:
        self._kernel = kernel
        self._sources = Sources(store, gate, quorum_calls.selector, quorum_calls.read)
        self._gate = gate
        self._replica_sets = ReplicaSets(kernel.cluster)

    def scan(
        self, page: PageRequest, shard: int, required: int, deadline_s: float, then: ScanThen, failed: Failed
    ) -> int:
        """Read one page of a shard from `required` replicas; return the bytes that the call holds meanwhile."""
        call = ScanCall(self._kernel, self._sources, then, failed)
        call.start(page, shard, required, deadline_s)
        return call.size or self._gate.page_bytes(page.limit)

    def read_range(self, page: RangePage, required: int, deadline_s: float, then: ScanThen, failed: Failed) -> int:
        """Read one page of a key range from a quorum of every shard; return the bytes that the call holds meanwhile."""
        call = RangeCall(self._kernel, self._sources, then, failed)
        call.start(page, self._replica_sets, required, deadline_s)
        return call.size or self._gate.page_bytes(page.limit)

    def skip_range(self, page: RangePage, now: HybridTimestamp, then: ScanThen) -> None:
        """Find the first key of a range that has not ended on every replica; `UNINDEXED` if one does not answer."""
        kernel = self._kernel
        call = SkipCall(kernel, self._sources, then, lambda _: then([], UNINDEXED))
        call.now = now
        deadline_s = kernel.step.now.monotonic_s + SKIP_WAIT_S
        call.start(page, self._replica_sets, kernel.cluster.factor(page.first_shard), deadline_s)
