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
from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from crdtkv.errors import ConfigError, InvalidRequest
from crdtkv.resp.protocol.replies import Reply
from crdtkv.resp.stored.draft import Effect, Snapshot
from crdtkv.runtime.extras import require

#: The limits of one run of a script: processor time, the memory of Lua, and the size of its reply and effects.
TIME_MAX_S: Final = 2.0
MEMORY_MAX: Final = 64 * 1024 * 1024
RESULT_BYTES_MAX: Final = 64 * 1024 * 1024
WORKERS_MAX: Final = 4
BATCH_MAX: Final = 64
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
    reads_expiry: bool = False
    is_exclusive: bool = False


_Waiting = tuple[Job, "asyncio.Future[Done | InvalidRequest]"]


class Workers:
    """Runs jobs in the order of their arrival, in as few processes as keep them moving.

    A process gets all waiting jobs at once, so that their commits share messages and fsyncs. A job changes nothing, so
    those behind a slow one are simply given to another process as well.
    """

    def __init__(self) -> None:
        self._jobs: asyncio.Queue[_Waiting] = asyncio.Queue()
        #: Of each process: its task, and the jobs that it has yet to answer.
        self._workers: list[tuple[asyncio.Task[None], deque[_Waiting | None]]] = []
        self._finished = 0
        self._timer: asyncio.TimerHandle | None = None

    async def run(self, job: Job) -> Done:
        """Return the result of a job.

        Raises:
            InvalidRequest: Lua is not installed, or the script has exceeded a limit.
        """
        if not self._workers:
            try:
                require("redis")
            except ConfigError as error:
                raise InvalidRequest(f"scripts are not available: {error}") from None
            self._add_worker()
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
        for task, _ in self._workers:
            task.cancel()
        await asyncio.gather(*[task for task, _ in self._workers], return_exceptions=True)

    def _add_worker(self) -> None:
        sent: deque[_Waiting | None] = deque()
        self._workers.append((asyncio.create_task(self._work(sent)), sent))

    def _look_later(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(SLOW_S, self._look, self._finished)

    def _look(self, finished: int) -> None:
        """If no job has ended since the last look, take back those that wait behind another, and add a process."""
        self._timer = None
        if finished == self._finished:
            for _, sent in self._workers:
                self._take_back(sent)
            if not self._jobs.empty() and len(self._workers) < WORKERS_MAX and all(sent for _, sent in self._workers):
                self._add_worker()
        if not self._jobs.empty() or any(sent for _, sent in self._workers):
            self._look_later()

    def _take_back(self, sent: deque[_Waiting | None]) -> None:
        for at in range(1, len(sent)):
            waiting, sent[at] = sent[at], None
            if waiting is not None:
                self._jobs.put_nowait(waiting)

    async def _work(self, sent: deque[_Waiting | None]) -> None:
        process: Process | None = None
        try:
            while True:
                batch = [await self._jobs.get()]
                try:
                    if process is None or process.returncode is not None:
                        process = await _started()
                        await _result(process, [Job(b"", b"", [], [], True)])
                except OSError as error:
                    _answer(batch[0], InvalidRequest(f"the process for scripts cannot start: {error.strerror}"))
                    continue
                batch += [self._jobs.get_nowait() for _ in range(min(self._jobs.qsize(), BATCH_MAX))]
                sent.extend(batch)
                jobs = [job for job, _ in batch]
                while sent:
                    result, jobs = await _result(process, jobs), []
                    self._finished += 1
                    _answer(sent[0], result)
                    if isinstance(result, Done):
                        sent.popleft()
                    else:
                        self._take_back(sent)
                        sent.clear()
        finally:
            if process is not None:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                await process.wait()


def _answer(waiting: _Waiting | None, result: Done | InvalidRequest) -> None:
    if waiting is not None and not waiting[1].done():
        waiting[1].set_result(result)


async def _started() -> Process:
    """Start a process that finds the modules of this one, and gets no signal from its terminal."""
    return await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "crdtkv.resp.scripting.script_process"),
        stdin=PIPE,
        stdout=PIPE,
        stderr=DEVNULL,
        env={**os.environ, "PYTHONPATH": os.pathsep.join([path or "." for path in sys.path])},
        start_new_session=True,
    )


async def _result(process: Process, jobs: list[Job]) -> Done | InvalidRequest:
    """Send jobs, and return the next result; an error if the process has ended."""
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        if jobs:
            process.stdin.write(b"".join([framed(job) for job in jobs]))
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
