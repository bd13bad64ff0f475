"""`Write`: one operation, retried until its outcome is known, and applied at most once.

An attempt without an answer may have been applied. So all attempts have one operation id, by which nodes recognize the
operation (`node.attempts.operations`). A retry has the names of the nodes that were tried.

Where the level, the type and the cluster allow it, attempts are *tentative* (`wire.compat.attempts`). A retry then
fences the earlier attempts at the other replicas, so the client retries at once, without the silent node.

Otherwise the new coordinator must ask the tried nodes first. No two such attempts could both begin: each has a time, by
the node's clock, after which the node must not begin it. A retry that is sent earlier has one that has passed: the
coordinator only searches the operation, and completes it if another node has it.

A retry stays in the data center of the nodes that were tried, because others do not know the operation yet: if none of
its nodes is reachable, the outcome stays unknown. Only an operation that changes nothing when it is applied twice
(`registry.REPEATABLE`) is repeated in another data center then. A data center that refuses clients still searches, and
its refusal says whether it has ruled out the earlier attempts (`Unavailable.is_conclusive`).

A retry also stays in the generation of its bucket: what a drop has deleted must not return in a new bucket.

A write whose outcome is unknown at its deadline ends with `WriteTimeout`. A node may still refuse an attempt that the
client has given up; when all such attempts are refused, the client knows that none of them was applied.
"""

from functools import partial
from typing import Any, NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.client.core.early_retries import LIMITED_FROM_S
from crdtkv.client.core.failures import NoAnswer, Unsettled
from crdtkv.client.core.forgetting import Forgetting, without
from crdtkv.client.core.node_link import GRACE_S, NodeLink
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.operation import OperationCall, leaves_unknown
from crdtkv.client.core.parts import ClientParts
from crdtkv.crdt.registry import REPEATABLE
from crdtkv.errors import (
    CrdtkvError,
    NoNodeReachable,
    Overloaded,
    StaleReplica,
    Unavailable,
    WriteTimeout,
)
from crdtkv.ids import parse_identity
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.safety_windows import BEGIN_WITHIN_MAX_S, BEGIN_WITHIN_S, RETRY_WITHIN_S
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from crdtkv.wire.compat.attempts import FIRST_LABEL, attempt_id

#: The `begin_by_ms` of an attempt that must not begin the operation: it has passed on every node.
_ONLY_SEARCHED = 1
#: How often the topology is requested while a ring label is missing or out of date.
RELABEL_S = 1.0
#: The wait for a silent replica where one more attempt would only delay the write: while another replica is down, since
#: it would need the silent one too; and for a tentative retry, which takes up to five fsyncs in sequence.
LONG_PATIENCE_S = 2.5
#: Before it begins, an attempt may wait this many round trips: two for its search, and one for its key.
_ROUNDS = 3


class Mutation(NamedTuple):
    """An operation of the type of a key; with `context`, on what was read, else on what the coordinator stores."""

    operation: str
    arguments: list[object]
    context: list[Any] | None = None
    ttl_ms: int | None = None


