"""`Admission`: decides which requests of clients a node begins in a step, which wait, and which it refuses.

A step first handles the messages of other nodes, because they end requests in progress. Then it begins requests of
clients, in the order of arrival, up to a budget; the others wait for the next step. So a step stays short however many
requests have arrived, and heartbeats, gossip and acknowledgements are handled in between. The budget follows the
measured duration of steps, because the cost of a request depends on the size of the value, which is not known before.
A step may also be long because of other work, or because the host is busy. A smaller budget does not shorten it, so
some requests that are known to be cheap begin beyond the budget.

A request is refused on arrival if the requests before it will take longer than `QUEUE_MAX_S`, estimated from the last
steps. An early refusal is cheap, and the client can still act on it. In a queue of a second, all answers would come too
late to be useful. A large request is also refused while requests hold all the memory that is meant for them.

A request that would wait for the disk begins later (`DiskGate`); the cached keys of a read do not wait for cold ones.

Source: Nichols and Jacobson, "Controlling Queue Delay" (2012), for judging a queue by its delay, not by its length;
Welsh and Culler, "Adaptive Overload Control for Busy Internet Servers" (2003).
"""

from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from crdtkv.errors import CrdtkvError, Overloaded
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.holdings import FULL_TEXT, LARGE_BYTES
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.requester import Withdrawals
from crdtkv.node.replica.disk_gate import (
    DISK_RETRY_MS,
    DISK_TEXT,
    REQUEST_WAIT_S,
    DiskGate,
    Need,
    Work,
    storage_keys_of,
)
from crdtkv.quorum.level import ONE
from crdtkv.wire.client_messages import (
    ErrorReply,
    GetRequest,
    MutateRequest,
    RangeRequest,
    ScanRequest,
)
from crdtkv.wire.conditional_messages import is_withdrawal
from crdtkv.wire.messages import Message
from crdtkv.wire.table import QUEUED, kinds_with, weight_of

#: The cost of one request in units of about ten microseconds; a read that one replica answers is one unit.
WRITE_UNITS: Final = 20
QUORUM_READ_UNITS: Final = 6
SCAN_UNITS: Final = 100
#: The bounds of the budget of a step, in units. Between them the budget follows the duration of steps.
BUDGET_MAX: Final = 4_000
BUDGET_MIN: Final = WRITE_UNITS
#: The units of cheap requests that a step may always begin, and the size of the largest such write.
CHEAP_UNITS: Final = 32 * WRITE_UNITS
CHEAP_BYTES: Final = 16 * 1024
STEP_LONG_S: Final = 0.05
STEP_SHORT_S: Final = 0.02
#: The longest wait of a request; and the units that may always wait, because they are no more than a step or two.
QUEUE_MAX_S: Final = 0.25
ALWAYS_UNITS: Final = 2 * BUDGET_MAX
#: The most requests that are skipped in a step because their clients have reached their limit of answers.
PASSED_OVER_MAX: Final = 1_000
#: The most units that may wait, whatever the estimated delay.
UNITS_MAX: Final = 100 * BUDGET_MAX
FULL_RETRY_MS: Final = 50
#: The longest retry delay of a full queue. One stalled step makes the estimate seconds long, and a client that is told
#: to wait beyond its deadline gives up without trying another replica.
RETRY_MAX_S: Final = 2 * QUEUE_MAX_S
SHORT_KEY_BYTES: Final = 128

ADMITTED: Final = kinds_with(QUEUED)
_ONE: Final = ONE.to_wire()
_CHEAP_TYPES: Final = ([b"register"], [b"lww"], [b"counter"])


