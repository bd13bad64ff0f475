"""`Admission`: decides which requests of clients a node begins in a step, which wait, and which it refuses.

A step first handles the messages of other nodes, because they end requests in progress. Then it begins requests of
clients, in turns (`peer_queues`), up to a budget; the others wait for the next step. So a step stays short however many
requests have arrived, and heartbeats, gossip and acknowledgements are handled in between. The budget follows the
measured duration of steps, because the cost of a request depends on the size of the value, which is not known before.
A step may also be long because of other work, or because the host is busy. A smaller budget does not shorten it, so
some requests that are known to be cheap begin beyond the budget.

A request is refused on arrival if the requests before it will take longer than `QUEUE_MAX_S`, estimated from the last
steps. An early refusal is cheap, and the client can still act on it. In a queue of a second, all answers would come too
late to be useful. The request of a light client waits for only one turn of each other peer, so the client with the
backlog is refused first. A large request is also refused while requests hold all the memory that is meant for them.

A request that would wait for the disk begins later (`DiskGate`); the cached keys of a read do not wait for cold ones.

Source: Nichols and Jacobson, "Controlling Queue Delay" (2012), for judging a queue by its delay, not by its length;
Welsh and Culler, "Adaptive Overload Control for Busy Internet Servers" (2003).
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from crdtkv.errors import CrdtkvError, Overloaded
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.holdings import FULL_TEXT, LARGE_BYTES
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.replica.disk_gate import (
    DISK_RETRY_MS,
    DISK_TEXT,
    REQUEST_WAIT_S,
    DiskGate,
    Need,
    Work,
    storage_keys_of,
)
from crdtkv.node.requests.backlog_pace import BacklogPace
from crdtkv.node.requests.costs import QUORUM_READ_UNITS, WRITE_UNITS, bytes_of, is_cheap, numbers_of, units_of
from crdtkv.node.requests.peer_queues import TURN_UNITS, PeerQueue, PeerQueues
from crdtkv.wire.client_messages import (
    ErrorReply,
    GetRequest,
)
from crdtkv.wire.conditional_messages import is_withdrawal
from crdtkv.wire.messages import Message
from crdtkv.wire.table import QUEUED, kinds_with, weight_of

#: The bounds of the budget of a step, in units. Between them the budget follows the duration of steps.
BUDGET_MAX: Final = 4_000
BUDGET_MIN: Final = WRITE_UNITS
#: The units of cheap requests that a step may always begin.
CHEAP_UNITS: Final = 32 * WRITE_UNITS
#: Reads that miss the cache cost several times as much, here and at the next replica. So a step begins only this many,
#: and the two nodes work at the same time. If other work makes steps long, it begins more.
COLD_READS: Final = 24
COLD_READS_PER_S: Final = 10_000
#: Requests that have parsed this much of collections have used up the budget of their step.
PARSED_BYTES: Final = 64 * 1024
STEP_LONG_S: Final = 0.05
STEP_SHORT_S: Final = 0.02
#: The longest wait of a request; and the units that may always wait, because they are no more than a step or two.
QUEUE_MAX_S: Final = 0.25
ALWAYS_UNITS: Final = 2 * BUDGET_MAX
#: The most units that may wait, whatever the estimated delay.
UNITS_MAX: Final = 100 * BUDGET_MAX
FULL_RETRY_MS: Final = 50
#: The longest retry delay of a full queue. One stalled step makes the estimate seconds long, and a client that is told
#: to wait beyond its deadline gives up without trying another replica.
RETRY_MAX_S: Final = 2 * QUEUE_MAX_S

ADMITTED: Final = kinds_with(QUEUED)


class Admission(Scheduled):
    """The requests that wait to begin; `begin` maps a message type to its handler."""

    def __init__(
        self, kernel: Kernel, begin: Mapping[type, Callable[[Peer, Any], None]], gate: DiskGate, may_pace: bool
    ) -> None:
        self._gate = gate
        self._step = kernel.step
        self._begin = begin
        self.queues = PeerQueues()
        self.pace = BacklogPace(kernel, self.queues, may_pace)
        #: How many queues wait for the next portion, and whether the budget of the last step ran out.
        self._paced = 0
        self._is_spent = False
        self._budget = BUDGET_MAX
        #: Units per second that were begun lately while requests waited, None if none ever waited.
        self._rate: float | None = None
        self._began_at = 0.0
        #: The reads of this step that have missed the cache.
        self._misses = 0
        self._begun_units = self._parsed_limit = 0

    def __len__(self) -> int:
        """Return the number of waiting requests."""
        return sum([len(queue.waiting) for queue in self.queues.turns])

    @property
    def held_bytes(self) -> int:
        """The size of the large requests that wait or are in progress."""
        return self.queues.size + self._step.holdings.request_bytes

    def arrived(self, peer: Peer, request: Message) -> None:
        """Queue a request, or refuse it."""
        queues, units = self.queues, units_of(request)
        queue = queues.of(peer)
        if queues.units >= ALWAYS_UNITS:
            before = min(queues.units, (len(queues.turns) + 1) * max(queue.units, TURN_UNITS))
            delay_s = before / self._rate if self._rate else 0.0
            is_late = before >= ALWAYS_UNITS and delay_s > QUEUE_MAX_S and not is_withdrawal(request)
            if is_late or queues.units >= UNITS_MAX:
                retry_after_ms = max(FULL_RETRY_MS, round(min(delay_s, RETRY_MAX_S) * 1000))
                self._refuse(peer, request, "the node is overloaded: back off and retry", retry_after_ms)
                return
        size = bytes_of(request)
        if size < LARGE_BYTES:
            size = 0
        elif self.held_bytes >= self._step.budget.request_bytes:
            self._refuse(peer, request, FULL_TEXT, FULL_RETRY_MS)
            return
        queues.add(queue, request, units, self._step.now.monotonic_s, size)

    def run_due(self) -> None:
        """Begin requests up to the budget; called once per step, after the messages of other nodes."""
        self._learn()
        self._begun_units = self._paced = self._misses = 0
        self._parsed_limit = self._step.parsed_bytes + PARSED_BYTES
        has_portion, self._is_spent = self._is_spent, False  # a portion may need several steps
        turns = self.queues.turns
        done: list[PeerQueue] = []
        passed_over: list[PeerQueue] = []  # these go before the others, whose answers may fill the next step too
        while turns and not self._is_spent:
            queue, before = turns.popleft(), self._begun_units
            is_paced = queue.has_backlog and self.pace.note_backlog(queue)
            if not is_paced:
                self._take_turn(queue, TURN_UNITS if turns else BUDGET_MAX)
            elif has_portion := has_portion or self.pace.begin_portion():
                units = self.pace.grant(queue)
                self._take_turn(queue, units)
                excess = self._begun_units - before - units
                queue.debt = excess if self._is_spent else max(0, excess)
            if not queue.waiting:
                continue
            if self._is_spent and self._begun_units == before:
                turns.appendleft(queue)
            elif is_paced or not self._step.has_room_for(queue.peer):
                self._paced += is_paced
                (done if self._begun_units > before else passed_over).append(queue)
            else:
                turns.append(queue)
        if done or passed_over:
            turns.extend(passed_over + done)

    def next_timer(self) -> float | None:
        """Return the time of the next step for waiting requests; None if none wait."""
        turns, now_s = self.queues.turns, self._step.now.monotonic_s
        if not turns:
            return None
        return now_s if self._is_spent or self._paced < len(turns) else max(now_s, self.pace.next_portion_at())

    def _take_turn(self, queue: PeerQueue, left: int) -> None:
        """Begin requests of a queue for so many units, while the step has budget, and room for their answers."""
        peer = queue.peer
        while queue.waiting and left > 0 and self._step.has_room_for(peer):
            request, units, _, size = queue.waiting[0]
            is_read = type(request) is GetRequest
            if (is_read and self._has_missed_enough()) or not self._fits(request, units, size):
                self._is_spent = True
                return
            most = min(left, COLD_READS * QUORUM_READ_UNITS // 2) if queue.is_cold else left
            request, units, arrived_s, size = self.queues.take(queue, most)
            left -= units
            self._begun_units += units
            if is_read:
                self._read(queue, request, arrived_s, size)
            elif self._gate.is_active:
                self._start_or_hold(peer, request, arrived_s, self._gate.need_of([request]))
            else:
                self._start(peer, request, arrived_s, size)

    def _has_missed_enough(self) -> bool:
        return self._misses >= COLD_READS and self._misses >= COLD_READS_PER_S * self._step.now.last_step_s

    def _fits(self, request: Any, units: int, size: int) -> bool:
        if self._begun_units < self._budget and self._step.parsed_bytes < self._parsed_limit:
            return True
        return self._begun_units + units <= CHEAP_UNITS and is_cheap(request, size)

    def _read(self, queue: PeerQueue, request: Any, arrived_s: float, size: int) -> None:
        peer, before = queue.peer, self._step.loaded
        if self._gate.is_active:
            self._start_reads(peer, request, arrived_s)
        else:
            self._start(peer, request, arrived_s, size)
        misses = self._step.loaded - before
        self._misses += misses
        queue.is_cold = 2 * misses > len(request.identities)

    def _start(self, peer: Peer, request: Any, arrived_s: float, size: int) -> None:
        self._step.arrived_s = arrived_s
        self._step.arrived_bytes = size
        try:
            self._begin[type(request)](peer, request)
        except CrdtkvError as error:
            self._step.contain(error)

    def _start_or_hold(self, peer: Peer, request: Any, arrived_s: float, need: Need | None) -> None:
        size = weight_of(request)
        if need is None:
            self._start(peer, request, arrived_s, size)
            return
        until_s = self._step.now.monotonic_s + REQUEST_WAIT_S
        resume = partial(self._start, peer, request, arrived_s, size)
        refuse = partial(self._refuse, peer, request, DISK_TEXT, DISK_RETRY_MS)
        # A withdrawal needs no disk. It waits only so that it does not overtake its request.
        give_up = resume if is_withdrawal(request) else refuse
        self._gate.hold(need, Work(peer, size, until_s, resume, give_up, numbers_of(request)))

    def _start_reads(self, peer: Peer, request: GetRequest, arrived_s: float) -> None:
        """Divide reads into runs of keys that must wait and of keys that need not."""
        number, identities = request.id, request.identities
        first = 0
        run: Need | None = None
        for position, identity in enumerate(identities):
            need = self._gate.need_of_keys(storage_keys_of([identity]), False)
            if position and (need is None) != (run is None):
                part = request._replace(id=number + first, identities=identities[first:position])
                self._start_or_hold(peer, part, arrived_s, run)
                first, run = position, None
            if run is None:
                run = need
            elif need is not None:
                run.keys += need.keys
                run.cold += need.cold
        self._start_or_hold(peer, request._replace(id=number + first, identities=identities[first:]), arrived_s, run)

    def _learn(self) -> None:
        """Update rate and budget from the previous step; the rate only if it has left requests that were due."""
        now_s, last_step_s = self._step.now.monotonic_s, self._step.now.last_step_s
        since_s, self._began_at = now_s - self._began_at, now_s
        turns = self.queues.turns
        has_waited = self._is_spent if self._paced else bool(turns) and turns[0].waiting[0][2] < now_s
        if has_waited and self._begun_units and since_s > 0:
            rate = self._begun_units / since_s
            self._rate = rate if self._rate is None else 0.8 * self._rate + 0.2 * rate
        if last_step_s > STEP_LONG_S and self._begun_units:
            self._budget = max(BUDGET_MIN, min(self._budget, self._begun_units) // 2)
        elif last_step_s < STEP_SHORT_S:
            self._budget = min(BUDGET_MAX, self._budget + self._budget // 4 + 1)

    def _refuse(self, peer: Peer, request: Any, text: str, retry_after_ms: int) -> None:
        step = self._step
        error = Overloaded(text, retry_after_ms)
        numbers = numbers_of(request)
        step.stats.count("requests_refused", len(numbers))
        for number in numbers:
            step.effects.send(peer, ErrorReply.of(number, error))
            step.times.traces.pop((peer, number), None)
