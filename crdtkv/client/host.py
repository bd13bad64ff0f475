"""`ClientHost`: the asyncio host of `ClientCore`: its links, its timer, and the futures that callers await.

The host passes all calls that begin in one iteration of the event loop to the core together. It makes no decisions: the
core decides which node gets a request and how a call ends.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from random import SystemRandom
from typing import Any, Final, Protocol

from crdtkv.client.cluster_clock import ClusterClock
from crdtkv.client.connection import Connection
from crdtkv.client.core.calls import Call
from crdtkv.client.core.client_core import ClientCore
from crdtkv.client.core.effects import Break, Dial, Effects, HangUp, Move, SeveralWinners, WatchStalled
from crdtkv.client.core.events import Canceled, Closed, Event
from crdtkv.errors import ClosedError, InvalidRequest
from crdtkv.logs.log_text import LineRate
from crdtkv.runtime import clock
from crdtkv.security.certificates import Certificates
from crdtkv.wire.messages import Hello, Message

log = logging.getLogger("crdtkv.client")

SEVERAL_WINNERS: Final = (
    "each data center decides the conditional writes and locks of bucket %r for itself, so clients in two of them can "
    "both win: use a bucket with a conditional_datacenter"
)

OnPage = Callable[[Any], None]


class NodeConnection(Protocol):
    """The link to one address, as `Connection` keeps it over TCP."""

    def start(self) -> None:
        """Start connecting, and reconnect whenever the link breaks."""
        ...

    def send(self, messages: list[Message]) -> None:
        """Send messages; without a link they are dropped."""
        ...

    def drop(self, reason: str) -> None:
        """Break the link."""
        ...

    async def close(self) -> None:
        """Close the link for good."""
        ...

    def abandon(self) -> None:
        """Give up the link in a process that was forked."""
        ...


class Network(Protocol):
    """What takes the place of TCP for the client of an embedded store."""

    def connection(self, host: "ClientHost", dial: Dial) -> NodeConnection:
        """Return the link to an address."""
        ...

    def close(self) -> None:
        """Note that the client is closed; it may be called again."""
        ...


class ClientHost:
    """Runs one client core in the event loop that is running now; nodes get `hello` as the client's handshake.

    With certificates its links use TLS.
    """

    def __init__(self, hello: Hello, certificates: Certificates | None = None, network: Network | None = None) -> None:
        self._network = network
        self._hello = hello
        self._certificates = certificates
        self._loop = asyncio.get_running_loop()
        self.core = ClientCore(SystemRandom())
        self.cluster_clock = ClusterClock()
        self.on_failover: Callable[[str, str], None] | None = None
        #: Called with each call, and the future of its result.
        self.on_begin: Callable[[Call, asyncio.Future[Any]], None] | None = None
        self._connections: dict[int, NodeConnection] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self._begun: list[Call] = []
        self._on_page: dict[Call, OnPage] = {}
        self._timer: clock.Timer | None = None
        self._wake_at = math.inf
        self._warned_of: set[str] = set()
        self._stall_lines = LineRate()

    def check_loop(self) -> None:
        """Check that the running event loop is the one in which the client was connected.

        Raises:
            InvalidRequest: it is another event loop; nothing was sent.
            ClosedError: it is another event loop, and the loop of the client is closed; nothing was sent.
        """
        if asyncio.get_running_loop() is self._loop:
            return
        if self._loop.is_closed():
            raise ClosedError("the event loop of this client is closed: connect again in the current event loop")
        raise InvalidRequest("this client belongs to another event loop: connect in the loop that uses it")

    def begin(self, call: Call, on_page: OnPage | None = None) -> "asyncio.Future[Any]":
        """Begin a call; return a future of its result. `on_page` is called with each page of a scan or watch.

        A caller that stops waiting for the future must `cancel` the call.

        Raises:
            InvalidRequest, ClosedError: the errors of `check_loop`.
        """
        if asyncio.get_running_loop() is not self._loop:
            self.check_loop()
        future = call.caller = self._loop.create_future()
        if on_page is not None:
            self._on_page[call] = on_page
        if self.on_begin is not None:
            self.on_begin(call, future)
        if not self._begun:
            self._loop.call_soon(self._begin_all)
        self._begun.append(call)
        return future

    async def run(self, call: Call, on_page: OnPage | None = None) -> Any:
        """Begin a call and await it; return its result or raise its error. Canceling the task cancels the call."""
        try:
            return await self.begin(call, on_page)
        except asyncio.CancelledError:
            self.cancel(call)
            raise

    def cancel(self, call: Call) -> None:
        """Cancel a call: the core does not retry it, and its future gets no result."""
        self._on_page.pop(call, None)
        if self._begun:
            self._begin_all()
        self.step([Canceled(call)])

    def cancel_soon(self, call: Call) -> None:
        """Cancel a call in the next iteration of the event loop; any thread and any finalizer may call this."""
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self.cancel, call)

    async def close(self) -> None:
        """Close all links and end all calls. Raises the errors of `check_loop`."""
        self.check_loop()
        self.step([Closed()])
        try:
            await asyncio.gather(*self._closing)
        finally:
            if self._network is not None:
                self._network.close()

    def abandon(self) -> None:
        """Give up the links in a process that was forked; those of the parent process stay open."""
        for connection in self._connections.values():
            connection.abandon()

    def step(self, events: Iterable[Event]) -> None:
        """Pass events to the core and carry out its effects."""
        self.carry_out(self.core.handle(events, clock.monotonic_s()))

    def _begin_all(self) -> None:
        begun, self._begun = self._begun, []
        if begun:
            self.carry_out(self.core.begin(begun, clock.monotonic_s()))

    def carry_out(self, effects: Effects) -> None:
        """Carry out effects: send messages, change links, deliver pages, and set the futures of ended calls."""
        for number, messages in effects.sends.items():
            self._connections[number].send(messages)
        for change in effects.changes:
            self._change(change)
        if self._on_page:
            self._deliver_pages(effects)
        for call in effects.ended:
            future = call.caller
            if not future.done():
                if call.error is None:
                    future.set_result(call.result)
                else:
                    future.set_exception(call.error)
        wake_at = self.core.timers.next_at
        if wake_at < self._wake_at:
            self._set_timer(wake_at)

    def _deliver_pages(self, effects: Effects) -> None:
        for call, page in effects.pages:
            on_page = self._on_page.get(call)
            if on_page is not None:
                on_page(page)
        for call in effects.ended:
            self._on_page.pop(call, None)

    def _change(self, change: Dial | Break | HangUp | Move | SeveralWinners | WatchStalled) -> None:
        match change:
            case Dial(number):
                if self._network is None:
                    self._connections[number] = Connection(self, change, self._hello, self._certificates)
                else:
                    self._connections[number] = self._network.connection(self, change)
                self._connections[number].start()
            case Break(number):
                self._connections[number].drop("the node is stopping")
            case HangUp(number):
                closing = self._loop.create_task(self._connections.pop(number).close())
                self._closing.add(closing)
                closing.add_done_callback(self._closing.discard)
            case Move(before, after):
                log.warning("requests now go to data center %s instead of %s", after, before)
                try:
                    if self.on_failover is not None:
                        self.on_failover(before, after)
                except Exception:  # the other effects of this step must be carried out
                    log.exception("the failover callback failed")
            case SeveralWinners(bucket):
                if bucket not in self._warned_of:
                    self._warned_of.add(bucket)
                    log.warning(SEVERAL_WINNERS, bucket)
            case WatchStalled(problem):
                if (line := self._stall_lines.admit(problem, clock.monotonic_s())) is not None:
                    log.warning("%s", line)

    def _set_timer(self, wake_at: float) -> None:
        """Wake the core at `wake_at`. A timer that is set too early is not moved: it is set again when it has run."""
        if self._timer is not None:
            self._timer.cancel()
        self._wake_at = wake_at
        self._timer = clock.call_later(self._loop, max(0.0, wake_at - clock.monotonic_s()), self._wake)

    def _wake(self) -> None:
        self._timer, self._wake_at = None, math.inf
        self.step(())
