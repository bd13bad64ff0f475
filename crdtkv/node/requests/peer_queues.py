"""`PeerQueues`: a queue of waiting requests for each client, and for each node that forwards some (`admission`).

The queues take turns, so a request waits for one turn of every other queue at most, however long these are.

Source: Nagle, "On Packet Switches with Infinite Storage" (RFC 970).
"""

import math
from collections import deque
from typing import Any, Final

from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.requester import Withdrawals
from crdtkv.node.requests.costs import WRITE_UNITS, numbers_of, units_of
from crdtkv.wire.client_messages import GetRequest, MutateRequest

#: The units of one turn. A client with more than these has a *backlog*, until its queue is empty.
TURN_UNITS: Final = 32 * WRITE_UNITS
#: Backlogs of a client that follow each other this closely count as one.
GAP_S: Final = 0.25

#: A request, its units, its time of arrival, and its bytes if it is large.
Waiting = tuple[Any, int, float, int]


class PeerQueue:
    """The requests of one peer, in the order of arrival. `name` is the same for a client at all nodes."""

    __slots__ = (
        "backlog_at",
        "debt",
        "has_backlog",
        "heavy_since",
        "is_cold",
        "name",
        "peer",
        "units",
        "used_at",
        "waiting",
    )

    def __init__(self, peer: Peer, name: int) -> None:
        self.peer = peer
        self.name = name
        self.waiting: deque[Waiting] = deque()
        self.units = 0
        self.has_backlog = False
        #: The units by which it has exceeded its last portions (`backlog_pace`); negative if one is unfinished.
        self.debt = 0
        #: Whether most of its last reads have missed the cache.
        self.is_cold = False
        #: When the last request arrived, when the client last had a backlog, and since when it has had one.
        self.used_at = self.backlog_at = self.heavy_since = -math.inf


class PeerQueues:
    """All queues of a node. `turns` has those in which requests wait, the next one first."""

    def __init__(self) -> None:
        self.by_peer: dict[Peer, PeerQueue] = {}
        self.turns: deque[PeerQueue] = deque()
        self.units = self.size = 0

    def of(self, peer: Peer) -> PeerQueue:
        """Return the queue of a peer."""
        queue = self.by_peer.get(peer)
        if queue is None:
            queue = self.by_peer[peer] = PeerQueue(peer, peer if isinstance(peer, int) else 0)
        return queue

    def add(self, queue: PeerQueue, request: Any, units: int, now_s: float, size: int) -> None:
        """Queue a request."""
        if not queue.waiting:
            self.turns.append(queue)
        queue.waiting.append((request, units, now_s, size))
        queue.used_at = now_s
        queue.units += units
        self.units += units
        self.size += size
        if queue.units > TURN_UNITS and not queue.has_backlog and isinstance(queue.peer, int):  # a node speaks for many
            if len(queue.waiting) == 1 and isinstance(request, MutateRequest):
                return  # one write cannot begin in portions, however large it is
            if now_s > queue.backlog_at + GAP_S:
                queue.heavy_since = now_s
            queue.has_backlog = True

    def take(self, queue: PeerQueue, units_max: int) -> Waiting:
        """Remove the first request of a queue; of a message with many reads, only those of about `units_max`."""
        request, units, arrived_s, size = queue.waiting.popleft()
        if units > 2 * units_max and isinstance(request, GetRequest) and len(request.identities) > 1:
            count = math.ceil(len(request.identities) * units_max / units)
            rest = request._replace(id=request.id + count, identities=request.identities[count:])
            queue.waiting.appendleft((rest, units_of(rest), arrived_s, size))
            request = request._replace(identities=request.identities[:count])
            units, size = units_of(request), 0
        self._removed(queue, units, size)
        return request, units, arrived_s, size

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Drop the requests whose callers have gone, and the queues of clients that have disconnected."""
        for queue in self.turns:
            if queue.peer in withdrawals.clients or queue.peer in withdrawals.requests:
                for _ in range(len(queue.waiting)):
                    item = queue.waiting.popleft()
                    if withdrawals.drops(queue.peer, numbers_of(item[0])):
                        self._removed(queue, item[1], item[3])
                    else:
                        queue.waiting.append(item)
        self.turns = deque([queue for queue in self.turns if queue.waiting])
        for client in withdrawals.clients:
            self.by_peer.pop(client, None)

    def drop_idle_nodes(self) -> None:
        """Drop the empty queues of all nodes, because some may have left for good."""
        self.by_peer = {peer: queue for peer, queue in self.by_peer.items() if isinstance(peer, int) or queue.waiting}

    def _removed(self, queue: PeerQueue, units: int, size: int) -> None:
        queue.units -= units
        self.units -= units
        self.size -= size
        if not queue.units:
            queue.has_backlog, queue.debt = False, 0
