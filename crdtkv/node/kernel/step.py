"""`Step`: the state of the step in progress: the time, and the effects so far."""

import math
from typing import Any

from crdtkv.config.memory import UNBUDGETED, MemoryBudget
from crdtkv.errors import CrdtkvError, StorageError
from crdtkv.logs.log_text import LineRate
from crdtkv.node.kernel.agreed_time import AgreedTime
from crdtkv.node.kernel.effects import CLIENT_BYTES_A_STEP, NODE_BYTES_A_STEP, Effects, OperatorEvent
from crdtkv.node.kernel.events import Now, Peer
from crdtkv.node.kernel.holdings import Holdings
from crdtkv.node.kernel.pace import Pace
from crdtkv.node.kernel.request_times import RequestTimes
from crdtkv.node.kernel.stats import Stats
from crdtkv.wire.messages import Message

#: The most events that a node reports in a second; the others are counted.
EVENTS_A_SECOND = 100


class Step:
    """One object for all steps of a core: `begin` replaces the time and the effects."""

    def __init__(self, now: Now, slow_s: float = math.inf, budget: MemoryBudget = UNBUDGETED) -> None:
        self.time = AgreedTime(now)
        self._clocks = now
        #: The host's clocks, with the agreed time in place of the wall clock.
        self.now = now
        self.budget = budget
        self.holdings = Holdings()
        self.pace = Pace(now)
        self.effects = Effects()
        #: The monotonic arrival time of the client's request that the core begins now.
        self.arrived_s = now.monotonic_s
        #: Its size; may be 0 if it is not large.
        self.arrived_bytes = 0
        #: The entries that were read from the store into the cache, over all steps.
        self.loaded = 0
        #: The size of the collections that were loaded, counted or ranked, over all steps.
        self.parsed_bytes = 0
        #: The counters over all steps.
        self.stats = Stats()
        self.times = RequestTimes(slow_s)
        self._events = 0
        self._events_until_s = 0.0
        self._refusal_lines = LineRate()

    def begin(self, now: Now) -> Effects:
        """Begin a step; return its effects, to which the parts add."""
        self._clocks = now
        self.follow_time()
        self.pace.begin_step(now)
        self.effects = Effects()
        return self.effects

    @property
    def wall_ms(self) -> int:
        """The host's wall clock, right or wrong."""
        return self._clocks.wall_ms

    def follow_time(self) -> None:
        """Use the agreed time as it is now for the rest of the step."""
        self.now = self.time.at(self._clocks)

    def contain(self, error: CrdtkvError) -> None:
        """Go on after a refusal that no phase of its request has answered; the request ends at its deadline.

        A refusal is raised before anything is written, so it must not end the node. Every loop that runs requests, in
        whichever phase, passes them here.

        Raises:
            StorageError: `error` is one. The process must stop, because its disk is not reliable any more.
        """
        if isinstance(error, StorageError):
            raise error
        self.stats.count("refusals_unanswered")
        line = self._refusal_lines.admit(f"a refusal was not answered: {error!r}", self.now.monotonic_s)
        if line is not None:
            self.effects.notes.append(line)

    def has_room_for(self, peer: Peer) -> bool:
        """Return whether this step may read more for a peer: its own limit, and that of all clients or all nodes."""
        effects = self.effects
        weight = effects.weights.get(peer, 0)
        if isinstance(peer, int):
            return weight < CLIENT_BYTES_A_STEP and effects.client_bytes < self.budget.answer_bytes
        return weight < NODE_BYTES_A_STEP and effects.node_bytes < self.budget.peer_link_bytes

    @property
    def awaits_sync(self) -> bool:
        """Whether so many answers wait for an fsync that no more pages may be read for clients."""
        return self.holdings.unsynced_bytes >= self.budget.answer_bytes

    def report(self, kind: str, **fields: Any) -> None:
        """Report an event to operators, unless there were too many in this second."""
        if self.now.monotonic_s >= self._events_until_s:
            self._events, self._events_until_s = 0, self.now.monotonic_s + 1
        self._events += 1
        if self._events > EVENTS_A_SECOND:
            self.stats.count("events_left_out")
        else:
            self.effects.events.append(OperatorEvent(kind, fields))

    def answer(self, peer: Peer, message: Message, is_durable: bool) -> None:
        """Send an answer, at once only if everything in it is durable."""
        if is_durable:
            self.effects.send(peer, message)
        else:
            self.effects.send_when_durable(peer, message)
