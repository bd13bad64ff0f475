"""Requests in flight: the table, and the deadlines.

A call is a small object. It receives answers, failures of replicas and timers, and ends by removing itself from the
table. Deadlines are stored in ticks of 1 ms: under load many calls share a tick, and setting a deadline is one append.
The table ignores the tick of a call that has ended, and schedules no step for a tick whose calls have all ended.
"""

import heapq
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import TYPE_CHECKING, ClassVar

from crdtkv.errors import CrdtkvError
from crdtkv.wire.messages import Message
from crdtkv.wire.outgoing import CONGESTED

if TYPE_CHECKING:
    from crdtkv.node.kernel.kernel import Kernel

TICK_S = 0.001

#: The memory of a write in flight beyond its entry. At this size, lingering writes are at most half the calls allowed.
WRITE_BYTES = 2048

#: The code of a replica that lacks the tentative write on which another one builds.
OUT_OF_ORDER = "out_of_order"
#: Transient refusals: a node is about to follow a ring epoch or to enroll, a link is congested, or a write has
#: overtaken another. After `AGAIN_S` the request is sent again.
TRANSIENT_REFUSALS = frozenset(("wrong_epoch", "quarantined", CONGESTED, OUT_OF_ORDER))
AGAIN_S = 0.05
#: The code of a replica that refuses a partial delta because it has not seen the basis of the delta.
BEHIND = "behind"
#: The code of a node that is no home replica of a key any more.
MOVED = "moved"
#: The code of a replica that refuses a tentative write, because it has fenced the attempt.
FENCED = "fenced"
#: The code of a node that cannot tell whether it took part in an operation.
IN_DOUBT = "in_doubt"
#: The code of a replica that has fenced an operation and lacks it, but whose own offer another one may have accepted.
OFFERED = "offered"


class Call(ABC):
    """One request in flight. Its messages carry `number`, its place in the table, and their answers repeat it."""

    #: Whether the result depends on which replicas form a quorum.
    counts_replicas: ClassVar[bool] = False
    #: Whether no client waits for it: the node began it to repair, hand over or collect something.
    is_background: ClassVar[bool] = False
    #: Whether several requests share the call until something happens to one of them alone.
    is_shared: ClassVar[bool] = False
    #: Whether later requests keep it in flight, so that nothing may wait for its end.
    is_endless: ClassVar[bool] = False

    def __init__(self, kernel: "Kernel") -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self.number = 0

    @property
    def storage_keys(self) -> Collection[bytes]:
        """The storage keys whose entries the call carries."""
        return ()

    def enter(self, deadline_s: float | None = None) -> None:
        """Enter the table under a new number; a deadline sets the timer `deadline`."""
        self.number = self._calls.add(self)
        if deadline_s is not None:
            self.set_timer(deadline_s, "deadline")

    def set_timer(self, at_s: float, purpose: str) -> None:
        """Have `timer` called at a monotonic time, unless the call has ended by then."""
        self._calls.set_timer(self.number, at_s, purpose)

    def end(self) -> None:
        """Leave the table: later answers and timers are ignored."""
        self._calls.end(self.number)

    @abstractmethod
    def answered(self, replica: str, message: Message) -> None:
        """Handle a replica's answer."""

    def lost(self, replica: str) -> None:
        """Handle that a replica refused, or that its link broke. By default the call goes on."""
        return

    def divide(self) -> Sequence[int]:
        """Continue each request of a shared call as a call of its own; return their numbers."""
        return ()

    def refused(self, replica: str, code: str) -> None:
        """Handle that a replica refused with an error code. By default the replica counts as lost."""
        self.lost(replica)

    def timer(self, purpose: str) -> None:
        """Handle that the time of a timer has come. By default the call ends."""
        self.end()


def _raise(error: CrdtkvError) -> None:
    raise error


