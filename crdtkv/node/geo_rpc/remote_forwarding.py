"""`RemoteForwarding`: forwards requests of clients for buckets that this data center does not hold.

Such a request goes over NATS to one node of a data center that holds the bucket, the first of its placement that
answers. That node carries it out as if a client there had sent it, and its answer is passed on. A request at
`LINEARIZABLE` goes to the first data center only, because that level holds within one.

This node does not know which nodes of another data center are alive, so it *probes* them, for all waiting requests
together, and sends these to the first that answers. The answer also has the clock of that node, which must not begin an
operation after the client has given up the attempt (`MutateRequest.begin_by_ms`). A node that has answered lately is
used at once, and probed meanwhile: a late answer makes its clock look slow, and it may have stopped serving.

A read is sent again if there is no answer. An operation is not, because it may have been carried out. When the client
retries one, the next coordinator has to ask the nodes that may have done that (`MutateRequest.tried`). Those are the
nodes that this one has sent it to; or any node there, if another node of this data center has forwarded it.
If the bucket has just moved away, they include the nodes tried here. Those cannot be asked from there, so the outcome
stays unknown.

The retry of a tentative write (`ring_labels`) tolerates one silent node, so an unanswered attempt is given up early.

A conditional write goes to one data center only, even from one that holds the bucket (`forward_to`). It is given up
when the node there falls silent, and its client retries it.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import ClassVar, NamedTuple

from crdtkv.crdt.registry import REPEATABLE
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded, ReadTimeout, StaleReplica, Unavailable, WriteTimeout
from crdtkv.node.attempts.forwarding import Forwardable, begin_by_at, to_clock_of
from crdtkv.node.attempts.operations import HandedOn, Operations
from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.geo_rpc.ring_labels import holders_with
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.requester import Requester
from crdtkv.ring.shards import Layout
from crdtkv.safety_windows import MOVED_LATELY_S
from crdtkv.wire.client_messages import MutateRequest, WaitRequest
from crdtkv.wire.compat.attempts import FIRST_LABEL, Attempt
from crdtkv.wire.conditional_messages import ConditionalRequest, is_withdrawal
from crdtkv.wire.datacenter_messages import Probe, Probed
from crdtkv.wire.messages import Message
from crdtkv.wire.table import weight_of

#: How long to wait for an answer before a read is sent again, or the first attempt at a tentative write is given up.
ATTEMPT_S = 1.0
#: The pause between probes; after how long they go to all data centers, not only to the first one; and how long to
#: search a node for an operation, whose client then tries another node here.
PROBE_EVERY_S = 0.25
PROBE_ALL_AFTER_S = 0.5
PROBE_WITHIN_S = 0.9
#: A node is used at once if it has answered within `ALIVE_S`, and within `SERVING_S` shown that it serves requests.
ALIVE_S = 1.0
SERVING_S = 3.0
#: So a node that has stopped answering probes gets no more requests after a pause of this length, with a round trip.
FORGOTTEN_S = ALIVE_S + 0.5
#: The pause between probes of a node that is in use.
REPROBE_EVERY_S = 0.5
#: After how long without any answer of its node a conditional write is given up.
SILENT_S = 2.0

_Request = Forwardable | WaitRequest | ConditionalRequest
#: Called with the node that has answered, when the request was forwarded, and the answer.
Answered = Callable[[str, float, Message], None]


class _Contact(NamedTuple):
    """A node of another data center that has answered: when it was probed, and when it answered last."""

    node: str
    probed_s: float
    heard_s: float


class RemoteForwarding(Call):
    """The requests that one node forwards to other data centers, unless their bucket forbids it.

    It is a call in flight itself while requests wait for a node that answers.
    """

    is_endless: ClassVar[bool] = True

    def __init__(self, kernel: Kernel, bus: BusLink, operations: Operations) -> None:
        super().__init__(kernel)
        self._kernel = kernel
        self._bus = bus
        self._operations = operations
        self._contacts: dict[str, _Contact] = {}
        self._waiting: list[_RemoteForward] = []
        self.bytes_in_flight = 0
        #: By moved bucket: its layout, and when a request was first forwarded under that.
        self._layouts: dict[bytes, tuple[Layout, float]] = {}

    def forward(
        self,
        requester: Requester,
        request: _Request,
        identity: bytes,
        shard: int,
        is_linearizable: bool,
        deadline_s: float,
    ) -> None:
        """Forward a request for a key or prefix whose shard this data center does not hold.

        Raises:
            InvalidRequest: it must not be forwarded.
            Unavailable: no data center that holds the shard can be reached.
            Overloaded: too many wait for other data centers.
            StaleReplica: it is a tentative write for the replicas of this data center.
        """
        if isinstance(request, MutateRequest):
            attempt = Attempt(request.operation_id)
            if attempt.number and (attempt.ring_version < FIRST_LABEL or isinstance(requester.peer, str)):
                raise StaleReplica("the bucket has moved to another data center: retry")
        holders, bucket = self._cluster.holders(shard), identity.partition(b"\0")[0].decode()
        is_refused, servers = self._cluster.buckets[bucket].elsewhere == "refuse", self._cluster.servers(shard)
        if servers is not None:  # the bucket is moving, and the sender may not know how far
            holders = () if isinstance(requester.peer, str) else tuple([name for name in holders if name in servers])
            if not holders:
                raise Overloaded(f"bucket {bucket!r} is moving to another data center: retry")
        if isinstance(requester.peer, str) or is_refused:
            here, where = self._cluster.datacenter, ", ".join(holders)
            why = "does not forward requests for it" if is_refused else "cannot forward the request a second time"
            raise InvalidRequest(f"data center {here} does not store bucket {bucket!r} and {why}: connect to {where}")
        answered = partial(requester.pass_on, self._step)
        self._begin(requester, request, holders[:1] if is_linearizable else holders, deadline_s, answered)

    def forward_to(
        self,
        datacenter: str,
        requester: Requester,
        request: ConditionalRequest | MutateRequest,
        shard: int,
        deadline_s: float,
        answered: Answered,
    ) -> None:
        """Forward a conditional or guarded write to the data center that decides it.

        Raises:
            Unavailable, Overloaded: as `forward` does.
        """
        if datacenter not in self._cluster.holders(shard):
            raise Unavailable(1, 0, [datacenter])
        self._begin(requester, request, [datacenter], deadline_s, answered)

    def _begin(
        self, requester: Requester, request: _Request, holders: Sequence[str], deadline_s: float, answered: Answered
    ) -> None:
        if not holders or not self._bus.is_up:
            raise Unavailable(1, 0, holders)
        if self.bytes_in_flight >= self._step.budget.remote_bytes and not is_withdrawal(request):
            raise Overloaded("too many requests are waiting for other data centers: back off and retry")
        if isinstance(request, MutateRequest):
            has_moved = self._has_moved_lately(request.identity.partition(b"\0")[0])
            if request.tried is not None:
                holders = holders_with(self._cluster, Attempt(request.operation_id).ring_version, holders) or holders
                retry = self._retried(request, holders)
                here = request.tried if has_moved else []
                request = retry if retry.tried is None else retry._replace(tried=[*retry.tried, *here])
        _RemoteForward(self._kernel, self, requester, request, holders, deadline_s, answered).begin()

    def search(self, forward: "_RemoteForward") -> None:
        """Send a request to a node that has answered lately, or to the next one that answers a probe."""
        contact = self._contact_for(forward)
        if contact is not None:
            forward.send(contact)
            self._reprobe(contact)
            return
        self._waiting.append(forward)
        if not self.number:
            self.enter()
            self.timer("probe")

    def _reprobe(self, node: str) -> None:
        datacenter, now_s = self._bus.datacenter_of(node), self._step.now.monotonic_s
        known = self._contacts[datacenter]
        if now_s - known.probed_s >= REPROBE_EVERY_S:
            self._contacts[datacenter] = known._replace(probed_s=now_s)
            self._bus.send(node, Probe(0))  # `RemoteService` takes the answer

    def answered(self, replica: str, message: Message) -> None:
        """Note a node that has answered a probe, and send it what waits."""
        if isinstance(message, Probed):
            now_s = self._step.now.monotonic_s
            self._contacts[self._bus.datacenter_of(replica)] = _Contact(replica, now_s, now_s)
            self._serve_waiting()

    def timer(self, purpose: str) -> None:
        """Probe again, as long as requests wait."""
        self._serve_waiting()
        if not self._waiting:
            self.end()
            self.number = 0
            return
        for datacenter in sorted({name for forward in self._waiting for name in forward.candidates}):
            for node in self._bus.nodes_of(datacenter):
                self._bus.send(node, Probe(self.number))
        self.set_timer(self._step.now.monotonic_s + PROBE_EVERY_S, "probe")

    def heard(self, node: str) -> None:
        """Note that a node has answered a request."""
        datacenter = self._bus.datacenter_of(node)
        known = self._contacts.get(datacenter)
        if known is not None and known.node == node:
            self._contacts[datacenter] = known._replace(heard_s=self._step.now.monotonic_s)

    def heard_s(self, node: str) -> float:
        """Return when a node last answered, if it is the contact of its data center; else 0."""
        known = self._contacts.get(self._cluster.peer_of.get(node, ""))
        return known.heard_s if known is not None and known.node == node else 0.0

    def send(self, node: str, request: _Request) -> None:
        """Send a request to a node, when it is noted that this one may have carried it out."""
        if isinstance(request, MutateRequest):
            request = to_clock_of(request, self._cluster.clocks_ahead_s.get(node, 0.0))
            if request.operation_id:
                self._operations.note_handed_on(Attempt(request.operation_id).operation_id, node)
        elif isinstance(request, ConditionalRequest):
            ahead_s = self._cluster.clocks_ahead_s.get(node, 0.0)
            request = request._replace(begin_by_ms=begin_by_at(request.begin_by_ms, ahead_s))
        self._bus.send(node, request)

    def _serve_waiting(self) -> None:
        """Send the waiting requests for whose data centers there is a contact, as many as one step may send."""
        waiting: list[_RemoteForward] = []
        for forward in self._waiting:
            if forward.is_over:
                continue
            contact = self._contact_for(forward)
            if contact is not None:
                forward.send(contact)
            else:
                waiting.append(forward)
        self._waiting = waiting

    def _contact_for(self, forward: "_RemoteForward") -> str | None:
        """Return a node that has answered lately and may get a request in this step, None if there is none."""
        now_s = self._step.now.monotonic_s
        for datacenter in forward.candidates:
            known = self._contacts.get(datacenter)
            if known is None or known.heard_s < forward.heard_since_s or not self._bus.is_elsewhere(known.node):
                continue
            is_serving = now_s - self._cluster.remote_liveness.heard_s(known.node) <= SERVING_S
            if is_serving and self._bus.has_room(known.node):
                return known.node
        return None

    def _has_moved_lately(self, bucket: bytes) -> bool:
        """Return whether this data center may have taken requests for a bucket within `MOVED_LATELY_S`."""
        layout, now_s = self._cluster.layouts[bucket.decode()], self._step.now.monotonic_s
        if not layout.label:
            return False
        known = self._layouts.get(bucket)
        if known is None or known[0] != layout:
            known = self._layouts[bucket] = layout, now_s
        return now_s - known[1] < MOVED_LATELY_S

    def _retried(self, request: MutateRequest, holders: Sequence[str]) -> MutateRequest:
        """Return the retry of an operation as the next coordinator must get it."""
        type_tag = request.identity.split(b"\0", 2)[1].decode()
        if request.operation in REPEATABLE.get(type_tag, ()):
            return request._replace(tried=None)
        if request.tried == [self._cluster.node]:
            known = self._operations.find(Attempt(request.operation_id).operation_id)
            return request._replace(tried=[*known.nodes] if isinstance(known, HandedOn) else [])
        return request._replace(tried=[node for datacenter in holders for node in self._bus.nodes_of(datacenter)])


class _RemoteForward(Call):
    """One forwarded request in flight."""

    def __init__(
        self,
        kernel: Kernel,
        forwarding: RemoteForwarding,
        requester: Requester,
        request: _Request,
        datacenters: Sequence[str],
        deadline_s: float,
        answered: Answered,
    ) -> None:
        super().__init__(kernel)
        self._forwarding = forwarding
        self._answered = answered
        self._requester = requester
        self._request = request
        self._datacenters = datacenters
        self._began_s = kernel.step.now.monotonic_s
        self._deadline_s = deadline_s
        self._targets: set[str] = set()
        self._size = weight_of(request)
        self.is_over = False

    @property
    def candidates(self) -> Sequence[str]:
        """The data centers to which the request may go now: at first only the first one."""
        has_waited = self._step.now.monotonic_s >= self._began_s + PROBE_ALL_AFTER_S
        return self._datacenters if has_waited else self._datacenters[:1]

    @property
    def heard_since_s(self) -> float:
        """Since when a node must have answered. A retry needs a new answer, because its node may have just died."""
        since_s = self._step.now.monotonic_s - ALIVE_S
        is_retry = isinstance(self._request, MutateRequest) and Attempt(self._request.operation_id).number > 1
        return max(since_s, self._began_s) if is_retry else since_s

    @property
    def _search_s(self) -> float:
        """How long to search for a node.

        A write needs a round trip after that of the probe. With no time left for it, a refusal serves the client better
        than an unknown outcome.
        """
        timeout_s = self._deadline_s - self._began_s
        if not isinstance(self._request, (MutateRequest, ConditionalRequest)):
            return timeout_s
        last_probed_s = PROBE_ALL_AFTER_S if len(self._datacenters) > 1 and timeout_s > PROBE_ALL_AFTER_S else 0.0
        return min(PROBE_WITHIN_S, (last_probed_s + timeout_s) / 2)

    def begin(self) -> None:
        """Send the request as soon as a node is known that answers."""
        self.enter()
        self._forwarding.bytes_in_flight += self._size
        self.set_timer(self._began_s + self._search_s, "search")
        self.set_timer(self._deadline_s, "deadline")
        self._forwarding.search(self)

    def send(self, node: str) -> None:
        """Send the request to a node."""
        now_s = self._step.now.monotonic_s
        self._targets.add(node)
        left_ms = max(1, int((self._deadline_s - now_s) * 1000))
        self._forwarding.send(node, self._request._replace(id=self.number, timeout_ms=left_ms))
        if isinstance(self._request, ConditionalRequest):
            self.set_timer(now_s + SILENT_S * self._request.attempt, "silence")
        elif not isinstance(self._request, MutateRequest):
            self.set_timer(now_s + ATTEMPT_S, "again")
        elif number := Attempt(self._request.operation_id).number:
            patience_s = ATTEMPT_S * number
            if now_s + 2 * patience_s < self._deadline_s:  # else the retry would have less time than this attempt
                self.set_timer(now_s + patience_s, "attempt")

    def answered(self, replica: str, message: Message) -> None:
        """Pass on the answer."""
        if replica not in self._targets:
            return
        self._end()
        self._forwarding.heard(replica)
        self._answered(replica, self._began_s, message)

    def timer(self, purpose: str) -> None:
        """Send a read again; fail at the deadline, or when no node has answered in time."""
        silent_at_s = max([self._forwarding.heard_s(node) for node in self._targets], default=0.0) + SILENT_S
        if purpose == "again":
            self._forwarding.search(self)
        elif purpose == "silence" and silent_at_s > self._step.now.monotonic_s:
            self.set_timer(silent_at_s, purpose)
        elif purpose != "search" or not self._targets:
            self._end()
            self._requester.refuse(self._step, self._failure())

    def _end(self) -> None:
        self.is_over = True
        self.end()
        self._forwarding.bytes_in_flight -= self._size

    def _failure(self) -> CrdtkvError:
        if not self._targets:
            return Unavailable(1, 0, self._datacenters)
        if isinstance(self._request, (MutateRequest, ConditionalRequest)):
            return WriteTimeout(0, 1, self._datacenters)
        return ReadTimeout(0, 1, self._datacenters)
