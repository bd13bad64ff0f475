"""The machine's clocks and timers, also in a test that uses freezegun or time-machine.

Such a test moves the time of its application, not that of the store: deadlines must still pass, and a date must not
expire a value. So clients, and nodes in the application's process, read the time here. Neither library is imported.
"""

import asyncio
import contextlib
import functools
import os
import sys
import time
from collections.abc import Callable
from typing import Protocol

from crdtkv.runtime import native

monotonic_s = native.monotonic_s


def wall_s() -> float:
    """Return the Unix time."""
    read = time.time
    if read is getattr(freezegun := sys.modules.get("freezegun.api"), "fake_time", None):
        read = vars(freezegun)["real_time"]
    hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    if hatch is None:
        return read()
    while True:  # another thread may begin or end a travel at any point
        with contextlib.suppress(IndexError, ValueError):
            if hatch.is_travelling():
                return float(hatch.time.time())
            now_s = read()
            if not hatch.is_travelling():
                return now_s


class Timer(Protocol):
    """A callback that is due later."""

    def cancel(self) -> None:
        """Do not call it."""
        ...


def call_later(loop: asyncio.AbstractEventLoop, delay_s: float, callback: Callable[[], object]) -> Timer:
    """Call a function in an event loop after a delay, even if freezegun stops the loop's clock meanwhile."""
    if "freezegun" not in sys.modules or isinstance(loop, native.EventLoop):
        return loop.call_later(delay_s, callback)
    return _OutsideTimer(loop, delay_s, callback)


async def sleep(delay_s: float) -> None:
    """Sleep on a timer of `call_later`."""
    is_due = asyncio.Event()
    timer = call_later(asyncio.get_running_loop(), delay_s, is_due.set)
    try:
        await is_due.wait()
    finally:
        timer.cancel()


class _OutsideTimer:
    """A timer that another thread keeps for an event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, delay_s: float, callback: Callable[[], object]) -> None:
        self._loop = loop
        self._callback: Callable[[], object] | None = callback
        keeper = _timekeeper(os.getpid())
        keeper.call_soon_threadsafe(keeper.call_later, delay_s, self._post)

    def cancel(self) -> None:
        self._callback = None

    def _post(self) -> None:
        with contextlib.suppress(RuntimeError):  # the loop has closed
            self._loop.call_soon_threadsafe(self._call)

    def _call(self) -> None:
        if self._callback is not None:
            self._callback()


@functools.cache
def _timekeeper(_process: int) -> native.EventLoop:
    """Return the loop of that thread; a forked process gets its own."""
    loop = native.EventLoop()
    native.start_thread(loop.run_forever, "crdtkv-timers")
    return loop
