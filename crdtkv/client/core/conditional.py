"""`ConditionalWrite`: one conditional operation, retried until its outcome is known.

All attempts have one operation id, by which the replicas recognize a write that they have decided. They all go to the
client's home data center: another one would decide for itself, and could choose a second winner.

An attempt that is given up, or whose caller has gone, is withdrawn, so that no other request waits behind it. Its
node may still refuse it; once all such attempts are refused, the client knows that none was applied.
"""

from typing import Any, ClassVar, NamedTuple

from crdtkv.client.core.calls import Owner
from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.client.core.early_retries import LIMITED_FROM_S
from crdtkv.client.core.effects import SeveralWinners
from crdtkv.client.core.failures import RETRIED, LinkLost, NoAnswer, Unsettled
from crdtkv.client.core.node_link import GRACE_S, NodeLink
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.operation import OperationCall, leaves_unknown
from crdtkv.client.core.retries import Retries
from crdtkv.crdt.entry import Entry
from crdtkv.errors import CrdtkvError, InvalidRequest, NoNodeReachable, ReadTimeout, Unavailable, WriteTimeout
from crdtkv.features import version_with
from crdtkv.quorum.level import LINEARIZABLE, majority
from crdtkv.wire.conditional_messages import (
    GET,
    RETRY_WITHIN_MS,
    ConditionalReply,
    ConditionalRequest,
    withdrawal_of,
)

#: How long the first attempt waits for a silent node, and how much longer each retry: it fences the attempt before it,
#: and a second silence suggests that all disks are slow.
PATIENCE_S = 0.5
RETRY_PATIENCE_S = 2.5


class Condition(NamedTuple):
    """An operation and what it expects; `ConditionalRequest` describes the fields."""

    operation: str
    value: bytes | None
    expected: list[object]
    ttl_ms: int | None = None
    keeps_ttl: bool = False
    turn: bytes = b""
    turn_ms: int = 0


class Decided(NamedTuple):
    """The revision of the write, 0 if there was none, and the entry; see `ConditionalReply`."""

    revision: int
    entry: Entry | None


class _Place:
    """A request that was sent to a node."""

    __slots__ = ("_link", "_request", "_view")

    def __init__(self, link: NodeLink, request: ConditionalRequest, view: DatacenterView) -> None:
        self._link = link
        self._request = request
        self._view = view

    def withdraw(self) -> None:
        """Tell the node that nobody waits for the request. Older nodes can only end a turn, by a read without one."""
        request = withdrawal_of(self._request, self._link.next_id())
        if self._view.features.withdrawals:
            self._link.tell(request)
        elif request.turn:
            self._link.tell(request._replace(operation=GET, operation_id=request.operation_id[::-1], attempt=1))


