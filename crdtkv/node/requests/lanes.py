"""`Lanes`: a queue of waiting requests for each client, and for each node that forwards some (`admission`).

Lanes take turns, so a request waits for one turn of every other lane at most, however long these are.

Source: Nagle, "On Packet Switches with Infinite Storage" (RFC 970).
"""

import math
from collections import deque
from typing import Any, Final

from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.requester import Withdrawals
from crdtkv.node.requests.costs import WRITE_UNITS, numbers_of, units_of
from crdtkv.wire.client_messages import GetRequest

#: The units of one turn. A client with more than these has a *backlog*, until its lane is empty.
TURN_UNITS: Final = 32 * WRITE_UNITS
#: Backlogs of a client that follow each other this closely count as one.
GAP_S: Final = 0.25

#: A request, its units, its time of arrival, and its bytes if it is large.
Waiting = tuple[Any, int, float, int]


class Lane:
    """The requests of one peer, in the order of arrival. `name` is the same for a client at all nodes."""

    __slots__ = ("backlog_at", "debt", "has_backlog", "heavy_since", "name", "peer", "units", "used_at", "waiting")

    def __init__(self, peer: Peer, name: int) -> None:
        self.peer = peer
        self.name = name
        self.waiting: deque[Waiting] = deque()
        self.units = 0
        self.has_backlog = False
        #: The units by which it has exceeded its last rounds (`backlog_pace`).
        self.debt = 0
        #: When the last request arrived, when the client last had a backlog, and since when it has had one.
        self.used_at = self.backlog_at = self.heavy_since = -math.inf


class Lanes:
    """All lanes of a node. `turns` has those in which requests wait, the next one first."""

    def __init__(self) -> None:
        self.by_peer: dict[Peer, Lane] = {}
        self.turns: deque[Lane] = deque()
        self.units = self.size = 0

    def of(self, peer: Peer) -> Lane:
        """Return the lane of a peer."""
        lane = self.by_peer.get(peer)
        if lane is None:
            lane = self.by_peer[peer] = Lane(peer, peer if isinstance(peer, int) else 0)
        return lane

    def add(self, lane: Lane, request: Any, units: int, now_s: float, size: int) -> None:
        """Queue a request."""
        if not lane.waiting:
            self.turns.append(lane)
        lane.waiting.append((request, units, now_s, size))
        lane.used_at = now_s
        lane.units += units
        self.units += units
        self.size += size
        if lane.units > TURN_UNITS and not lane.has_backlog and isinstance(lane.peer, int):  # a node speaks for many
            if now_s > lane.backlog_at + GAP_S:
                lane.heavy_since = now_s
            lane.has_backlog = True

    def take(self, lane: Lane, units_max: int) -> Waiting:
        """Remove the first request of a lane; of a message with many reads, only those of about `units_max`."""
        request, units, arrived_s, size = lane.waiting.popleft()
        if units > 2 * units_max and isinstance(request, GetRequest) and len(request.identities) > 1:
            count = math.ceil(len(request.identities) * units_max / units)
            rest = request._replace(id=request.id + count, identities=request.identities[count:])
            lane.waiting.appendleft((rest, units_of(rest), arrived_s, size))
            request = request._replace(identities=request.identities[:count])
            units, size = units_of(request), 0
        self._removed(lane, units, size)
        return request, units, arrived_s, size

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Drop the requests whose callers have gone, and the lanes of clients that have disconnected."""
        for lane in self.turns:
            if lane.peer in withdrawals.clients or lane.peer in withdrawals.requests:
                for _ in range(len(lane.waiting)):
                    item = lane.waiting.popleft()
                    if withdrawals.drops(lane.peer, numbers_of(item[0])):
                        self._removed(lane, item[1], item[3])
                    else:
                        lane.waiting.append(item)
        self.turns = deque([lane for lane in self.turns if lane.waiting])
        for client in withdrawals.clients:
            self.by_peer.pop(client, None)

    def _removed(self, lane: Lane, units: int, size: int) -> None:
        lane.units -= units
        self.units -= units
        self.size -= size
        if not lane.units:
            lane.has_backlog, lane.debt = False, 0
