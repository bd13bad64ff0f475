"""`KeyQueue`: the requests for one key that wait at its proposer; `QueuedRequest`: one of them.

One round at a time takes all requests that have arrived. Read-modify-write loops would then waste all attempts but one,
and the fastest client would always win. So they take *turns*: a round admits one of them, in the order of arrival, and
if that one only reads, the others wait until it has written or its time is up. Turns affect progress, never safety.

A turn that nobody uses costs all others its whole time, so a request whose caller has gone gets none.
"""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.requester import Requester
from crdtkv.wire.conditional_messages import GET, TURN_MAX_MS, ConditionalRequest

#: The most requests of one key in a round.
REQUESTS_A_ROUND: Final = 64


class QueuedRequest:
    """A checked request; `deadline_s` is monotonic, and a `ttl_ms` of 0 means never. A withdrawn one has expired.

    `was_proposed` says that a proposal with its write has left this node. `requester` is that of `last_attempt`,
    which is later than the request's own attempt if retries have taken over its answer.
    """

    __slots__ = ("deadline_s", "last_attempt", "request", "requester", "ttl_ms", "was_proposed")

    def __init__(self, requester: Requester, request: ConditionalRequest, ttl_ms: int, deadline_s: float) -> None:
        self.requester = requester
        self.request = request
        self.last_attempt = request.attempt
        self.ttl_ms = ttl_ms
        self.deadline_s = deadline_s
        self.was_proposed = False

    @property
    def may_be_proposed(self) -> bool:
        """Whether this or an earlier attempt may be in a proposal."""
        return self.request.operation != GET and (self.was_proposed or self.request.attempt > 1)


class KeyQueue:
    """The waiting requests of a key. After `failures` failed rounds in a row, the next begins at `paused_until_s`.

    A queue that `must_settle` gets a round even without requests. `epoch` is that under which `key` was placed.
    `postponed` are the plain writes that wait for the round in flight, `withdrawn` the requests that leave after it.
    """

    def __init__(self, key: PlacedKey, epoch: int) -> None:
        self.key = key
        self.epoch = epoch
        self.is_busy = False
        self.must_settle = False
        self.postponed: list[tuple[Requester, Callable[[], None]]] = []
        self.withdrawn: dict[QueuedRequest, None] = {}
        #: When the last round began, and how long the last one took that decided a proposal.
        self.began_s = self.round_s = 0.0
        self.failures = 0
        self.paused_until_s = 0.0
        self._ready: OrderedDict[QueuedRequest, None] = OrderedDict()
        self._waiting_for_turn: OrderedDict[QueuedRequest, None] = OrderedDict()
        self._turn = b""
        self.turn_ends_s = 0.0

    def add(self, queued: QueuedRequest) -> None:
        """Queue a request."""
        self._queue_of(queued)[queued] = None

    def remove(self, queued: QueuedRequest) -> bool:
        """Remove a request; return False if it is not queued here, as during its round."""
        waiting = self._ready if queued in self._ready else self._waiting_for_turn
        if queued not in waiting:
            return False
        del waiting[queued]
        return True

    def end_turn(self, turn: bytes) -> None:
        """End the turn if it has this name."""
        if turn == self._turn:
            self._turn, self.turn_ends_s = b"", 0.0

    def put_back(self, requests: list[QueuedRequest]) -> None:
        """Queue requests that were taken and not answered, in their old places."""
        for queued in reversed(requests):
            self.add(queued)
            self._queue_of(queued).move_to_end(queued, last=False)

    def take(self, now_s: float) -> list[QueuedRequest]:
        """Remove the requests of the next round."""
        taken = [self._ready.popitem(last=False)[0] for _ in range(min(len(self._ready), REQUESTS_A_ROUND))]
        if self._waiting_for_turn and (now_s >= self.turn_ends_s or any(self._ends_turn(one) for one in taken)):
            taken.append(self._waiting_for_turn.popitem(last=False)[0])
        return taken

    def shed(self, now_s: float) -> list[QueuedRequest]:
        """Remove the oldest requests that would end too late, while more wait than a round takes.

        Otherwise a lasting backlog would fill every round with such requests. A turn needs two rounds.
        """
        late: list[QueuedRequest] = []
        for waiting, places, rounds in ((self._ready, REQUESTS_A_ROUND, 1), (self._waiting_for_turn, 1, 2)):
            while len(waiting) > places and next(iter(waiting)).deadline_s < now_s + rounds * self.round_s:
                late.append(waiting.popitem(last=False)[0])
        return late

    def take_all(self) -> list[QueuedRequest]:
        """Remove all requests."""
        taken = [*self._ready, *self._waiting_for_turn]
        self._ready.clear()
        self._waiting_for_turn.clear()
        return taken

    def answered(self, queued: QueuedRequest, is_applied: bool, now_s: float) -> None:
        """End or begin a turn, as the answer to a request requires."""
        request = queued.request
        if self._ends_turn(queued):
            self.end_turn(request.turn)
        elif request.turn_ms and not is_applied and now_s < queued.deadline_s:
            self._turn, self.turn_ends_s = request.turn, now_s + min(request.turn_ms, TURN_MAX_MS) / 1000

    def _ends_turn(self, queued: QueuedRequest) -> bool:
        request = queued.request
        return bool(self._turn) and request.turn == self._turn and (request.operation != GET or not request.turn_ms)

    def _queue_of(self, queued: QueuedRequest) -> "OrderedDict[QueuedRequest, None]":
        request = queued.request
        return self._waiting_for_turn if request.turn_ms and request.turn != self._turn else self._ready
