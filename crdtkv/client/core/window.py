"""`Window`: limits the requests in flight to one node; other requests wait in the client.

A burst that is sent at once waits in queues of the network and of the node until its answers are too late. A request
that waits in the client goes elsewhere if this node fails or is silent. The window follows the round trip of requests,
sampled once per round trip: it shrinks while that is longer than `TARGET_S` and when the node refuses a request, and
grows while the round trip is short and requests wait.

A smaller window does not shorten a slow fsync or a long distance; it only makes the queue overflow. So a write's round
trip also counts as short if it is near the *base*: the shortest since one that had few requests before it.

Waiting requests are sent in the order of arrival. At most `QUEUE_MAX` wait; further ones are refused. So is one that
has too little time left for its answer: under lasting overload, the node would otherwise work only on such requests.

Source: Brakmo and Peterson, "TCP Vegas" (1995): a window that follows delay, before anything is lost.
"""

import math
from collections import OrderedDict
from collections.abc import Callable
from typing import Any, Protocol

from crdtkv.client.core.timers import Timer, Timers
from crdtkv.errors import CrdtkvError, Overloaded

FIRST = 512.0
SMALLEST = 16.0
#: Delay alone shrinks the window no further. Others may cause it, and smaller batches cost the node more per request.
SMALLEST_BY_DELAY = 64.0
LARGEST = 4096.0
#: The greatest intended round trip of a request under load, in seconds.
TARGET_S = 0.2
#: A round trip is near the base up to this factor, and this long. A write waits for one fsync or two, by chance.
BASE_FACTOR = 2.5
NEAR_BASE_MAX_S = 2.5
#: How long a slow write is remembered; and a refusal, after which the base may be a queue of other clients.
RECENT_S = 5.0
QUEUE_MAX = 200_000
#: A request leaves the queue two round trips before its deadline, but no earlier than this, unless one takes longer.
MARGIN_MAX_S = 1.0
#: The weight of one sample in the moving average of the round trip.
_WEIGHT = 0.3


class Waiter(Protocol):
    """A request that waits until the window has room."""

    @property
    def is_over(self) -> bool:
        """Whether the call of the request has ended."""
        ...

    def placed(self) -> None:
        """Send the request: the window has room."""
        ...

    def failed(self, error: CrdtkvError) -> None:
        """Handle the error: the request was not sent to this node."""
        ...


class Window:
    """The window of one link. The link sets `used`, the number of requests in flight."""

    __slots__ = (
        "_base_s",
        "_cut_at",
        "_slowest_at",
        "_timers",
        "limit",
        "round_trip_s",
        "slowest_s",
        "used",
        "waiting",
    )

    def __init__(self, timers: Timers) -> None:
        self._timers = timers
        #: The number of requests in flight.
        self.used = 0
        #: Waiting requests in the order of arrival, with the timers of their deadlines.
        self.waiting: OrderedDict[Waiter, Timer] = OrderedDict()
        self._cut_at = -math.inf
        self._base_s = 0.0
        self.limit = FIRST
        #: The moving average of the round trip in seconds, 0 before the first sample.
        self.round_trip_s = 0.0
        #: The longest recent round trip of a write, which fast reads would hide in the average.
        self.slowest_s = self._slowest_at = 0.0

    @property
    def is_full(self) -> bool:
        """Whether a new request has to wait."""
        return self.used >= self.limit or bool(self.waiting)

    def wait(self, waiter: Waiter, until_s: float) -> None:
        """Queue a request until the window has room, at most until `until_s` (monotonic seconds).

        It fails with `Overloaded` if too many requests wait, or shortly before `until_s`; then it was not sent.
        """
        if len(self.waiting) >= QUEUE_MAX:
            waiter.failed(Overloaded(f"{QUEUE_MAX} requests are already queued for this node: reduce concurrency"))
            return
        margin_s = max(min(2 * self.round_trip_s, MARGIN_MAX_S), min(self.round_trip_s, NEAR_BASE_MAX_S))
        self.waiting[waiter] = self._timers.at(until_s - margin_s, lambda: self._too_late(waiter))
        self.give()

    def leave(self, waiter: Any) -> None:
        """Remove a request whose caller has gone, if it waits here."""
        self._timers.cancel(self.waiting.pop(waiter, None))

    def give(self) -> None:
        """Send waiting requests while the window has room."""
        while self.waiting and self.used < int(self.limit):
            waiter, timer = self.waiting.popitem(last=False)
            self._timers.cancel(timer)
            if not waiter.is_over:
                waiter.placed()

    def fail(self, error: Callable[[], CrdtkvError]) -> None:
        """Fail all waiting requests, so that they are retried at other nodes."""
        waiting, self.waiting = self.waiting, OrderedDict()
        for waiter, timer in waiting.items():
            self._timers.cancel(timer)
            waiter.failed(error())

    def measured_write(self, seconds: float, in_flight: int, now_s: float) -> None:
        """Add the sample of a write that was sent with so many requests `in_flight`."""
        if seconds >= self.slowest_s or now_s >= self._slowest_at + RECENT_S:
            self.slowest_s, self._slowest_at = seconds, now_s
        if in_flight <= SMALLEST_BY_DELAY or seconds < self._base_s:
            self._base_s = seconds
        is_near_base = seconds <= min(BASE_FACTOR * self._base_s, NEAR_BASE_MAX_S)
        self.measured(seconds, is_near_base and now_s >= self._cut_at + RECENT_S)

    def measured(self, seconds: float, is_near_base: bool = False) -> None:
        """Add a sample of the round trip; call once per round trip."""
        self.round_trip_s += (_WEIGHT if self.round_trip_s else 1.0) * (seconds - self.round_trip_s)
        if seconds > TARGET_S and not is_near_base:
            self.limit = max(min(self.limit, SMALLEST_BY_DELAY), self.limit * 0.8)
        elif self.waiting and (seconds < TARGET_S / 2 or seconds > TARGET_S):
            self.limit = min(LARGEST, self.limit * 1.25)

    def refused(self, now_s: float) -> None:
        """Shrink the window after a refusal of the node, at most once per `TARGET_S`."""
        if now_s >= self._cut_at:
            self._cut_at = now_s + TARGET_S
            self.limit = max(SMALLEST, self.limit * 0.7)

    def _too_late(self, waiter: Waiter) -> None:
        del self.waiting[waiter]
        waiter.failed(Overloaded("the request timed out in the client's queue and was not sent"))
