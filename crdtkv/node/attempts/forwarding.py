"""`ForwardCall`: a client's request that another node of this data center carries out.

The answer is passed on without decoding. If that node is lost, a read goes to the next replica (`ForwardedRead`); a
write does not, because the first may have carried it out. Conditional writes extend this (`conditional.requests`).
"""

from collections.abc import Sequence

from crdtkv.errors import CrdtkvError, ReadTimeout, WriteTimeout
from crdtkv.node.attempts.operations import Operations
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.requester import Requester
from crdtkv.node.quorum_calls.replica_selector import Latencies
from crdtkv.wire.client_messages import GetRequest, MutateRequest, QueryRequest, RangeRequest, ScanRequest
from crdtkv.wire.compat.attempts import Attempt
from crdtkv.wire.messages import Message

#: No clock shows more: a wrong clock of a node must not produce a request that cannot be encoded.
MAX_CLOCK_MS = 2**62

_Read = GetRequest | QueryRequest | ScanRequest | RangeRequest
Forwardable = _Read | MutateRequest


class ForwardCall(Call):
    """One request at the node `target`; `required` is the quorum that an error names."""

    def __init__(self, kernel: Kernel, requester: Requester, target: str, required: int) -> None:
        super().__init__(kernel)
        self._requester = requester
        self._target = target
        self._required = required
        self._sent_s = kernel.step.now.monotonic_s

    def answered(self, replica: str, message: Message) -> None:
        """End with the answer of the target."""
        if replica == self._target:
            self.end()
            self.pass_on(message)

    def pass_on(self, answer: Message) -> None:
        """Answer the requester."""
        self._requester.pass_on(self._step, self._target, self._sent_s, answer)

    def lost(self, replica: str) -> None:
        """Fail with the target."""
        if replica == self._target:
            self.timer("deadline")

    def timer(self, purpose: str) -> None:
        """Fail at the deadline."""
        self.end()
        self._requester.refuse(self._step, self.no_answer())

    def no_answer(self) -> CrdtkvError:
        """Return the error of a request that the target may have carried out."""
        return WriteTimeout(0, self._required)


class ForwardedWrite(ForwardCall):
    """A write for a key of which this node is no replica."""

    def start(self, request: MutateRequest, operations: Operations, deadline_s: float) -> None:
        """Send the request."""
        self.enter(deadline_s)
        request = to_clock_of(request._replace(id=self.number), self._cluster.clocks_ahead_s.get(self._target, 0.0))
        if request.operation_id:
            # A coordinator that asks this node about a retry must learn which node may have carried it out.
            operations.note_handed_on(Attempt(request.operation_id).operation_id, self._target)
        self._step.effects.send_when_durable(self._target, request)


class ForwardedRead(ForwardCall):
    """A read that goes to one of `replicas` after the other.

    The time of a get that one replica answers alone counts in `latencies`; other reads take longer than that.
    """

    def __init__(
        self,
        kernel: Kernel,
        requester: Requester,
        request: _Read,
        replicas: Sequence[str],
        required: int,
        latencies: Latencies,
    ) -> None:
        super().__init__(kernel, requester, replicas[0], required)
        self._request = request
        self._left = [*replicas]
        self._latencies = latencies

    def start(self, deadline_s: float) -> None:
        """Ask the first replica."""
        self.enter(deadline_s)
        self._ask_next()

    def pass_on(self, answer: Message) -> None:
        """Measure the time, and answer the requester."""
        if self._required == 1 and isinstance(self._request, GetRequest):
            self._latencies.answered(self._target, self._step.now.monotonic_s - self._sent_s)
        super().pass_on(answer)

    def lost(self, replica: str) -> None:
        """Ask the next replica in place of a lost one."""
        if replica in self._left:
            self._left.remove(replica)
        if replica == self._target and self._left:
            self._ask_next()
        else:
            super().lost(replica)

    def timer(self, purpose: str) -> None:
        """Measure the time, and fail."""
        self._latencies.unanswered(self._target, self._step.now.monotonic_s - self._sent_s)
        super().timer(purpose)

    def no_answer(self) -> CrdtkvError:
        """Return `ReadTimeout`."""
        return ReadTimeout(0, self._required)

    def _ask_next(self) -> None:
        self._target, self._sent_s = self._left.pop(0), self._step.now.monotonic_s
        self._step.effects.send(self._target, self._request._replace(id=self.number))


def to_clock_of(request: MutateRequest, ahead_s: float) -> MutateRequest:
    """Return a request for a node whose clock is at least `ahead_s` ahead of this node's: it never begins too late."""
    if not request.begin_by_ms:
        return request
    return request._replace(begin_by_ms=begin_by_at(request.begin_by_ms, ahead_s))


def begin_by_at(begin_by_ms: int, ahead_s: float) -> int:
    """Return a time of this node's clock by a clock that is at least `ahead_s` ahead of it."""
    return min(max(1, begin_by_ms + int(ahead_s * 1000)), MAX_CLOCK_MS)
