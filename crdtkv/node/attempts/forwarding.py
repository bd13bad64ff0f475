"""`ForwardCall`: a request for a key of which this node is no replica, forwarded to a node that is.

The answer is passed on without decoding. If the replica is lost, a read goes to the next one; a write does not, because
the first may have carried it out. The time of a read that one replica answers alone counts in `latencies`; other reads
take longer than the answer of one replica.
"""

from collections.abc import Sequence

from crdtkv.errors import CrdtkvError, ReadTimeout, Unavailable, WriteTimeout
from crdtkv.node.attempts.operations import Operations
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.requester import Requester
from crdtkv.node.quorum_calls.latencies import Latencies
from crdtkv.wire.client_messages import GetRequest, MutateRequest, QueryRequest, RangeRequest, ScanRequest
from crdtkv.wire.compat.attempts import Attempt
from crdtkv.wire.messages import Message

#: No clock shows more: a wrong clock of a node must not produce a request that cannot be encoded.
MAX_CLOCK_MS = 2**62

Forwardable = GetRequest | QueryRequest | MutateRequest | ScanRequest | RangeRequest


class ForwardCall(Call):
    """One forwarded request in flight."""

    def __init__(
        self,
        kernel: Kernel,
        latencies: Latencies,
        operations: Operations,
        requester: Requester,
        request: Forwardable,
        required: int,
    ) -> None:
        super().__init__(kernel)
        self._operations = operations
        self._latencies = latencies
        self._is_measured = required == 1 and isinstance(request, GetRequest)
        self._requester = requester
        self._request = request
        self._required = required
        self._target = ""

    def start(self, replicas: Sequence[str], deadline_s: float) -> None:
        """Send the request to the first of these nodes that is alive."""
        self._left = [name for name in replicas if name in self._cluster.alive]
        if not self._left:
            self._requester.refuse(self._step, Unavailable(self._required, 0))
            return
        self.enter(deadline_s)
        self._send()

    def answered(self, replica: str, message: Message) -> None:
        """Pass on the answer to the requester."""
        if replica != self._target:
            return
        self.end()
        if self._is_measured:
            self._latencies.answered(replica, self._step.now.monotonic_s - self._sent_at)
        self._requester.pass_on(self._step, replica, self._sent_at, message)

    def lost(self, replica: str) -> None:
        """Send a read to the next replica if its replica is lost; fail a write."""
        if replica in self._left:
            self._left.remove(replica)
        if replica != self._target:
            return
        if self._left and not isinstance(self._request, MutateRequest):
            self._send()
        else:
            self.timer("deadline")

    def timer(self, purpose: str) -> None:
        """Fail the request at its deadline."""
        self.end()
        if not isinstance(self._request, MutateRequest):
            self._latencies.unanswered(self._target, self._step.now.monotonic_s - self._sent_at)
        error: CrdtkvError = ReadTimeout(0, self._required)
        if isinstance(self._request, MutateRequest):
            error = WriteTimeout(0, self._required)
        self._requester.refuse(self._step, error)

    def _send(self) -> None:
        self._target = self._left.pop(0)
        self._sent_at = self._step.now.monotonic_s
        request = self._request._replace(id=self.number)
        if not isinstance(request, MutateRequest):
            self._step.effects.send(self._target, request)
            return
        request = to_clock_of(request, self._cluster.clocks_ahead_s.get(self._target, 0.0))
        if request.operation_id:
            # A coordinator that asks this node about a retry must learn which node may have carried it out.
            self._operations.note_handed_on(Attempt(request.operation_id).operation_id, self._target)
        self._step.effects.send_when_durable(self._target, request)


def to_clock_of(request: MutateRequest, ahead_s: float) -> MutateRequest:
    """Return a request for a node whose clock is at least `ahead_s` ahead of this node's: it never begins too late."""
    if not request.begin_by_ms:
        return request
    return request._replace(begin_by_ms=begin_by_at(request.begin_by_ms, ahead_s))


def begin_by_at(begin_by_ms: int, ahead_s: float) -> int:
    """Return a time of this node's clock by a clock that is at least `ahead_s` ahead of it."""
    return min(max(1, begin_by_ms + int(ahead_s * 1000)), MAX_CLOCK_MS)
