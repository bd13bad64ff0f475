"""`LoopThread`: an event loop in a background thread that runs coroutines for blocking callers.

A signal handler or finalizer can raise, or call the client again, between any two instructions of a caller. Callers
therefore share no lock: each adds its own `_Job` to a set and waits on that job alone. The coroutines enforce their own
timeouts; a caller only gives up by itself if the loop stops turning, for example in a callback that blocks.

In two situations the thread parks between calls, blocked without the GIL. In a uWSGI master, because uWSGI forks
without holding the GIL, and a child that inherits it from another thread deadlocks. And during interpreter exit, so
that `atexit` functions can still use the client, but no timer fires into a finalized interpreter.
"""

import asyncio
import atexit
import contextlib
import math
import os
import sys
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar

from crdtkv.errors import ClosedError, CrdtkvError, InvalidRequest, NoNodeReachable
from crdtkv.runtime import clock, native

#: How often the loop records that it is turning, and how often a waiting caller checks.
TICK_S = 0.25
#: The longest wait for the thread to start, park or stop.
TRANSITION_S = 5.0
#: After a pause of this length, nodes may have closed their connections.
PAUSE_S = 5.0

T = TypeVar("T")


class _Job:
    """One coroutine and the caller that waits for it."""

    def __init__(self, work: Coroutine[Any, Any, Any]) -> None:
        self.work = work
        self.wakeup = native.wakeup_for_caller()
        self.task: asyncio.Task[Any] | None = None
        #: The result and the error; None unless the coroutine ran to its end.
        self.outcome: tuple[Any, BaseException | None] | None = None
        self.is_started = False
        self.is_abandoned = False


