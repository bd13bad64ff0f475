"""`VirtualLoop`: runs asyncio tasks, futures and timers on the scheduler of a run. It has no I/O."""

import asyncio
from collections.abc import Callable
from contextvars import Context, copy_context
from itertools import count
from typing import Any

from crdtkv.sim.world.scheduler import Scheduler


class _Task(asyncio.Task[Any]):
    """A task group cancels its tasks in the order of their hashes, so those must not be addresses."""

    def __init__(self, number: int, coroutine: Any, loop: Any) -> None:
        self._number = number
        super().__init__(coroutine, loop=loop)

    def __hash__(self) -> int:
        return self._number


class _Handle:
    """A callback that is due."""

    is_canceled = False

    def cancel(self) -> None:
        self.is_canceled = True


class VirtualLoop:
    """The methods of an event loop that tasks, task groups, futures and timeouts call."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._numbers = count()

    def create_task(self, coroutine: Any, **_: object) -> asyncio.Task[Any]:
        """Begin a coroutine."""
        return _Task(next(self._numbers), coroutine, self)

    def create_future(self: Any) -> asyncio.Future[Any]:
        """Return a new future."""
        return asyncio.Future(loop=self)

    def time(self) -> float:
        """Return the virtual time."""
        return self._scheduler.now

    def call_soon(self, act: Callable[..., object], *arguments: object, context: Context | None = None) -> _Handle:
        """Run a callback at the present virtual time."""
        return self.call_later(0.0, act, *arguments, context=context)

    def call_at(self, at_s: float, act: Callable[..., object], *arguments: object) -> _Handle:
        """Run a callback at a virtual time."""
        return self.call_later(at_s - self.time(), act, *arguments)

    def call_later(
        self: Any, delay_s: float, act: Callable[..., object], *arguments: object, context: Context | None = None
    ) -> _Handle:
        """Run a callback after a delay; an exception from it ends the run."""
        handle, within = _Handle(), copy_context() if context is None else context

        def run() -> None:
            if handle.is_canceled:
                return
            before = asyncio._get_running_loop()
            asyncio._set_running_loop(self)
            try:
                within.run(act, *arguments)
            finally:
                asyncio._set_running_loop(before)

        self._scheduler.after(delay_s, run)
        return handle

    def get_debug(self) -> bool:
        """Return False."""
        return False

    def call_exception_handler(self, _: object) -> None:
        """Ignore the tasks that a failed run leaves behind."""
