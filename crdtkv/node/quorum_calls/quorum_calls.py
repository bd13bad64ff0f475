"""`QuorumCalls`: builds all quorum reads, writes and scans."""

from collections.abc import Callable, Sequence

from crdtkv.errors import CrdtkvError
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.effects import Wait
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.responsible import Responsible
from crdtkv.node.kernel.write_quorum import WriteQuorum
from crdtkv.node.quorum_calls.applying import AppliedEntry, ApplyCall
from crdtkv.node.quorum_calls.client_write import ClientWrite, Writer
from crdtkv.node.quorum_calls.digest_reading import DigestReads
from crdtkv.node.quorum_calls.hedging import Hedging
from crdtkv.node.quorum_calls.paging import ScanThen, Sources
from crdtkv.node.quorum_calls.ranging import RangeCall, RangePage, ReplicaSets
from crdtkv.node.quorum_calls.reading import Failed, GetCall, Then, ThenEntry
from crdtkv.node.quorum_calls.replica_selector import ReplicaSelector
from crdtkv.node.quorum_calls.scanning import PageRequest, ScanCall
from crdtkv.node.quorum_calls.shared_writing import MESSAGE_BYTES, SharedWrites
from crdtkv.node.quorum_calls.skipping import SKIP_WAIT_S, SkipCall
from crdtkv.node.quorum_calls.writing import PutCall
from crdtkv.node.replica.disk_gate import DiskGate
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.writes import Part
from crdtkv.quorum.level import majority
from crdtkv.storage.store import Store
from crdtkv.wire.compat.requests import UNINDEXED


class QuorumCalls(Scheduled):
    """Begins the calls of one node. All deadlines are monotonic."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        local: LocalCopy,
        store: Store,
        gate: DiskGate,
        selector: ReplicaSelector,
    ) -> None:
        self._kernel = kernel
        self._replica = replica
        self._local = local
        self._sources = Sources(store, gate, selector, self.read)
        self._gate = gate
        self._selector = selector
        self._replica_sets = ReplicaSets(kernel.cluster)
        self._hedging = Hedging(selector.latencies)
        self.digest_reads = DigestReads(kernel, local, selector, self._hedging)
        self._shared_writes = SharedWrites(kernel, replica, local)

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

        Each answer is added to `waits`, those of `write` as well.
        """
        call = GetCall(self._kernel, self._local, self._selector, self._hedging, key, then, failed, is_for_write)
        call.then_large = then_large
        if waits is not None:
            call.waits = waits
        call.start(responsibles, required, deadline_s, first)

    def run_due(self) -> None:
        """Send the digest reads and the writes of this step."""
        self.digest_reads.run_due()
        self._shared_writes.run_due()

    def next_timer(self) -> float | None:
        """Return None: the deadlines are in the table of calls."""
        return None

    def read_majority(self, key: PlacedKey, deadline_s: float, then: Then, failed: Failed) -> None:
        """Read a key from a majority of its home replicas."""
        cluster = self._kernel.cluster
        responsibles = cluster.responsibles(key.shard, is_sloppy=False)
        self.read(key, responsibles, majority(cluster.factor(key.shard)), deadline_s, then, failed)

    def write(
        self, write: ClientWrite, quorum: WriteQuorum, writer: Writer, part: Part | None = None, made_on: bytes = b""
    ) -> None:
        """Store a write on its other replicas; `writer` answers the client. `Write` describes `part` and `made_on`."""
        if part is None and not quorum.has_fallbacks and write.entry.size < MESSAGE_BYTES:
            self._shared_writes.add(write, quorum, writer, made_on)
        else:
            PutCall(self._kernel, self._replica, self._local, write, quorum, writer).start(part)

    def apply(
        self,
        entries: Sequence[AppliedEntry],
        homes: Replicas,
        deadline_s: float,
        then: Callable[[], None],
        failed: Callable[[CrdtkvError], None],
        required: int | None = None,
    ) -> None:
        """Store entries of another data center on `required` (a majority) of the home replicas that they share."""
        if required is None:
            required = majority(len(homes.before))
        ApplyCall(self._kernel, self._local, then, failed).start(entries, homes, required, deadline_s)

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

    def skip_range(self, page: RangePage, then: ScanThen) -> None:
        """Find the first key of a range that has not ended on every replica; `UNINDEXED` if one does not answer."""
        kernel = self._kernel
        call = SkipCall(kernel, self._sources, then, lambda _: then([], UNINDEXED))
        call.now = self._replica.expiry_now
        deadline_s = kernel.step.now.monotonic_s + SKIP_WAIT_S
        call.start(page, self._replica_sets, kernel.cluster.factor(page.first_shard), deadline_s)