class LoopThread:
    """The thread and its loop, which awaits `on_resume` after a long pause and `on_stop` at its end."""

    def __init__(self, on_resume: Callable[[], Awaitable[None]], on_stop: Callable[[], Awaitable[None]]) -> None:
        self._on_resume, self._on_stop = on_resume, on_stop
        self._pid = os.getpid()
        self._jobs: set[_Job] = set()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread_id: int | None = None
        self._ticked_at = clock.monotonic_s()
        self._stop = asyncio.Event()
        self._ended = native.Wakeup()
        self._is_stopping = self._is_parked = self._is_exiting = False
        self._unpark = native.PipeWakeup() if self._parks else native.Wakeup()
        self._failure: Exception | None = None

    @property
    def is_inherited(self) -> bool:
        """Whether the thread belongs to a parent process."""
        return self._pid != os.getpid()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this thread."""
        return self._thread_id == native.thread_id()

    def start(self) -> None:
        """Start the thread, and wait until it has a loop."""
        started = native.Wakeup()
        native.start_thread(lambda: self._run_thread(started))
        started.wait(TRANSITION_S)
        if self._loop is None:
            raise self._failure or NoNodeReachable("the client's thread did not start")

    def run(self, work: Coroutine[Any, Any, T], timeout_s: float = math.inf) -> T:
        """Run a coroutine and return its result. An exception that interrupts the wait cancels it.

        Raises:
            ClosedError: the thread was stopped.
            InvalidRequest: the caller runs in this thread, or the process forked during the call.
            CrdtkvError: the loop was blocked for `timeout_s`; see `maybe_applied`.
        """
        job = _Job(work)
        try:
            self._jobs.add(job)  # before the check, so that a thread that stops later wakes this job
            if self._is_stopping or sys.is_finalizing():
                raise ClosedError("the client is closed")
            if self.is_current:
                raise InvalidRequest(
                    "a callback or finalizer in the client's thread must not call the client: it would wait for itself"
                )
            native.run_signal_handlers()
            self.post(self._begin, job)
            self._wait(job, timeout_s)
            if job.outcome is None:
                closed = ClosedError("the client was closed during the call")
                closed.maybe_applied = job.is_started
                raise closed
        except BaseException:
            self._abandon(job)
            raise
        if self._parks:
            self._wait_until_parked()
        result, error = job.outcome
        if error is not None:
            raise error
        return result  # type: ignore[no-any-return]

    def stop(self) -> None:
        """Ask the thread to end. This never blocks, so finalizers may call it."""
        self._is_stopping = True
        self.post(self._stop.set)

    def join(self) -> None:
        """Wait for the end of the thread, unless it cannot end while the caller waits."""
        if not (self.is_inherited or self.is_current or sys.is_finalizing()) and self._ended.wait(TRANSITION_S):
            self._ended.set()

    def prepare_for_exit(self) -> None:
        """Park now, and after every further call."""
        if not self.is_inherited:
            self._is_exiting = True
            self.post(self._park_if_idle)
            self._wait_until_parked()

    @property
    def _parks(self) -> bool:
        worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
        return self._is_exiting or (worker_id is not None and worker_id() == 0)

    def post(self, callback: Callable[..., object], *args: Any) -> None:
        """Schedule a callback in the thread, unless that has ended or is a parent's. This never blocks."""
        if self._loop is None or self.is_inherited or sys.is_finalizing():
            return
        try:
            self._loop.call_soon_threadsafe(callback, *args)
        except RuntimeError:
            if not self._is_stopping:  # not a closed loop, but an exception from a signal handler
                raise
        if self._is_parked:
            self._unpark.set()

    def _wait(self, job: _Job, timeout_s: float) -> None:
        # Counting waits instead of reading a clock ignores the time for which the whole process was suspended.
        seen, blocked_s = self._ticked_at, 0.0
        while not job.wakeup.wait(TICK_S):
            native.run_signal_handlers()
            blocked_s = blocked_s + TICK_S if seen == self._ticked_at else 0.0
            seen = self._ticked_at
            error: CrdtkvError
            if self.is_inherited:
                error = InvalidRequest("the process forked during the call, which continues in the parent only")
                error.maybe_applied = True
                raise error
            if blocked_s >= max(timeout_s, 4 * TICK_S):
                job.is_abandoned = True
                error = CrdtkvError(
                    f"the client's thread has been blocked for {blocked_s:g} s: callbacks must not block"
                )
                error.maybe_applied = job.is_started
                raise error

    def _abandon(self, job: _Job) -> None:
        # Each side sets its own flag before it reads the other's, so a job that is not started now never will be.
        job.is_abandoned = True
        self._jobs.discard(job)
        if job.is_started:
            self.post(lambda: job.task.cancel() if job.task is not None else job.work.close())
        else:
            job.work.close()

    def _wait_until_parked(self) -> None:
        deadline, never = clock.monotonic_s() + TRANSITION_S, native.Wakeup()
        while not (self._is_parked or self._jobs or self._is_stopping) and clock.monotonic_s() < deadline:
            never.wait(0.001)
        never.wait(0.001)  # the flag is set a few instructions before the thread releases the GIL

    # In the thread:

    def _run_thread(self, started: native.Wakeup) -> None:
        self._thread_id = native.thread_id()
        _running.add(self)
        try:
            with asyncio.Runner(loop_factory=native.EventLoop) as runner:
                runner.run(self._serve(started))
        except Exception as error:
            if self._loop is not None:
                raise
            self._failure = error
        finally:
            self._is_stopping, self._thread_id = True, None
            _running.discard(self)
            for wakeup in (started, self._ended, *(job.wakeup for job in self._jobs.copy())):
                wakeup.set()

    async def _serve(self, started: native.Wakeup) -> None:
        self._loop = asyncio.get_running_loop()
        self._resuming: asyncio.Future[None] | None = None
        started.set()
        while not self._is_stopping:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(TICK_S):
                    await self._stop.wait()
            self._park_if_idle()
            self._tick()
        await self._on_stop()
        if tasks := [job.task for job in self._jobs.copy() if job.task is not None]:
            await asyncio.wait(tasks, timeout=TICK_S)  # lets writes report whether they may have been applied

    def _tick(self) -> None:
        before, self._ticked_at = self._ticked_at, clock.monotonic_s()
        if self._ticked_at - before > PAUSE_S:
            self._resuming = asyncio.ensure_future(self._on_resume())

    def _begin(self, job: _Job) -> None:
        if self._is_stopping:
            job.wakeup.set()
            return
        self._tick()
        if self._resuming is not None and not self._resuming.done():
            self._resuming.add_done_callback(lambda _: self._begin(job))
            return
        job.is_started = True
        if not job.is_abandoned:
            job.task = asyncio.create_task(job.work)
            job.task.add_done_callback(lambda task: self._finish(job, task))

    def _finish(self, job: _Job, task: "asyncio.Task[Any]") -> None:
        if not task.cancelled():
            error = task.exception()
            job.outcome = (task.result() if error is None else None, error)
        # Free the task here. In the caller, its weakref callback would swallow an exception from a signal handler.
        job.task = None
        self._jobs.discard(job)
        job.wakeup.set()
        self._park_if_idle()

    def _park_if_idle(self) -> None:
        if self._parks:
            self._is_parked = True
            while not (self._jobs or self._is_stopping):
                self._unpark.wait()
            self._is_parked = False


#: In a forked child this keeps the parent's loops alive: their destructors would close what the parent still uses.
_running: set[LoopThread] = set()


@atexit.register
def _prepare_for_exit() -> None:
    for thread in _running.copy():
        thread.prepare_for_exit()
