"""`ClientThread`: the asynchronous client behind a synchronous one, with one connection per process.

All threads of a process share the connection, so their requests are batched. A forked child connects on its first call,
to the original addresses and to every node that its parent knew. Forks are detected by process ID, because servers
that fork in C skip Python's hooks. The background thread does not refer to its `ClientThread`, so a client that is
garbage collected closes itself.
"""

import asyncio
import os
import sys
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from crdtkv.client.client import Client
from crdtkv.client.connecting import Connecting
from crdtkv.errors import ClosedError, NoNodeReachable
from crdtkv.sync.loop_thread import LoopThread

#: After a pause, calls wait up to `RELINK_POLLS` times `RELINK_POLL_S` for a connection to be restored.
RELINK_POLLS = 25
RELINK_POLL_S = 0.02

T = TypeVar("T")


class _ProcessClient:
    """The thread and client of one process. `inherited` is the last client that an ancestor connected."""

    def __init__(self, connecting: Connecting, inherited: Client | None) -> None:
        self._connecting = connecting
        self._attempt: asyncio.Task[Client] | None = None
        self.inherited = inherited
        self.client: Client | None = None
        self.thread = LoopThread(self._relink, self._close)

    async def connect(self, timeout_s: float | None) -> Client:
        """Return the client. Concurrent callers share one attempt, which continues when one of them times out."""
        if self._attempt is None or (self._attempt.done() and self.client is None):
            self._attempt = asyncio.create_task(self._connect())
            self._attempt.add_done_callback(lambda attempt: attempt.cancelled() or attempt.exception())
        done, _ = await asyncio.wait([self._attempt], timeout=timeout_s)
        if not done:
            raise NoNodeReachable(f"could not connect within the call's timeout of {timeout_s:g} s")
        return done.pop().result()

    async def _connect(self) -> Client:
        self.client = await self._connecting.open(self.inherited)
        return self.client

    async def _relink(self) -> None:
        for _ in range(RELINK_POLLS):
            await asyncio.sleep(RELINK_POLL_S)  # first, so that the loop notices closed connections
            if self.client is None or self.client._routing.current.linked:
                return

    async def _close(self) -> None:
        if self.client is not None:
            await self.client.close()


class ClientThread:
    """Runs the calls of one synchronous client. It starts its thread and connects on first use."""

    def __init__(self, connecting: Connecting) -> None:
        self._connecting = connecting
        self.timeout_s = connecting.timeout_s
        self._is_closed = False
        #: By generation: those of ancestor processes, then that of this process.
        self._processes: dict[int, _ProcessClient] = {}
        _instances.add(self)

    def __del__(self) -> None:
        for process in self._processes.values():
            process.thread.stop()

    @property
    def generation(self) -> int:
        """A number that changes in a forked child."""
        last = len(self._processes) - 1
        return last + 1 if last < 0 or self._processes[last].thread.is_inherited else last

    def connected(self, timeout_s: float | None = None) -> Client:
        """Return the asynchronous client; connect if this process has not.

        Raises:
            NoNodeReachable, InvalidRequest, ProtocolError: the errors of `connect`.
            ClosedError: the client was closed.
        """
        process = self._process()
        return process.client or process.thread.run(process.connect(timeout_s), timeout_s or self.timeout_s)

    def run(self, work: Coroutine[Any, Any, T], timeout_s: float | None = None) -> T:
        """Run a coroutine in the client's thread, as `LoopThread.run` does."""
        return self._process().thread.run(work, timeout_s or self.timeout_s)

    def call(self, function: Callable[[], T]) -> T:
        """Call a function in the client's thread, so that the client's state does not change meanwhile."""
        if self._is_closed or sys.is_finalizing() or self._process().thread.is_current:
            return function()

        async def calling() -> T:
            return function()

        return self.run(calling())

    def close(self) -> None:
        """Close the client and end its thread."""
        self._is_closed = True
        if (process := self._processes.get(self.generation)) is not None:
            process.thread.stop()
            process.thread.join()

    def release_inherited_sockets(self) -> None:
        """Release the parent's sockets right after a fork, while their descriptors cannot have been reused."""
        parent = self._processes.get(len(self._processes) - 1)
        if parent is not None and parent.client is not None:
            parent.inherited, parent.client = parent.client, None
            parent.inherited._host.abandon()

    def _process(self) -> _ProcessClient:
        generation = self.generation
        if generation in self._processes:
            return self._processes[generation]
        if self._is_closed or sys.is_finalizing():
            raise ClosedError("the client is closed")
        parent = self._processes.get(generation - 1)
        process = _ProcessClient(self._connecting, (parent.client or parent.inherited) if parent else None)
        try:
            process.thread.start()
            return self._processes.setdefault(generation, process)  # atomic: one of several racing callers wins
        finally:
            if self._is_closed or self._processes.get(generation) is not process:
                process.thread.stop()


_instances: "weakref.WeakSet[ClientThread]" = weakref.WeakSet()


def _after_fork() -> None:
    for instance in list(_instances):
        instance.release_inherited_sockets()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
