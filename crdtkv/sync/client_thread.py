"""`ClientThread`: a thread with an event loop, in which the asynchronous client of a synchronous one runs.

All threads of a process share it, so requests of several threads travel together. A process that was forked connects
again when it first uses the client: threads do not survive a fork, and two processes cannot share a connection.
"""

import asyncio
import atexit
import concurrent.futures
import contextlib
import os
import threading
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine
from typing import Any, TypeVar

from crdtkv.client.client import Client
from crdtkv.client.connecting import Connecting
from crdtkv.errors import ClosedError, CrdtkvError, InvalidRequest
from crdtkv.runtime.event_loop import new_event_loop

T = TypeVar("T")


class ClientThread:
    """The thread, its event loop and the client in it. `generation` counts the forks since it was made."""

    def __init__(self, connecting: Connecting) -> None:
        """Connect.

        Raises:
            NoNodeReachable, InvalidRequest, ConfigError, ProtocolError: the errors of `connect`.
        """
        self._connecting = connecting
        self._on_failover: Callable[[str, str], None] | None = None
        self._is_closed = False
        self._reset()
        self.generation = 0
        _threads.add(self)
        try:
            _ = self.client
        except BaseException:
            self.close()
            raise

    def _reset(self) -> None:
        """Note that there is neither a thread nor a client in this process."""
        self._lock = threading.RLock()
        #: Held while work is given to the event loop, so that none comes behind its end.
        self._gate = threading.Lock()
        self._thread: threading.Thread | None = None
        self._client: Client | None = None

    @property
    def client(self) -> Client:
        """The asynchronous client; connects if this process has not.

        Raises:
            NoNodeReachable, ProtocolError: it cannot connect.
            ClosedError: the client was closed.
        """
        with self._lock:
            if self._client is None:
                if self._is_closed:
                    raise ClosedError("the client is closed")
                if self._thread is None:
                    self._loop = new_event_loop()
                    self._ended = asyncio.Event()
                    self._thread = threading.Thread(target=self._run_loop, name="crdtkv", daemon=True)
                    self._thread.start()
                self._client = self.run(self._connect())
                self._client.on_failover(self._on_failover)
            return self._client

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine to its end, from any thread; return its result or raise its error.

        Raises:
            ClosedError: the client was closed.
            InvalidRequest: this is the thread of the event loop, which would wait for itself.
        """
        with self._gate:
            problem: CrdtkvError | None = None
            if self._is_closed:
                problem = ClosedError("the client is closed")
            elif threading.current_thread() is self._thread:
                problem = InvalidRequest("a callback of a client cannot use the client: it would wait for itself")
            if problem is not None:
                work.close()
                raise problem
            future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        except concurrent.futures.CancelledError:
            raise ClosedError("the client was closed meanwhile") from None
        except BaseException:
            future.cancel()  # after an interrupt such as Ctrl-C; else the work has ended
            raise

    def call(self, function: Callable[[], T]) -> T:
        """Call a function in this thread, so that nothing of the client changes meanwhile; return its result."""
        if self._is_closed or threading.current_thread() is self._thread:
            return function()

        async def calling() -> T:
            return function()

        return self.run(calling())

    def close_iterator(self, items: AsyncGenerator[Any, None]) -> None:
        """Close an asynchronous iterator, without waiting: the garbage collector may call this in any thread."""

        async def closing() -> None:
            with contextlib.suppress(RuntimeError):  # an interrupted read has not ended yet: it ends the iterator
                await items.aclose()

        with self._gate:
            if not self._is_closed and self._thread is not None:
                self._loop.call_soon_threadsafe(lambda: self._loop.create_task(closing()))

    def close(self) -> None:
        """Close the client, and end the thread."""
        with self._lock:
            if self._is_closed:
                return
            try:
                if self._client is not None:
                    self.run(self._client.close())
            finally:
                with self._gate:
                    self._is_closed = True
                    if self._thread is not None:
                        self._loop.call_soon_threadsafe(self._ended.set)
                if self._thread is not None:
                    self._thread.join()

    def forked(self) -> None:
        """Give up what belongs to the parent process."""
        client = self._client
        self.generation += 1
        self._reset()
        if client is not None:
            self._on_failover = client._host.on_failover
            # Its destructors would close files of the parent's event loop.
            _of_parents.append((self._loop, client))
            client._host.abandon()

    async def _connect(self) -> Client:
        return await self._connecting

    def _run_loop(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:  # at its end it cancels what still runs
            runner.run(self._ended.wait())


_threads: "weakref.WeakSet[ClientThread]" = weakref.WeakSet()
_of_parents: list[object] = []


def _forked() -> None:
    for thread in list(_threads):
        thread.forked()


def _close_all() -> None:
    """Close the clients that are still open, while there are threads that can do it."""
    for thread in list(_threads):
        with contextlib.suppress(CrdtkvError):
            thread.close()


os.register_at_fork(after_in_child=_forked)
atexit.register(_close_all)
