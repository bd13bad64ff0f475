"""`SlowNodes`: finds nodes that answer, but late: under a CPU quota, with a slow disk, or behind a bad link.

Slow requests prove nothing, because they may be large, or wait for disks or other data centers. They only start a
*ping test*: the client pings the node and another one together, several times. If the node is late repeatedly, it is
marked as slow, and requests that may choose their coordinator avoid it (`Routing`). Further ping tests, and no request
of a caller, find out when it has recovered.

In an overloaded cluster all requests are slow, and testing every link would multiply the load. So pings have a budget,
which grows with the client's requests, not with time.
"""

import math
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from crdtkv.client.core.node_link import SLOW_S, NodeLink
from crdtkv.client.core.step import Step
from crdtkv.client.core.timers import Timers
from crdtkv.errors import CrdtkvError
from crdtkv.wire.messages import Ping

#: A ping test starts when the slow requests to a node add up to this much without a gap of `GAP_S`.
WAITED_S: Final = 0.2
GAP_S: Final = 5.0
PINGS: Final = 12
#: An odd interval, so that pings do not keep step with the period of a quota.
PING_EVERY_S: Final = 0.061
#: So many late pings mark a node as slow; one keeps the mark.
LATE_PINGS: Final = 4
#: The test of a node without the mark ends early if so many pings pass without a late one.
PROMPT_PINGS: Final = 4
#: The budget is this share of the client's requests, pings included, and saves up for two whole tests.
SHARE: Final = 0.1
BUDGET_MAX: Final = 4.0 * PINGS
#: The pause between two ping tests of a node.
PAUSE_S: Final = 5.0


class _Answer:
    """The round trip of one ping. If it is still in flight when the next is due, that interval counts."""

    def __init__(self, link: NodeLink, step: Step) -> None:
        self._link = link
        self._step = step
        self._number = link.next_id()
        self._sent_at = step.now
        self._answered_at = math.inf
        link.poll(Ping(self._number), self)

    def answered(self, reply: Any) -> None:
        self._answered_at = self._step.now

    def failed(self, error: CrdtkvError) -> None:
        return

    def end(self) -> float:
        self._link.forget_poll(self._number)
        return min(self._answered_at, self._step.now) - self._sent_at


class SlowNodes:
    """The ping tests of one client. `others` returns the links that a link can be compared with."""

    def __init__(
        self,
        step: Step,
        timers: Timers,
        links: Mapping[int, NodeLink],
        others: Callable[[NodeLink], list[NodeLink]],
        changed: Callable[[], None],
    ) -> None:
        self._step = step
        self._timers = timers
        self._links = links
        self._others = others
        self._changed = changed
        #: By link: the time spent in slow requests, and when the last one ended.
        self._waited: dict[int, tuple[float, float]] = {}
        #: The links in a ping test, or in the pause after it.
        self._tested: set[int] = set()
        #: The pings that are left, and the requests that have been credited. A test that has begun may overdraw it.
        self._budget = 0.0
        self._requests = 0

    def waited(self, link: NodeLink, seconds: float) -> None:
        """Note a sampled request that took longer than `SLOW_S`."""
        if link.number in self._tested:
            return
        before_s, last_at = self._waited.pop(link.number, (0.0, 0.0))
        total_s = seconds + (before_s if self._step.now - last_at < GAP_S else 0.0)
        if total_s < WAITED_S:
            self._waited[link.number] = total_s, self._step.now
        elif self._has_budget():
            self._tested.add(link.number)
            self._ping(link, 0, 0)

    def forget(self, link: NodeLink) -> None:
        """Drop what is known of a link that is removed."""
        self._waited.pop(link.number, None)

    def _has_budget(self) -> bool:
        before, self._requests = self._requests, sum([link.last_id for link in self._links.values()])
        self._budget = min(BUDGET_MAX, self._budget + SHARE * max(0, self._requests - before))
        return self._budget >= 0

    def _test_again(self, link: NodeLink) -> None:
        if self._has_budget() or not link.is_open:
            self._ping(link, 0, 0)
        else:
            self._conclude(link, True)

    def _ping(self, link: NodeLink, pings: int, late: int) -> None:
        others = self._others(link)
        if late >= (1 if link.is_slow else LATE_PINGS):
            self._conclude(link, True)
        elif pings == (PINGS if late or link.is_slow else PROMPT_PINGS) or not others or not link.is_open:
            self._conclude(link, False)
        else:
            self._budget -= 2
            own, other = _Answer(link, self._step), _Answer(others[pings % len(others)], self._step)
            self._timers.at(self._step.now + PING_EVERY_S, partial(self._judge, link, pings, late, own, other))

    def _judge(self, link: NodeLink, pings: int, late: int, own: _Answer, other: _Answer) -> None:
        self._ping(link, pings + 1, late + int(own.end() > 2 * other.end() + SLOW_S))

    def _conclude(self, link: NodeLink, is_slow: bool) -> None:
        if is_slow != link.is_slow:
            link.is_slow = is_slow
            self._changed()
        if is_slow:
            self._timers.at(self._step.now + PAUSE_S, partial(self._test_again, link))
        else:
            self._timers.at(self._step.now + PAUSE_S, partial(self._tested.discard, link.number))
