"""`BacklogPace`: keeps the backlog of a client in its lane while light clients use the data center.

Turns at the coordinator are not enough. A backlog that has begun queues again at the replicas, where all clients share
one link, and for the CPUs of nodes that share a host. So beside light clients, backlogs begin in *rounds*: a few
requests of each, and the next ones when the replicas have answered these. Small batches cost more per request, which is
why a backlog is not paced when it is alone.

Pacing must not cap a client that really needs its rate. A round waits only briefly for a slow disk or replica, and
takes a fixed share of a long backlog. So it delays a request by about `SHARE` times `ROUND_MAX_S` at any steady rate.

A client is *light* if it has sent requests lately, and has had no backlog. It may use other coordinators, so a node
with a backlog asks the others. They answer with names, because the owner of the backlog may look light to them.
"""

import math
from typing import Final

from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.requests.costs import WRITE_UNITS
from crdtkv.node.requests.lanes import Lane, Lanes
from crdtkv.wire.node_messages import LightClients, LightClientsWanted

ROUND_UNITS = 8 * WRITE_UNITS
SHARE = 16
ROUND_MIN_S = 0.0
ROUND_MAX_S = 0.01
LATELY_S: Final = 1.0
LOOK_EVERY_S: Final = 0.25
NAMES_MAX: Final = 16


class BacklogPace:
    """The rounds of one node."""

    def __init__(self, kernel: Kernel, lanes: Lanes) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._lanes = lanes
        self._look_at = self._paced_until = self._listed_at = self._round_at = -math.inf
        self._light: list[object] = []
        self._heavy: set[int] = set()
        #: The numbers of the calls that the step of the last round has begun; the last is known in the next step.
        self._first_call = self._last_call = 0

    def is_needed(self) -> bool:
        """Return whether light clients are known; call it in each step that has a backlog."""
        now_s = self._step.now.monotonic_s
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

    def begin_round(self) -> bool:
        """Begin a round in this step and return True, if the last one is over."""
        self._last_call = self._last_call or self._calls.last_number
        if self._step.now.monotonic_s < self.next_round_at():
            return False
        self._round_at = self._step.now.monotonic_s
        self._first_call, self._last_call = self._calls.last_number + 1, 0
        self._step.stats.count("paced_rounds")
        return True

    def next_round_at(self) -> float:
        """Return when the next round may begin if no further replica answers."""
        latest_s = self._round_at + ROUND_MAX_S
        if self._step.now.monotonic_s < latest_s:
            for number in range(self._first_call, (self._last_call or self._calls.last_number) + 1):
                if self._calls.get(number) is not None:
                    return latest_s
        return self._round_at + ROUND_MIN_S

    def units_for(self, lane: Lane) -> int:
        """Return how much of a backlog begins in a round."""
        return max(ROUND_UNITS, lane.units // SHARE)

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
        for lane in self._lanes.by_peer.values():
            if lane.has_backlog or lane.backlog_at >= since_s:
                self._heavy.add(lane.name)
            elif lane.used_at >= since_s and isinstance(lane.peer, int):
                self._light.append(lane.name)