class ConditionalWrite(OperationCall):
    """One conditional operation with its retries; the result is `Decided`."""

    __slots__ = ("_attempt", "_began_at", "_condition", "_place", "_refusal", "_unknown_attempts")

    prefers_first_replica: ClassVar[bool] = True
    #: Whether a write follows a request that has got the turn.
    has_turn: ClassVar[bool] = False

    def __init__(
        self,
        identity: bytes,
        condition: Condition,
        timeout_s: float,
        observations: Observations,
        owner: Owner | None = None,
    ) -> None:
        super().__init__(identity, LINEARIZABLE, timeout_s, observations, owner)
        self._condition = condition
        self._attempt = 1
        #: How many attempts may have been applied.
        self._unknown_attempts = 0
        self._began_at = 0.0
        #: The error of the last attempt that was refused.
        self._refusal: CrdtkvError | None = None
        #: The request that may wait at a node, or has the turn there.
        self._place: _Place | None = None

    @property
    def operation(self) -> str:
        """The name of the operation."""
        return self._condition.operation

    @property
    def pinned(self) -> DatacenterView | None:
        """The data center of the first attempt."""
        return self.view

    @property
    def may_be_applied(self) -> bool:
        """Whether an attempt is in flight or of unknown outcome; for a call that has not ended."""
        return self._place is not None or self._timeout is not None

    def cancel(self) -> None:
        """End the call, and give up its place or its turn."""
        super().cancel()
        self._withdraw()

    def send(self, link: NodeLink) -> None:
        """Send an attempt, or wait until the window of the link has room."""
        view = self.view
        assert view is not None
        if not self.parts.discovery.is_home(view):
            self.view = None
            raise NoNodeReachable(
                f"the home data center has not been reached, and conditional writes cannot fail over to {view.name}: "
                f"retry later, or connect with datacenter={view.name!r}"
            )
        if not view.features.conditional_writes:
            self.parts.routing.refresh(view, link)
            raise InvalidRequest(
                f"conditional writes need cluster version {version_with('conditional_writes')}: upgrade all nodes, "
                "then run `crdtkv upgrade`"
            )
        bucket = self.identity.partition(b"\0")[0].decode()
        if bucket in view.with_several_winners:
            self.parts.step.effects.changes += (SeveralWinners(bucket),)
        self._link = link
        # Requests that wait for their turn may fill the window, so the write that ends a turn passes them.
        if link.window.is_full and not (self.has_turn and self._condition.operation != GET):
            link.window.wait(self, self.deadline_s)
        else:
            self._send_now()

    def _send_now(self) -> None:
        link, now, condition = self._link, self.parts.step.now, self._condition
        if self._timeout is None or condition.operation == GET:
            self._began_at = now
        begin_by = self._began_at + RETRY_WITHIN_MS / 1000
        if self._timeout is not None and now >= begin_by:
            raise self._timeout  # nodes are about to forget the operation
        left_s = self.deadline_s - now
        unknown = None if condition.operation == GET else self._timeout
        request = ConditionalRequest(
            link.next_id(),
            self.identity,
            condition.operation,
            condition.value,
            condition.expected,
            self._observations.newest,
            max(1, int(left_s * 1000)),
            condition.ttl_ms,
            condition.keeps_ttl,
            self.operation_id,
            self._attempt,
            max(1, link.clock_ms(begin_by)),
            condition.turn,
            condition.turn_ms,
            self.name_generation(unknown, self._observations.generation_of(self.identity)),
        )
        patience_s = max(PATIENCE_S + RETRY_PATIENCE_S * (self._attempt - 1), 2 * link.window.slowest_s)
        link.ask(request, self, left_s + GRACE_S, patience_s, self.timeout_s >= LIMITED_FROM_S)
        assert self.view is not None
        self._place = _Place(link, request, self.view)

    def _withdraw(self) -> None:
        place, self._place = self._place, None
        if place is not None:
            place.withdraw()

    def answered(self, reply: Any) -> None:
        """End with the decision."""
        if self.is_over:
            return
        assert isinstance(reply, ConditionalReply)
        if reply.revision or not self._condition.turn:
            self._place = None
        try:
            entry = None if reply.entry is None else Entry.from_bytes(reply.entry)
            if entry is not None:
                self._observations.observe(entry.state.newest())
                self._observations.read(self.identity, entry.context, self.generation)
        except CrdtkvError as error:
            error.maybe_applied = reply.revision > 0
            self.end(error=error)
            return
        self.end(Decided(reply.revision, entry))

    def failed(self, error: CrdtkvError) -> None:
        """Handle the failure of an attempt; if it may have been applied, note that the outcome is unknown."""
        if isinstance(error, NoAnswer):
            self._withdraw()
            self._link.on_late_refusal(error.request_id, self._rule_out)
        self._place = None
        if error is self._timeout:
            self.end(error=error)
            return
        if leaves_unknown(error):
            self._attempt += 1
            self._unknown_attempts += 1
            self._timeout = self._unknown(error)
            if isinstance(error, NoAnswer) and self.parts.step.now < self.deadline_s:
                # No pause: a slow proposer keeps the withdrawn attempt for its retry only until the round ends.
                self._retries = self._retries or Retries()
                self.attempt()
                return
            error = Unsettled(retry_at=0.0)
        elif self._timeout is not None and isinstance(error, Unavailable):
            error = Unsettled(retry_at=0.0)  # the nodes that know the outcome may be back before the deadline
        elif not isinstance(error, LinkLost):
            self._refusal = error
        super().failed(error)

    def _rule_out(self) -> None:
        self._unknown_attempts -= 1
        if not self._unknown_attempts:
            self._timeout = None

    def verdict(self, error: CrdtkvError) -> CrdtkvError:
        """Return the error of the call. A read applies nothing, so a final refusal stands even after a lost attempt."""
        is_final = self._condition.operation == GET and not isinstance(error, (*RETRIED, NoNodeReachable))
        return error if is_final else super().verdict(error)

    def interruption(self) -> CrdtkvError:
        """Return the error for a caller that cannot wait any longer."""
        return self._unknown(self._timeout) if self.may_be_applied else self._refusal or self.no_answer()

    def _unknown(self, error: CrdtkvError | None) -> CrdtkvError:
        required = majority(self.parts.routing.views[0].factor_of(self.identity))
        if self._condition.operation == GET:
            return ReadTimeout(0, required)
        return error if isinstance(error, WriteTimeout) else WriteTimeout(0, required)

    def no_answer(self) -> CrdtkvError:
        """Return `NoNodeReachable`: no node has accepted the request."""
        return NoNodeReachable("no node accepted the conditional write before the deadline: it was not applied")
