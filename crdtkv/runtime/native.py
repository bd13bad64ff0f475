"""Operating system threads and locks, also in a process that gevent has monkey-patched.

The event loop must run in a real thread: as a greenlet, it would count as running in every greenlet, which Django
rejects. Callers, on the other hand, must yield while they wait.
"""

import _thread
import asyncio
import contextlib
import importlib
import os
import selectors
import socket
import sys
import threading
import time
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any

#: The monotonic clock. On Unix `perf_counter` is the same one, and no release of time-machine replaces it. freezegun
#: replaces it wherever it is an attribute of a module, so `partial` hides it.
monotonic_s: Callable[[], float] = partial(
    getattr(sys.modules.get("freezegun.api"), "real_perf_counter", time.perf_counter)
)
#: The longest wait for a thread to start. While Python 3.11 exits, a new thread ends without running.
START_TIMEOUT_S = 10.0


def has_greenlets() -> bool:
    """Return whether gevent has patched this process."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and any(map(monkey.is_module_patched, ("socket", "threading")))


def _original(name: str, module: Any = _thread) -> Any:
    if has_greenlets():
        return sys.modules["gevent.monkey"].get_original(module.__name__, name)
    return getattr(module, name)


def thread_id() -> int:
    """Return the identifier of the current operating system thread."""
    return int(_original("get_ident")())


def start_thread(run: Callable[[], None], name: str = "crdtkv") -> None:
    """Run a function in a new daemon thread, or raise the error that kept it from starting.

    An exception from a signal handler inside `Thread.start` can be replaced by a `KeyError`, or leave a lock held that
    all threads need. Handlers run only in the main thread, so a short-lived thread calls it.
    """
    start_bare = _original("start_new_thread")
    if has_greenlets():
        start_bare(run, ())
        return
    tried = Wakeup()
    failures: list[Exception] = []

    def start() -> None:
        try:
            threading.Thread(target=run, name=name, daemon=True).start()
        except Exception as error:
            failures.append(error)
        tried.set()

    start_bare(start, ())
    tried.wait(START_TIMEOUT_S)
    if failures:
        raise failures[0]


def run_signal_handlers() -> None:
    """Run the handlers of pending signals.

    Since Python 3.13, a process that was forked from a secondary thread, as Celery's replacement workers can be, runs
    them only when C code calls `PyErr_CheckSignals`. `repr` does.
    """
    repr(None)


class EventLoop(asyncio.SelectorEventLoop):
    """The loop of the client's thread. It resolves names without a thread pool, because pools are joined at exit.

    Python joins its executors before `atexit` functions run, and under gevent that join can hang. uvloop's pool is
    joined even in a forked child, which has none of its threads and crashes.
    """

    def __init__(self) -> None:
        # gevent's selector belongs to the thread that creates it, and can crash the process if another one uses it.
        super().__init__(_original("DefaultSelector", selectors)())

    def time(self) -> float:
        """Read a clock that a test cannot freeze."""
        return monotonic_s()

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        """Resolve a name in a thread of its own."""
        outcomes: asyncio.Queue[Any] = asyncio.Queue()
        resolve = _original("getaddrinfo", socket)

        def look_up() -> None:
            try:
                outcome = resolve(host, port, **options)
            except Exception as error:
                outcome = error
            with contextlib.suppress(RuntimeError):  # the loop has closed
                self.call_soon_threadsafe(outcomes.put_nowait, outcome)

        start_thread(look_up, "crdtkv-resolver")
        if isinstance(found := await outcomes.get(), Exception):
            raise found
        return found


def lock() -> contextlib.AbstractContextManager[bool]:
    """Return a new lock, which blocks an operating system thread."""
    made: contextlib.AbstractContextManager[bool] = _original("allocate_lock")()
    return made


class Wakeup:
    """Wakes one waiting thread. Each operation is a single C call, so an interrupt cannot leave it half done."""

    def __init__(self) -> None:
        self._lock = _original("allocate_lock")()
        self._lock.acquire()

    def set(self) -> None:
        """End the current or the next wait."""
        try:  # noqa: SIM105 - on the path of every call
            self._lock.release()
        except RuntimeError:
            pass  # already set

    def wait(self, timeout_s: float = -1) -> bool:
        """Block until `set` is called; return False on timeout."""
        return bool(self._lock.acquire(True, timeout_s))


class PipeWakeup:
    """Wakes a thread that waits while uWSGI forks.

    Recent Pythons keep the waiters of all locks in one table, which points into their stacks. uWSGI does not let Python
    clear it after a fork, so a worker can crash once a new thread has reused the stack of an inherited waiter.
    """

    def __init__(self) -> None:
        self._reader, self._writer = os.pipe()
        for end in (self._reader, self._writer):
            weakref.finalize(self, os.close, end).atexit = False

    def set(self) -> None:
        """End the current or the next wait."""
        os.write(self._writer, b"\0")

    def wait(self) -> None:
        """Block until `set` is called."""
        os.read(self._reader, 4096)


class _GreenletWakeup(Wakeup):
    """A `Wakeup` that lets the other greenlets of its thread run."""

    def __init__(self, hub: Any) -> None:
        self._loop = hub.loop
        self._event = importlib.import_module("gevent.event").Event()  # by name: the compiled build has no stubs for it

    def set(self) -> None:
        self._loop.run_callback_threadsafe(self._event.set)

    def wait(self, timeout_s: float = -1) -> bool:
        return bool(self._event.wait(None if timeout_s < 0 else timeout_s))


def wakeup_for_caller() -> Wakeup:
    """Return a single-use `Wakeup` for the current thread or greenlet."""
    if has_greenlets():
        gevent = sys.modules["gevent"]
        hub = gevent.get_hub()
        if gevent.getcurrent() is not hub:  # signal handlers and finalizers may run in the hub, which cannot yield
            return _GreenletWakeup(hub)
    return Wakeup()
