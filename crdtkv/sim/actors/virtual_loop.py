"""`VirtualLoop`: runs asyncio tasks and futures on the scheduler of a run. It has no timers and no I/O."""

import asyncio
from collections.abc import Callable
from contextvars import Context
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


class VirtualLoop:
    """The methods of an event loop that tasks, task groups and futures call."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._numbers = count()

    def create_task(self, coroutine: Any, **_: object) -> asyncio.Task[Any]:
        """Begin a coroutine."""
        return _Task(next(self._numbers), coroutine, self)

    def create_future(self: Any) -> asyncio.Future[Any]:
        """Return a new future."""
        return asyncio.Future(loop=self)

    def call_soon(self: Any, callback: Callable[..., object], *arguments: object, context: Context) -> None:
        """Run a callback at the present virtual time; an exception from it ends the run."""

        def run() -> None:
            before = asyncio._get_running_loop()
            asyncio._set_running_loop(self)
            try:
                context.run(callback, *arguments)
            finally:
                asyncio._set_running_loop(before)

        self._scheduler.after(0.0, run)

    def get_debug(self) -> bool:
        """Return False."""
        return False

    def call_exception_handler(self, _: object) -> None:
        """Ignore the tasks that a failed run leaves behind."""
