"""`Call`: one call of a caller; `RoutedCall`: one request, with retries at other nodes.

A call ends once, with a result or an error: in the effects, or, if it is a part of another call, by a call of
`part_ended`. All attempts share one deadline, and each attempt carries the remaining time.
"""

from typing import Any, ClassVar, Protocol

from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.client.core.failures import RETRIED, LinkLost, NoAnswer
from crdtkv.client.core.node_link import NodeLink
from crdtkv.client.core.parts import ClientParts
from crdtkv.client.core.retries import Retries
from crdtkv.errors import ClosedError, CrdtkvError, Unavailable
from crdtkv.quorum.level import ConsistencyLevel


class Owner(Protocol):
    """A call that has other calls as parts."""

    def part_ended(self, part: "Call", result: Any, error: CrdtkvError | None) -> None:
        """Handle the end of a part."""
        ...


class Call:
    """One call. `caller` belongs to the host, which finds the waiting caller by it."""

    __slots__ = ("caller", "error", "is_over", "owner", "parts", "result")

    #: Whether `ClientCore` calls `linked`.
    waits_for_links = False
    parts: ClientParts

    def __init__(self, owner: Owner | None = None) -> None:
        self.owner = owner
        self.caller: Any = None
        self.is_over = False
        self.result: Any = None
        self.error: CrdtkvError | None = None

    def begin(self, parts: ClientParts) -> None:
        """Begin the call; it may end in here."""
        raise NotImplementedError

    def cancel(self) -> None:
        """End the call without a result; the host is not notified."""
        self.is_over = True

    def linked(self, link: NodeLink) -> None:
        """Handle a link that was opened or refused."""

    def end(self, result: Any = None, error: CrdtkvError | None = None) -> None:
        """End the call with a result or an error; later calls of `end` are ignored."""
        if self.is_over:
            return
        self.is_over = True
        self.result, self.error = result, error
        if self.owner is None:
            self.parts.step.effects.ended.append(self)
        else:
            self.owner.part_ended(self, result, error)


class RoutedCall(Call):
    """One request that is routed by the partition of `identity`."""

    __slots__ = ("_coordinators", "_retries", "deadline_s", "generation", "identity", "level", "timeout_s", "view")

    #: Whether the request goes to the first home replica of its key, whichever nodes the client prefers.
    prefers_first_replica: ClassVar[bool] = False
    is_write: ClassVar[bool] = False
    deadline_s: float
    #: The number of coordinators that the client used at the first attempt.
    _coordinators: int

    def __init__(self, identity: bytes, level: ConsistencyLevel, timeout_s: float, owner: Owner | None = None) -> None:
        # Without `super().__init__`, to save a function call per request.
        self.owner = owner
        self.caller = self.result = self.error = None
        self.is_over = False
        self.identity = identity
        self.level = level
        self.timeout_s = timeout_s
        #: The data center of the last attempt.
        self.view: DatacenterView | None = None
        #: The generation of the bucket that the last attempt named, if any.
        self.generation: int | None = None
        self._retries: Retries | None = None

    def begin(self, parts: ClientParts) -> None:
        """Set the deadline and begin the first attempt."""
        self.parts = parts
        self.deadline_s = parts.step.now + self.timeout_s
        parts.budget.requests += 1
        self.attempt()

    def cancel(self) -> None:
        """End the call without a result, and give up its place at a window or in the queues of a node."""
        if not self.is_over and self.view is not None:
            for link in self.parts.routing.links.values():
                link.window.leave(self)
                if link.window.used and self.view.features.withdrawals:
                    link.withdraw(self)
        self.is_over = True

    def attempt(self) -> None:
        """Choose a node and send the request there."""
        if self.is_over:
            return
        routing, retries, first = self.parts.routing, self._retries, self.prefers_first_replica
        try:
            if retries is None:
                self._coordinators = routing.coordinators.number
                self.view, link = routing.route(self.identity, self.level, prefers_first=first, is_write=self.is_write)
            else:
                skip = retries.skip(routing.views[0].factor_of(self.identity))
                last = self.view if self.view not in retries.refused_by else None
                self.view, link = routing.route(
                    self.identity,
                    self.level,
                    skip,
                    retries.refused_by,
                    self.pinned,
                    last,
                    self._coordinators,
                    first,
                    self.is_write,
                )
            self.send(link)
        except CrdtkvError as error:
            self.failed(error)

    @property
    def pinned(self) -> DatacenterView | None:
        """The only data center that may carry out the request; None if there are others."""
        return None

    def name_generation(self, unknown: CrdtkvError | None = None, seen: int = 0) -> int | None:
        """Return the generation for the next attempt; it stays the same once an attempt has had an `unknown` outcome.

        It is not below the one that a session has `seen`, so a data center that has missed a drop refuses the request.

        Raises:
            CrdtkvError: `unknown`, because that generation was dropped.
        """
        view = self.view
        assert view is not None
        if unknown is None:
            known = view.generation_of(self.identity)
            self.generation = None if known is None else max(known, seen)
        elif view.has_dropped(self.identity, self.generation):
            raise unknown
        return self.generation

    def send(self, link: NodeLink) -> None:
        """Send the request, or wait until the window of the link has room.

        Raises:
            CrdtkvError: the attempt has failed; `attempt` passes the error to `failed`.
        """
        raise NotImplementedError

    def failed(self, error: CrdtkvError) -> None:
        """Handle the failure of an attempt: retry, or end the call."""
        if self.is_over:
            return
        parts = self.parts
        if parts.routing.is_closed and isinstance(error, RETRIED):
            error = ClosedError("the client is closed")
        if not isinstance(error, RETRIED):
            self.end(error=self.verdict(error))
            return
        if self._retries is None:
            self._retries = Retries()
        now, replicas = parts.step.now, parts.routing.views[0].factor_of(self.identity)
        wait_s = self._retries.wait_s(error, now, self.deadline_s, replicas, parts.budget, parts.random)
        if wait_s is None and isinstance(error, Unavailable) and self._goes_elsewhere(self._retries, error):
            self.attempt()
        elif wait_s is None:
            is_internal = isinstance(error, (LinkLost, NoAnswer))
            self.end(error=self.verdict(self.no_answer() if is_internal else error))
        elif wait_s > 0:
            parts.timers.at(now + wait_s, self.attempt)
        else:
            self.attempt()

    def _goes_elsewhere(self, retries: Retries, error: Unavailable) -> bool:
        """Note that a data center refuses the level; return whether another one may carry out the request."""
        view, routing = self.view, self.parts.routing
        if view is None or self.pinned is not None:
            return False
        if routing.may_go_elsewhere(self.level, (*retries.refused_by, view)):
            if self.level.spans_datacenters or not error.missing:  # else only this bucket cannot be reached from there
                routing.refused(view, self.identity, self.level)
            retries.go_elsewhere(view)
            return True
        return False

    def no_answer(self) -> CrdtkvError:
        """Return the error for a call that no node has answered in time."""
        raise NotImplementedError

    def verdict(self, error: CrdtkvError) -> CrdtkvError:
        """Return the error of the call, given the error of its last attempt."""
        return error
