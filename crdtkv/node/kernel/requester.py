"""`Requester`: where to send the answer to a client's request, and what is counted and described of it."""

from collections.abc import Sequence
from itertools import groupby
from typing import Final

from crdtkv.errors import ClosedError, CrdtkvError, StorageError
from crdtkv.node.kernel.effects import EndedRequest, Wait
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.holdings import LARGE_BYTES
from crdtkv.node.kernel.step import Step
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.messages import Message
from crdtkv.wire.sizes import SMALL

#: A shorter wait in the queue of the node is not noted.
QUEUE_S: Final = 0.001


class Requester:
    """The origin of one client request at the node that answers it; `started_s` is its monotonic arrival time.

    `kind` is the operation, and `level` the name of its level, for the metrics. Calls add to `waits` what the request
    has waited for.
    """

    __slots__ = ("held", "id", "identity", "kind", "level", "peer", "started_s", "waits")

    def __init__(
        self, peer: Peer, number: int, kind: str, level: str, started_s: float, identity: bytes, waits: list[Wait]
    ) -> None:
        self.peer = peer
        self.id = number
        self.kind = kind
        self.level = level
        self.started_s = started_s
        self.identity = identity
        self.waits = waits
        #: Its tokens in `Step.holdings`; None once it has ended.
        self.held: tuple[object, ...] | None = ()

    def hold(self, step: Step, size: int, shared: bytes | None = None) -> None:
        """Count memory until the request ends: its own, or that of the entry under the storage key `shared`."""
        if size >= LARGE_BYTES and self.held is not None:
            token = self if shared is None else shared
            step.holdings.hold(token, size)
            self.held += (token,)

    def release(self, step: Step) -> None:
        """Stop counting its memory."""
        if self.held:
            for token in self.held:
                step.holdings.release(token)
        self.held = None

    def reply(self, step: Step, message: Message, is_durable: bool) -> None:
        """Answer; `is_durable` says that no data in the answer can be lost any more."""
        step.answer(self.peer, message, is_durable)
        self.ended(step, "ok", is_durable)

    def refuse(self, step: Step, error: CrdtkvError) -> None:
        """Answer with an error.

        Raises:
            StorageError: `error` is one. The process must stop, because its disk is not reliable any more.
        """
        if isinstance(error, StorageError):
            raise error
        step.effects.send(self.peer, ErrorReply.of(self.id, error))
        self.ended(step, error.code)

    def pass_on(self, step: Step, node: str, sent_s: float, answer: Message, is_durable: bool = True) -> None:
        """Answer with what another node has answered, to which the request was forwarded at `sent_s`."""
        step.answer(self.peer, answer._replace(id=self.id), is_durable)  # type: ignore[call-arg]
        self.waits.append(Wait("forward", node, sent_s, step.now.monotonic_s))
        self.kind = "forward"
        self.ended(step, answer.code if isinstance(answer, ErrorReply) else "ok", is_durable)

    def is_described(self, step: Step) -> bool:
        """Return whether the request is described to operators if it ends now."""
        return step.now.monotonic_s - self.started_s >= step.times.slow_s or (self.peer, self.id) in step.times.traces

    def ended(self, step: Step, outcome: str, is_durable: bool = True, times: int = 1) -> None:
        """Count the request, or `times` requests that end with it; describe it if it is slow or traced."""
        self.release(step)
        step.stats.request(self.kind, self.level, outcome, step.now.monotonic_s - self.started_s, times)
        if self.is_described(step):
            self.describe(step, outcome, is_durable)

    def describe(self, step: Step, outcome: str, is_durable: bool = True) -> None:
        """Describe the request to operators."""
        parent = step.times.traces.pop((self.peer, self.id), "")
        sync_s = step.times.longest_sync_s(self.started_s)
        ended = EndedRequest(self.kind, self.level, outcome, self.identity, self.started_s, self.waits, sync_s, parent)
        (step.effects.ended if is_durable else step.effects.held_ended).append(ended)


def requester_of(step: Step, peer: Peer, number: int, kind: str, level: str, identity: bytes) -> Requester:
    """Return the requester of a request that begins now."""
    waits = []
    if step.now.monotonic_s - step.arrived_s >= QUEUE_S:
        waits.append(Wait("queue", "", step.arrived_s, step.now.monotonic_s))
    return Requester(peer, number, kind, level, step.arrived_s, identity, waits)


def reply_all(step: Step, answers: Sequence[tuple[Requester, Message]], is_durable: bool) -> None:
    """Answer several requests, as `Requester.reply` does.

    Consecutive requests of one kind that arrived together are counted together, unless they are described.
    """
    effects = step.effects
    send = effects.send_all if is_durable else effects.send_all_when_durable
    for _, group in groupby(answers, _origin_of):
        run = [*group]
        first = run[0][0]
        send(first.peer, [message for _, message in run], SMALL * len(run))
        if step.times.traces or first.is_described(step):
            for requester, _ in run:
                requester.ended(step, "ok", is_durable)
        else:
            for requester, _ in run:
                if requester.held:
                    requester.release(step)
            first.ended(step, "ok", is_durable, times=len(run))


def _origin_of(answer: tuple[Requester, Message]) -> tuple[Peer, str, str, float]:
    """Return what requests have in common that are counted together."""
    requester = answer[0]
    return requester.peer, requester.kind, requester.level, requester.started_s


WITHDRAWN_TEXT: Final = "the request was withdrawn"


class Withdrawals:
    """The requests whose callers have gone during this step.

    A client withdraws a request when its caller cancels, and all of them when it disconnects. Before a step begins any
    waiting work, each queue passes its requests through `drops` or `ends`. Nothing is remembered beyond the step: a
    request that is in no queue has begun, and runs to its end.

    The `clients` that have disconnected, and the ids of single `requests` by client.
    """

    def __init__(self, step: Step) -> None:
        self._step = step
        self.clients: set[Peer] = set()
        self.requests: dict[Peer, set[int]] = {}

    def drops(self, peer: Peer, numbers: range) -> bool:
        """Refuse a message that has not begun and return True, if all requests in it are withdrawn."""
        if peer in self.clients:
            return True
        withdrawn = self.requests.get(peer)
        if withdrawn is None or not numbers or not withdrawn.issuperset(numbers):
            return False
        for number in numbers:
            self._step.effects.send(peer, ErrorReply.of(number, ClosedError(WITHDRAWN_TEXT)))
            self._step.times.traces.pop((peer, number), None)
        return True

    def ends(self, requester: Requester) -> bool:
        """Refuse a write that is not made yet and return True, if it is withdrawn."""
        if requester.peer not in self.clients and requester.id not in self.requests.get(requester.peer, ()):
            return False
        requester.refuse(self._step, ClosedError(WITHDRAWN_TEXT))
        return True

    def clear(self) -> None:
        """Forget them all."""
        self.clients.clear()
        self.requests.clear()
