"""`BacklogPace`: keeps the backlog of a client in its queue while light clients use the data center.

Turns at the coordinator are not enough. A backlog that has begun queues again at the replicas, where all clients share
one link, and for the CPUs of nodes that share a host. So beside light clients, backlogs begin in *portions*: a few
requests of each, and the next ones when the replicas have answered these. Small batches cost more per request, which is
why a backlog is not paced when it is alone.

Pacing must not cap a client that really needs its rate. A portion waits only briefly for a slow disk or replica, and
grows with the backlog, so that requests wait for about `DELAY_S` at any steady rate. Nor must it create the backlog
that it reacts to: a short burst is not paced, and a long one gets a chance to drain in every `PERIOD_S`.

A client is *light* if it has sent requests lately, and has had no backlog. It may use other coordinators, so a node
with a backlog asks the others. They answer with names, because the owner of the backlog may look light to them.
"""

import math
from typing import Final

from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.requests.costs import WRITE_UNITS
from crdtkv.node.requests.peer_queues import PeerQueue, PeerQueues
from crdtkv.wire.node_messages import LightClients, LightClientsWanted

PORTION_UNITS: Final = 4 * WRITE_UNITS
PORTION_MAX_S: Final = 0.008
#: Less than the round trip at which the window of a client shrinks.
DELAY_S: Final = 0.15
UNPACED_S: Final = 0.25
PERIOD_S: Final = 60.0
LATELY_S: Final = 1.0
LOOK_EVERY_S: Final = 0.25
NAMES_MAX: Final = 16


class BacklogPace:
    """The portions of one node."""

    def __init__(self, kernel: Kernel, queues: PeerQueues, is_on: bool) -> None:
        self._is_on = is_on
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._queues = queues
        self._look_at = self._paced_until = self._listed_at = self._portion_at = -math.inf
        self._share = 0.0
        self._is_empty = False
        self._light: list[object] = []
        self._heavy: set[int] = set()
        #: The numbers of the calls that the step of the last portion has begun; the last is known in the next step.
        self._first_call = self._last_call = 0

    def note_backlog(self, queue: PeerQueue) -> bool:
        """Record that a queue has a backlog, and look for light clients if that is due; return whether to pace it."""
        now_s = queue.backlog_at = self._step.now.monotonic_s
        if not self._is_on or (now_s - queue.heavy_since) % PERIOD_S < UNPACED_S:
            return False
        if now_s >= self._look_at:
            self._look_at = now_s + LOOK_EVERY_S
            self._list_clients()
            if self._light:
                self._paced_until = now_s + LATELY_S
            elif self._cluster.features.fair_turns:
                for node in sorted(self._cluster.alive):
                    if node != self._cluster.node:
                        self._step.effects.send(node, LightClientsWanted(NAMES_MAX))
        return now_s < self._paced_until

    def begin_portion(self) -> bool:
        """Begin a portion in this step and return True, if the last one is over."""
        self._last_call = self._last_call or self._calls.last_number
        if self._step.now.monotonic_s < self.next_portion_at():
            return False
        self._share = min(self._step.now.monotonic_s - self._portion_at, 2 * PORTION_MAX_S) / DELAY_S
        self._portion_at = self._step.now.monotonic_s
        self._first_call, self._last_call = self._calls.last_number + 1, 0
        self._is_empty = True
        self._step.stats.count("paced_rounds")
        return True

    def next_portion_at(self) -> float:
        """Return when the next portion may begin if no further replica answers."""
        latest_s = self._portion_at + PORTION_MAX_S
        if self._is_empty:
            return latest_s
        if self._step.now.monotonic_s < latest_s:
            for number in range(self._first_call, (self._last_call or self._calls.last_number) + 1):
                if self._calls.get(number) is not None:
                    return latest_s
        return self._portion_at

    def grant(self, queue: PeerQueue) -> int:
        """Give a backlog its part of this portion, and return the units: none while it pays for a large request."""
        units = -queue.debt
        if units <= 0:  # else it continues a portion that the last step had no room for
            units += max(PORTION_UNITS, int(queue.units * self._share))
        self._is_empty = self._is_empty and units <= 0
        return units

    def asked(self, node: str, request: LightClientsWanted) -> None:
        """Name some light clients of this node, if it has any."""
        if self._step.now.monotonic_s >= self._listed_at + LOOK_EVERY_S:
            self._list_clients()
        if self._light:
            self._step.effects.send(node, LightClients(self._light[: request.limit]))

    def told(self, node: str, message: LightClients) -> None:
        """Pace backlogs if a light client of another node has none here."""
        if any(isinstance(name, int) and name not in self._heavy for name in message.names):
            self._paced_until = self._step.now.monotonic_s + LATELY_S

    def _list_clients(self) -> None:
        self._listed_at = self._step.now.monotonic_s
        since_s = self._listed_at - LATELY_S
        self._light, self._heavy = [], set()
        for queue in self._queues.by_peer.values():
            if queue.has_backlog or queue.backlog_at >= since_s:
                self._heavy.add(queue.name)
            elif queue.used_at >= since_s and isinstance(queue.peer, int):
                self._light.append(queue.name)
