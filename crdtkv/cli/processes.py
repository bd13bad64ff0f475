"""What the commands share that run nodes: the event loop, the signals that end them, the check of their directory."""

import asyncio
import signal
from collections.abc import Coroutine
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")


def run_loop(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine, on uvloop when it is installed."""
    from crdtkv.runtime.event_loop import new_event_loop

    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(work)


def stop_signal() -> asyncio.Future[None]:
    """Return a future that SIGTERM and Ctrl-C complete."""
    loop = asyncio.get_running_loop()
    stopping: asyncio.Future[None] = loop.create_future()

    def stop() -> None:
        if not stopping.done():
            stopping.set_result(None)

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop)
    return stopping


def open_directory(data: Path) -> str | None:
    """Return a warning if others than its owner may read or write a data directory."""
    from crdtkv.storage.files import open_to_others

    mode = open_to_others(data) if data.is_dir() else None
    if mode is None:
        return None
    return f"{data}: accessible to group or others (mode {mode}): run chmod -R go= {data}"
