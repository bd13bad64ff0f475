"""`Workers`: the processes in which scripts run (`script_process`).

Lua cannot interrupt its own library, and a pattern can take hours or overrun the stack. So a script runs where the
kernel can end it, and where it shares no memory with the gateway. Jobs and results travel pickled, each after its
length.
"""

import asyncio
import contextlib
import os
import pickle
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Sequence
from typing import Final, NamedTuple

from crdtkv.errors import ConfigError, InvalidRequest
from crdtkv.resp.draft import Effect, Snapshot
from crdtkv.resp.replies import Reply
from crdtkv.runtime.extras import require

#: The limits of one run of a script: processor time, the memory of Lua, and the size of its reply and effects.
TIME_MAX_S: Final = 2.0
MEMORY_MAX: Final = 64 * 1024 * 1024
RESULT_BYTES_MAX: Final = 64 * 1024 * 1024
WORKERS_MAX: Final = 4
#: Another process starts when all have been busy with one job for so long.
SLOW_S: Final = 0.1
LENGTH_BYTES: Final = 4


class Job(NamedTuple):
    """A script, and the draft on which it runs; without a snapshot it is only compiled."""

    digest: bytes
    source: bytes
    keys: list[bytes]
    arguments: list[bytes]
    is_read_only: bool
    snapshot: Snapshot | None = None
    effects: Sequence[Effect] = ()


class Done(NamedTuple):
    """The reply of a script and its own effects; the other fields are those of its `Draft`."""

    reply: Reply
    effects: Sequence[Effect] = ()
    other_key: bytes | None = None
    has_used_key: bool = False


class Workers:
    """Runs jobs in the order of their arrival, in as few processes as keep them moving."""

    def __init__(self) -> None:
        self._jobs: asyncio.Queue[tuple[Job, asyncio.Future[Done | InvalidRequest]]] = asyncio.Queue()
        self._tasks: list[asyncio.Task[None]] = []
        self._finished = 0
        #: The processes that have started up, and work on a job.
        self._busy = 0
        self._timer: asyncio.TimerHandle | None = None

    async def run(self, job: Job) -> Done:
        """Return the result of a job.

        Raises:
            InvalidRequest: Lua is not installed, or the script has exceeded a limit.
        """
        if not self._tasks:
            try:
                require("redis")
            except ConfigError as error:
                raise InvalidRequest(f"scripts are not available: {error}") from None
            self._tasks.append(asyncio.create_task(self._work()))
        done: asyncio.Future[Done | InvalidRequest] = asyncio.get_running_loop().create_future()
        self._jobs.put_nowait((job, done))
        if self._timer is None:
            self._look_later()
        result = await done
        if isinstance(result, InvalidRequest):
            raise result
        return result

    async def close(self) -> None:
        """End all processes."""
        if self._timer is not None:
            self._timer.cancel()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _look_later(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(SLOW_S, self._look, self._finished)

    def _look(self, finished: int) -> None:
        self._timer = None
        if not self._jobs.empty() and len(self._tasks) < WORKERS_MAX:
            if finished == self._finished and self._busy == len(self._tasks):
                self._tasks.append(asyncio.create_task(self._work()))
            self._look_later()

    async def _work(self) -> None:
        process: Process | None = None
        try:
            while True:
                job, done = await self._jobs.get()
                result: Done | InvalidRequest
                try:
                    if process is None or process.returncode is not None:
                        process = await _started()
                        await _carried_out(process, Job(b"", b"", [], [], True))
                    self._busy += 1
                    result = await _carried_out(process, job)
                    self._busy -= 1
                except OSError as error:
                    result = InvalidRequest(f"the process for scripts cannot start: {error.strerror}")
                self._finished += 1
                if not done.done():
                    done.set_result(result)
        finally:
            if process is not None:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                await process.wait()


async def _started() -> Process:
    """Start a process that finds the modules of this one, and gets no signal from its terminal."""
    return await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "crdtkv.resp.script_process"),
        stdin=PIPE,
        stdout=PIPE,
        stderr=DEVNULL,
        env={**os.environ, "PYTHONPATH": os.pathsep.join([path or "." for path in sys.path])},
        start_new_session=True,
    )


async def _carried_out(process: Process, job: Job) -> Done | InvalidRequest:
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        process.stdin.write(framed(job))
        length = int.from_bytes(await process.stdout.readexactly(LENGTH_BYTES), "big")
        done: Done = pickle.loads(await process.stdout.readexactly(length))  # noqa: S301 - of our own process
    except (asyncio.IncompleteReadError, ConnectionError):
        if await process.wait() == -signal.SIGPROF:
            return InvalidRequest(
                f"the script was stopped after {TIME_MAX_S:g} s of processor time: nothing was applied"
            )
        return InvalidRequest("the script has run out of memory or stack: nothing was applied")
    return done


def framed(item: Job | Done) -> bytes:
    """Return what is sent of a job or a result."""
    data = pickle.dumps(item)
    return len(data).to_bytes(LENGTH_BYTES, "big") + data
