"""`BucketTraffic`: counts the reads and writes that a node's clients ask for, by bucket.

A request counts when it arrives from a client, whatever its outcome, and not again at a node that it is forwarded to.
So the counts of all nodes add up. Each key of a get is one read, and so is each page of a scan or a range.

Only buckets in force are counted, which bounds the table. A bucket that is dropped and created again begins at zero.
No decision depends on the counts.
"""

from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.wire.client_messages import GetRequest, MutateRequest, QueryRequest, RangeRequest, ScanRequest
from crdtkv.wire.conditional_messages import GET, ConditionalRequest, is_withdrawal
from crdtkv.wire.messages import Message


class _Counts:
    """The requests for one generation of a bucket, whose identities begin with `prefix`."""

    __slots__ = ("generation", "prefix", "reads", "writes")

    def __init__(self, prefix: bytes, generation: int) -> None:
        self.prefix = prefix
        self.generation = generation
        self.reads = 0
        self.writes = 0


class BucketTraffic:
    """The counts of one node since its start."""

    def __init__(self, cluster: ClusterView) -> None:
        self._cluster = cluster
        #: Takes the requests that name no bucket in force; it is never read.
        self._unknown = _Counts(b"\0", 0)
        #: Most keys are of the same bucket as the one before.
        self._last = self._unknown
        self._counts: dict[bytes, _Counts] = {}
        self._followed: object = None

    def asked(self, request: Message) -> None:
        """Count a request of a client; it need not be valid."""
        if self._followed is not self._cluster.buckets:
            self._follow()
        if type(request) is MutateRequest:
            self._of(request.identity).writes += 1
        elif type(request) is GetRequest:
            for identity in request.identities:
                self._of(identity).reads += 1
        elif type(request) is QueryRequest:
            self._of(request.identity).reads += 1
        elif type(request) is ConditionalRequest:
            if request.operation == GET:
                self._of(request.identity).reads += 1
            elif not is_withdrawal(request):
                self._of(request.identity).writes += 1
        elif (type(request) is ScanRequest or type(request) is RangeRequest) and request.prefixes:
            self._of(request.prefixes[0]).reads += 1

    def snapshot(self) -> dict[str, dict[str, int]]:
        """Return the `generation`, `reads` and `writes` of each bucket in force."""
        self._follow()
        return {
            name.decode(): {"generation": one.generation, "reads": one.reads, "writes": one.writes}
            for name, one in self._counts.items()
        }

    def _of(self, identity: object) -> _Counts:
        if type(identity) is not bytes:
            return self._unknown
        if not identity.startswith(self._last.prefix):
            self._last = self._counts.get(identity.partition(b"\0")[0], self._unknown)
        return self._last

    def _follow(self) -> None:
        """Keep the counts of the buckets that are still in force, and begin those of new ones."""
        cluster, before = self._cluster, self._counts
        self._followed, self._last, self._counts = cluster.buckets, self._unknown, {}
        for bucket in sorted(cluster.buckets):
            name = bucket.encode()
            kept, generation = before.get(name), cluster.generations.get(name, 0)
            if kept is None or kept.generation != generation:
                kept = _Counts(name + b"\0", generation)
            self._counts[name] = kept