class CallTable:
    """All calls of a node by number, and their timers.

    Numbers begin after `first`, a random number, so that a late answer from before a restart does not match a new call.
    `contain` gets the refusals that a call raises when its timer fires or it loses a replica (`Step.contain`).
    """

    def __init__(
        self, first: int = 0, lingering_bytes_max: int = 1 << 62, contain: Callable[[CrdtkvError], None] = _raise
    ) -> None:
        self._contain = contain
        self._calls: dict[int, Call] = {}
        self._last = first
        #: The requests in flight that share a call with another one: each beyond the first of its call.
        self.batched = 0
        #: The calls that count replicas, and began under another topology document than the present one.
        self._outdated: list[int] = []
        #: The sizes of the calls that have answered their clients and wait for further replicas, the oldest first.
        self._lingering: dict[int, int] = {}
        self._lingering_bytes = 0
        self._lingering_bytes_max = lingering_bytes_max
        self._ticks: list[int] = []
        self._timers: dict[int, list[tuple[int, str]]] = {}
        #: The last tick that was fired. No timer is set at or before it, so `fire` always comes to an end.
        self._fired = 0

    def __len__(self) -> int:
        """Return the number of requests in flight."""
        return len(self._calls) + self.batched

    @property
    def of_clients(self) -> int:
        """The number of requests in flight that a client has sent."""
        return sum(not call.is_background for call in self._calls.values()) + self.batched

    @property
    def last_number(self) -> int:
        """The number of the call that began last."""
        return self._last

    def has_any_until(self, number: int) -> bool:
        """Return whether a call with at most this number is in flight."""
        return any(one <= number and not call.is_endless for one, call in self._calls.items())

    def add(self, call: Call) -> int:
        """Add a call and return its number."""
        self._last += 1
        self._calls[self._last] = call
        return self._last

    def get(self, number: int) -> Call | None:
        """Return a call, None if it has ended."""
        return self._calls.get(number)

    def alone(self, number: int) -> Call | None:
        """Return the call of one request, which does not share it any more; None if it has ended."""
        call = self._calls.get(number)
        if call is not None and call.is_shared:
            call.divide()
            return self._calls.get(number)
        return call

    def answer_all(self, numbers: Sequence[object], replica: str, message: Message) -> None:
        """Pass one answer to several requests to each of their calls."""
        last: Call | None = None
        for number in numbers:
            call = self._calls.get(number) if type(number) is int else None
            if call is not None and call is not last:
                last = call
                call.answered(replica, message)

    def storage_keys(self) -> frozenset[bytes]:
        """Return the storage keys whose entries are carried by any call."""
        calls = {id(call): call for call in self._calls.values()}.values()  # a shared one has several numbers
        return frozenset(storage_key for call in calls for storage_key in call.storage_keys)

    def end(self, number: int) -> None:
        """Remove a call."""
        self._calls.pop(number, None)
        if number in self._lingering:
            self._lingering_bytes -= self._lingering.pop(number)

    def end_all(self, numbers: Iterable[int]) -> None:
        """Remove the call of several requests."""
        for number in numbers:
            self._calls.pop(number, None)
            if number in self._lingering:
                self._lingering_bytes -= self._lingering.pop(number)

    def linger(self, number: int, size: int) -> None:
        """Note that no client waits for a call any more. If such calls hold too much, the oldest time out early."""
        self._lingering_bytes += size - self._lingering.get(number, 0)
        self._lingering[number] = size

    def replace(self, number: int, call: Call) -> None:
        """Continue a request with another call."""
        self._calls[number] = call

    def replica_lost(self, replica: str) -> None:
        """Call `lost` of all calls, in the order they began; a call that ends because of an earlier one is skipped."""
        for number in list(self._calls):
            call = self._calls.get(number)
            if call is not None:
                try:
                    call.lost(replica)
                except CrdtkvError as error:
                    self._contain(error)

    def topology_changed(self) -> None:
        """Note that the replicas may have changed for the calls in flight."""
        self._outdated = [number for number, call in self._calls.items() if call.counts_replicas]

    @property
    def has_outdated(self) -> bool:
        """Whether a call is in flight that has begun with other replicas, and may end with a quorum of those."""
        if self._outdated:
            self._outdated = [number for number in self._outdated if number in self._calls]
        return bool(self._outdated)

    def set_timer(self, number: int, at_s: float, purpose: str) -> None:
        """Schedule `timer` of a call at a monotonic time, rounded up to the next tick."""
        tick = max(int(at_s / TICK_S), self._fired) + 1
        waiting = self._timers.get(tick)
        if waiting is None:
            self._timers[tick] = [(number, purpose)]
            heapq.heappush(self._ticks, tick)
        else:
            waiting.append((number, purpose))

    def next_timer(self) -> float | None:
        """Return the monotonic time of the next tick, None if no call waits."""
        while self._ticks:
            waiting = self._timers[self._ticks[0]]
            while waiting and waiting[-1][0] not in self._calls:
                waiting.pop()
            if waiting:
                return self._ticks[0] * TICK_S
            del self._timers[heapq.heappop(self._ticks)]
        return None

    def fire(self, now_s: float) -> None:
        """Call `timer` of the calls whose time has come."""
        while self._lingering_bytes > self._lingering_bytes_max and len(self._lingering) > 1:
            oldest = next(iter(self._lingering))
            lingering = self.alone(oldest)
            if lingering is not None:
                self._fire(lingering, "deadline")
            self.end(oldest)
        while self._ticks and self._ticks[0] * TICK_S <= now_s:
            self._fired = heapq.heappop(self._ticks)
            for number, purpose in self._timers.pop(self._fired):
                call = self._calls.get(number)
                if call is not None:
                    self._fire(call, purpose)

    def _fire(self, call: Call, purpose: str) -> None:
        try:
            call.timer(purpose)
        except CrdtkvError as error:
            self._contain(error)
