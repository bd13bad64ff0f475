"""`Driver`: runs the steps of the nodes of one cluster, in any thread but in one at a time."""

import asyncio
import contextlib
import math
from collections.abc import Callable, Coroutine
from typing import Any, Protocol, TypeVar

from crdtkv.node.kernel.events import Now
from crdtkv.runtime import clock, native
from crdtkv.runtime.suspension import slept_s

#: How long after a step the timers that it has set are found.
LOOK_AFTER_S = 0.005

T = TypeVar("T")


class Stepping(Protocol):
    """A part that has events and timers."""

    def step(self) -> None:
        """Handle the events that have arrived, and the timers that are due."""
        ...

    def next_timer(self) -> float:
        """Return when a step is due without an event, in the driver's monotonic time."""
        ...


class Driver:
    """The lock, clock and thread of a cluster. Both of its clocks are `ahead_s` ahead of the machine's."""

    def __init__(self) -> None:
        self.ahead_s = 0.0
        self.parts: list[Stepping] = []
        self._lock = native.lock()
        self._ready: dict[Stepping, None] = {}
        self._loop = native.EventLoop()
        self._timer: asyncio.TimerHandle | None = None
        self._wake_at = math.inf
        self._stop = asyncio.Event()
        self._ended = native.Wakeup()
        try:
            native.start_thread(self._run_thread, "crdtkv-embedded")
        except BaseException:
            self.in_background(self._stop.set)  # after an interrupt, the thread still starts
            raise

    def now(self) -> Now:
        """Read the clocks."""
        return Now(clock.monotonic_s() + self.ahead_s, int(self.wall_s() * 1000), 0.0, slept_s())

    def wall_s(self) -> float:
        """Return the Unix time of the cluster."""
        return clock.wall_s() + self.ahead_s

    def run(self, act: Callable[..., T], *arguments: Any) -> T:
        """Call a function under the lock, then make the steps for all events that follow from it."""
        with self._lock:
            result = act(*arguments)
            if self._ready:
                self._step()
                # Asking for the next timer costs a tenth of a read, so one look serves all steps of a moment.
                if (wake_at := clock.monotonic_s() + self.ahead_s + LOOK_AFTER_S) < self._wake_at:
                    self._wake_at = wake_at
                    self.in_background(self._set_timer)
            return result

    def has_events(self, part: Stepping) -> None:
        """Have a part make a step before the lock is released."""
        self._ready[part] = None

    def advance(self, seconds: float) -> None:
        """Move the clocks forward, and run the timers that are then due; under the lock."""
        self.ahead_s += seconds
        now_s = self.now().monotonic_s
        for part in self.parts:
            if part.next_timer() <= now_s:
                self.has_events(part)
        self._step()
        self._wake_at = min([part.next_timer() for part in self.parts], default=math.inf)
        self.in_background(self._set_timer)

    def in_background(self, act: Callable[[], object]) -> None:
        """Call a function in the background thread, without the lock."""
        with contextlib.suppress(RuntimeError):  # the driver is closed
            self._loop.call_soon_threadsafe(act)

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine in the background thread, without the lock, until the driver is closed."""
        asyncio.run_coroutine_threadsafe(work, self._loop)

    def close(self) -> None:
        """End the background thread and wait for it; not under the lock."""
        self.in_background(self._stop.set)
        self._ended.wait()

    def _step(self) -> None:
        while self._ready:
            ready, self._ready = self._ready, {}
            for part in ready:
                part.step()

    def _run_thread(self) -> None:
        try:
            self._loop.run_until_complete(self._serve())
        finally:
            self._loop.close()
            self._ended.set()

    async def _serve(self) -> None:
        await self._stop.wait()
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        wait_s = self._wake_at - self.now().monotonic_s
        self._timer = self._loop.call_later(wait_s, self.run, self.advance, 0.0) if wait_s < math.inf else None