class Write(OperationCall):
    """One write with its retries; the result is the `MutateReply`, with the dot and the timestamp of the write."""

    __slots__ = ("_attempts", "_began_at", "_forgetting", "_may_be_tentative", "_may_begin", "_mutation", "_observed",
                 "_ring_version", "_settled_at", "_start_by", "_tried", "_tried_in", "_unknown_attempts")  # fmt: skip

    _began_at: float
    #: Until when the last attempt may begin the operation, and whether it may at all.
    _start_by: float
    _may_begin: bool
    _observed: int

    def __init__(
        self,
        identity: bytes,
        mutation: Mutation,
        level: ConsistencyLevel,
        timeout_s: float,
        observations: Observations,
    ) -> None:
        super().__init__(identity, level, timeout_s, observations)
        self._mutation = mutation
        #: The nodes that may have applied the write, and their data center.
        self._tried: tuple[str, ...] = ()
        self._tried_in: DatacenterView | None = None
        #: No node begins an attempt of unknown outcome after this.
        self._settled_at = 0.0
        self._attempts = 0
        #: The numbers of the attempts of unknown outcome, each with its data center.
        self._unknown_attempts: tuple[tuple[int, DatacenterView], ...] = ()
        #: The ring version under which the last attempt was tentative, as were all of unknown outcome; else None.
        self._ring_version: int | None = None
        self._may_be_tentative = True
        self._forgetting: Forgetting | None = None

    @property
    def operation(self) -> str:
        """The name of the operation."""
        return self._mutation.operation

    def begin(self, parts: ClientParts) -> None:
        """Begin the first attempt."""
        self._began_at = parts.step.now
        self._observed = self._observations.newest
        super().begin(parts)

    def send(self, link: NodeLink) -> None:
        """Send an attempt, or wait until the window of the link has room."""
        self._link = link
        if link.window.is_full:
            link.window.wait(self, self.deadline_s)
        else:
            self._send_now()

    @property
    def pinned(self) -> DatacenterView | None:
        """The data center that may have applied the write."""
        pinned = self._tried_in
        if pinned is None or (not pinned.linked and self._is_repeatable):
            return None
        return pinned

    @property
    def _not_found(self) -> tuple[type[CrdtkvError], ...]:
        """The errors of a coordinator that found no earlier attempt, and did not begin the operation."""
        return (Unavailable,) if self._may_begin else (Unavailable, Overloaded)

    @property
    def _is_repeatable(self) -> bool:
        return self._mutation.operation in REPEATABLE.get(parse_identity(self.identity).type_tag, ())

    def _send_now(self) -> None:
        link, now = self._link, self.parts.step.now
        if self._timeout is not None and now + BEGIN_WITHIN_S > self._began_at + RETRY_WITHIN_S:
            raise self._timeout  # nodes are about to forget the operation
        left_s, mutation = self.deadline_s - now, self._mutation
        level = self.level.to_wire()
        ring_version = self._ring_version = self._tentative_under(level)
        self._attempts += 1
        self._may_begin = ring_version is not None or now >= self._settled_at
        self._start_by = now + BEGIN_WITHIN_S
        if self._timeout is not None or link.window.slowest_s > BEGIN_WITHIN_S / _ROUNDS:
            self._allow_more_time(now)
        # The constructor of a named tuple takes three times as long.
        fields = (
            link.next_id(),
            self.identity,
            mutation.operation,
            mutation.arguments,
            mutation.context,
            self._observed,
            level,
            max(1, int(left_s * 1000)),
            mutation.ttl_ms,
            self.operation_id if ring_version is None else attempt_id(self.operation_id, self._attempts, ring_version),
            [*self._tried] or None if self.view is self._tried_in else None,
            max(1, link.clock_ms(self._start_by)) if self._may_begin else _ONLY_SEARCHED,
            self.name_generation(self._timeout, self._observations.generation_of(self.identity)),
        )
        is_limited = ring_version is not None and self.timeout_s >= LIMITED_FROM_S
        link.ask(tuple.__new__(MutateRequest, fields), self, left_s + GRACE_S, self._patience_s(left_s), is_limited)
        if ring_version is None and self.view is not None and self._lacks_label(self.view):
            self._request_labels()

    def _patience_s(self, left_s: float) -> float:
        """Return how long the node may be silent about the attempt that is being sent."""
        is_tentative = self._ring_version is not None
        # Each retry fences the one before, so on slow disks none would end unless they get more and more time.
        patience_s = BEGIN_WITHIN_S * len(self._unknown_attempts) if is_tentative else BEGIN_WITHIN_S
        if self._is_labeled:  # the node is silent for a round trip to another data center
            return patience_s + BEGIN_WITHIN_S
        is_retry, view = is_tentative and self._timeout is not None, self.view
        if is_retry or (view is not None and view.unlinked and view.lacks_home_beside(self._link, self.identity)):
            return max(patience_s, min(left_s / 2, LONG_PATIENCE_S))
        return patience_s

    def _allow_more_time(self, now: float) -> None:
        """Let the next attempt begin later: on slow disks it would expire while it waits, and so would each retry."""
        round_s = self._link.window.slowest_s
        last_s = min(self.deadline_s, now + BEGIN_WITHIN_MAX_S)
        if self._timeout is not None:
            last_s = min(last_s, self._began_at + RETRY_WITHIN_S)
            if self._ring_version is not None:  # the disks may have become slow since the last sample
                round_s = max(round_s, BEGIN_WITHIN_S)
        self._start_by = max(self._start_by, min(now + _ROUNDS * round_s, last_s))

    @property
    def _is_labeled(self) -> bool:
        """Whether the last attempt was tentative in another data center."""
        return self._ring_version is not None and self._ring_version >= FIRST_LABEL

    def _request_labels(self) -> None:
        """Request the topology: no epoch announces a change in another data center."""
        if self.view is not None and self._link.is_open and self.parts.step.now >= self.view.refreshed_at + RELABEL_S:
            self.parts.routing.refresh(self.view, self._link)

    def _tentative_under(self, level: str) -> int | None:
        """Return the ring version under which the next attempt is tentative, None if it is not."""
        view = self.view
        if view is None or not self._may_be_tentative:
            return None
        ring_version = self._ring_in(view, level)
        if self._timeout is not None and (view is not self._tried_in or ring_version != self._ring_version):
            return None  # the replicas that could fence the earlier attempts are not those of this ring
        return ring_version

    def _ring_in(self, view: DatacenterView, level: str) -> int | None:
        return view.tentative_under(self.identity, self.level, level)

    def _lacks_label(self, view: DatacenterView) -> bool:
        return self.identity.partition(b"\0")[0] in view.unlabeled

    def answered(self, reply: Any) -> None:
        """End with the acknowledgment."""
        if self.is_over:
            return
        assert isinstance(reply, MutateReply)
        self._observations.written(self.identity, reply, self.generation)
        self.end(reply)

    def failed(self, error: CrdtkvError) -> None:
        """Handle the failure of an attempt; if it may have been applied, note that the outcome is unknown."""
        if error is self._timeout:
            self.end(error=error)
            return
        if isinstance(error, StaleReplica):
            self._may_be_tentative = False  # the node may use another ring
            if self._is_labeled:
                self._request_labels()
            self._ask_about_context()
        if isinstance(error, Unavailable) and error.is_conclusive:
            self._rule_out([number for number, view in self._unknown_attempts if view is self.view])
        is_unknown = leaves_unknown(error)
        if is_unknown and self._may_begin:
            self._note_unknown(error)
            error = Unsettled(retry_at=0.0)  # other nodes may know the outcome
        elif self._timeout is not None and (is_unknown or isinstance(error, self._not_found)):
            # The nodes that know the outcome may be back before the deadline.
            error = Unsettled(self._settled_at if self._ring_version is None else 0.0)
        super().failed(error)

    def no_answer(self) -> CrdtkvError:
        """Return `NoNodeReachable`: no node has accepted the write."""
        return NoNodeReachable("no node accepted the write before the deadline: it was not applied")

    def _ask_about_context(self) -> None:
        """Find out whether the key's tombstone was collected since the read: then that part replaces nothing."""
        context = self._mutation.context
        if context and not isinstance(context[0], str):  # else it is a guard
            if self._forgetting is None:
                self._forgetting = Forgetting(self.identity, self._forget)
            self._forgetting.ask(self.parts, self.view, CausalContext.from_wire(context))

    def _forget(self, forgotten: CausalContext) -> None:
        left = without(CausalContext.from_wire(self._mutation.context), forgotten)
        self._mutation = self._mutation._replace(context=left.to_wire())

    def _note_unknown(self, error: CrdtkvError) -> None:
        """Note that the last attempt may have been applied, or may still begin."""
        server = self._link.server
        assert server is not None
        assert self.view is not None
        if self.view is not self._tried_in:
            self._tried = ()
        if server.name not in self._tried:
            self._tried += (server.name,)
        self._tried_in = self.view
        self._settled_at = max(self._settled_at, self._start_by)
        required = self.level.writes_wanted(self.view.factor_of(self.identity))
        self._timeout = error if isinstance(error, WriteTimeout) else WriteTimeout(0, required)
        self._unknown_attempts += ((self._attempts, self.view),)
        if isinstance(error, NoAnswer):
            self._link.on_late_refusal(error.request_id, partial(self._rule_out, [self._attempts]))

    def _rule_out(self, numbers: list[int]) -> None:
        """Note that some attempts were not applied; once no outcome is unknown, retries need no search."""
        self._unknown_attempts = tuple([one for one in self._unknown_attempts if one[0] not in numbers])
        if not self._unknown_attempts:
            self._tried, self._tried_in, self._timeout, self._settled_at = (), None, None, 0.0