class Admission(Scheduled):
    """The requests that wait to begin; `begin` maps a message type to its handler."""

    def __init__(self, kernel: Kernel, begin: Mapping[type, Callable[[Peer, Any], None]], gate: DiskGate) -> None:
        self._gate = gate
        self._step = kernel.step
        self._begin = begin
        #: Peer, request, units, time of arrival, and the bytes of a large request.
        self._waiting: deque[tuple[Peer, Any, int, float, int]] = deque()
        self._units = 0
        self._bytes = 0
        self._budget = BUDGET_MAX
        #: Units per second that were begun lately while requests waited, None if none ever waited.
        self._rate: float | None = None
        self._began_at = 0.0
        self._begun_units = 0

    def __len__(self) -> int:
        """Return the number of waiting requests."""
        return len(self._waiting)

    @property
    def delay_s(self) -> float:
        """The estimated wait of a request that arrives now, from the last steps."""
        return self._units / self._rate if self._rate else 0.0

    @property
    def held_bytes(self) -> int:
        """The size of the large requests that wait or are in progress."""
        return self._bytes + self._step.holdings.request_bytes

    def arrived(self, peer: Peer, request: Message) -> None:
        """Queue a request, or refuse it."""
        units = _units_of(request)
        is_late = self._units >= ALWAYS_UNITS and self.delay_s > QUEUE_MAX_S and not is_withdrawal(request)
        if is_late or self._units >= UNITS_MAX:
            retry_after_ms = max(FULL_RETRY_MS, round(min(self.delay_s, RETRY_MAX_S) * 1000))
            self._refuse(peer, request, "the node is overloaded: back off and retry", retry_after_ms)
            return
        size = _bytes_of(request)
        if size < LARGE_BYTES:
            size = 0
        elif self.held_bytes >= self._step.budget.request_bytes:
            self._refuse(peer, request, FULL_TEXT, FULL_RETRY_MS)
            return
        self._units += units
        self._bytes += size
        self._waiting.append((peer, request, units, self._step.now.monotonic_s, size))

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Drop the waiting requests whose callers have gone."""
        kept = [item for item in self._waiting if not withdrawals.drops(item[0], _numbers_of(item[1]))]
        if len(kept) != len(self._waiting):
            self._waiting = deque(kept)
            self._units = sum(item[2] for item in kept)
            self._bytes = sum(item[4] for item in kept)

    def run_due(self) -> None:
        """Begin requests up to the budget; called once per step, after the messages of other nodes."""
        self._learn()
        left = self._budget
        passed_over: list[tuple[Peer, Any, int, float, int]] = []
        while self._waiting and len(passed_over) < PASSED_OVER_MAX:
            peer, request, units, arrived_s, size = self._waiting[0]
            if left <= 0 and not (self._budget - left + units <= CHEAP_UNITS and _is_cheap(request, size)):
                break
            item = self._waiting.popleft()
            if not self._step.has_room_for(peer):
                passed_over.append(item)  # this step has enough answers for this client, or for all
                continue
            self._units -= units
            self._bytes -= size
            left -= units
            if not self._gate.is_active:
                self._start(peer, request, arrived_s, size)
            elif isinstance(request, GetRequest):
                self._start_reads(peer, request, arrived_s)
            else:
                self._start_or_hold(peer, request, arrived_s, self._gate.need_of([request]))
        self._waiting.extendleft(reversed(passed_over))
        self._begun_units = self._budget - left

    def next_timer(self) -> float | None:
        """Return the time of the next step for waiting requests: now; None if none wait."""
        return self._step.now.monotonic_s if self._waiting else None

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
        self._gate.hold(need, Work(peer, size, until_s, resume, give_up, _numbers_of(request)))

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
        """Update rate and budget from the previous step; the rate only if requests were waiting since then."""
        now_s, last_step_s = self._step.now.monotonic_s, self._step.now.last_step_s
        since_s, self._began_at = now_s - self._began_at, now_s
        has_waited = bool(self._waiting) and self._waiting[0][3] < now_s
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
        numbers = _numbers_of(request)
        step.stats.count("requests_refused", len(numbers))
        for number in numbers:
            step.effects.send(peer, ErrorReply.of(number, error))
            step.times.traces.pop((peer, number), None)


def _numbers_of(request: Any) -> range:
    """Return the ids of the requests in a message."""
    return range(request.id, request.id + (len(request.identities) if isinstance(request, GetRequest) else 1))


def _bytes_of(request: Message) -> int:
    """Return the size of a request. Reads of many short keys are not a large request: their units bound them."""
    if not isinstance(request, GetRequest):
        return weight_of(request)
    identities: list[Any] = request.identities
    try:
        return sum(map(len, identities)) - SHORT_KEY_BYTES * len(identities)
    except TypeError:  # a key is malformed
        return weight_of(request)


def _is_cheap(request: Message, size: int) -> bool:
    """Return whether a request reads or writes only single values. The room for answers bounds large reads."""
    if isinstance(request, GetRequest):
        return all(_is_single_value(identity) for identity in request.identities)
    return isinstance(request, MutateRequest) and size <= CHEAP_BYTES and _is_single_value(request.identity)


def _is_single_value(identity: object) -> bool:
    return isinstance(identity, bytes) and identity.split(b"\0", 2)[1:2] in _CHEAP_TYPES


def _units_of(request: Message) -> int:
    if isinstance(request, GetRequest):
        return len(request.identities) * (1 if request.level == _ONE else QUORUM_READ_UNITS)
    return SCAN_UNITS if isinstance(request, (ScanRequest, RangeRequest)) else WRITE_UNITS
