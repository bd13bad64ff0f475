"""Runs the real command line in virtual time.

A command in the foreground drives the scheduler whenever it waits, so nodes, applications and the archiver go on.
"""

import asyncio
import contextlib
import functools
import io
import logging
import os
import secrets
import sys
import tempfile
import time
from contextvars import ContextVar
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from unittest import mock

import typer

from crdtkv.backup.destination import Directory
from crdtkv.backup.manifest import Manifest
from crdtkv.cli import app
from crdtkv.client import host
from crdtkv.config import loader
from crdtkv.errors import CrdtkvError
from crdtkv.runtime import clock, suspension
from crdtkv.sim.actors.virtual_loop import VirtualLoop
from crdtkv.sim.world.host import EPOCH_MS
from crdtkv.sim.world.scheduler import Scheduler
from crdtkv.sim.world.stored import violated
from tests.simulation.planting import replaced, together

EPOCH_S = EPOCH_MS / 1000
HANG_S = 400.0
INTERRUPTED = 130


@dataclass
class Process:
    """A command; `task` is that of one in the background. It `reaches` the nodes of one data center, or of all."""

    name: str = ""
    clock_error_s: float = 0.0
    interrupt_at_s: float = float("inf")
    is_service: bool = False
    reaches: str | None = None
    began_s: float = 0.0
    code: int | None = None
    task: asyncio.Task | None = None
    output: dict = field(default_factory=lambda: {"stdout": "", "stderr": ""})


_process = ContextVar("process")


class _Left(BaseException):
    """Ends the synchronous part of a command that was interrupted, or goes on in the background."""


class _Loop(VirtualLoop):
    call_soon_threadsafe = VirtualLoop.call_soon

    def run_in_executor(self, _, act, *arguments):
        async def later():
            await asyncio.sleep(0.001)
            return act(*arguments)

        return self.create_task(later())

    def add_signal_handler(self, *_):
        pass


class _Output(io.TextIOBase):
    encoding = "utf-8"

    def __init__(self, name, note):
        self._name, self._note = name, note

    def write(self, text):
        process = _process.get()
        process.output[self._name] += text
        if text.strip() and self._name == "stderr":
            self._note(f"  {process.name}: {text.strip()}")


class Machine:
    def __init__(self, seed, write=None):
        self.scheduler = Scheduler()
        self.loop = _Loop(self.scheduler)
        self.log = []
        self._write = write
        self._random = Random(f"machine {seed}")

    @property
    def now_s(self):
        """The true Unix time."""
        return EPOCH_S + self.scheduler.now

    def reaches(self, datacenter):
        """Return whether the calling code can connect to the nodes of a data center."""
        return _process.get().reaches in (None, datacenter)

    def note(self, text):
        at = time.strftime("%dT%H:%M:%S", time.gmtime(self.now_s))
        self.log.append(f"{at}.{int(self.now_s % 1 * 1000):03} {text}")
        if self._write:
            self._write(self.log[-1])

    @contextlib.contextmanager
    def running(self):
        """Give all code the virtual clocks, seeded randomness and a new working directory."""
        random, write, gmtime = self._random, Directory._write, time.gmtime

        def write_dated(directory, key, content, place):
            write(directory, key, content, place)
            os.utime(directory.root / key, (self.now_s, self.now_s))

        with (
            tempfile.TemporaryDirectory() as directory,
            contextlib.chdir(directory),
            mock.patch.dict(os.environ, XDG_STATE_HOME=str(Path(directory) / "state")),
            self.inside(Process()),
            together(
                replaced(time, "time", lambda: self.now_s + _process.get(Process()).clock_error_s),
                replaced(time, "gmtime", lambda at_s=None: gmtime(time.time() if at_s is None else at_s)),
                replaced(time, "monotonic", self.loop.time),
                replaced(clock, "monotonic_s", self.loop.time),
                replaced(clock, "call_later", lambda loop, delay_s, act: loop.call_later(delay_s + 1e-6, act)),
                replaced(suspension, "slept_s", float),
                replaced(time, "sleep", self.sleep),
                replaced(asyncio, "run", lambda work, **_: self.wait(work)),
                replaced(os, "urandom", random.randbytes),
                replaced(secrets, "token_hex", lambda size: random.randbytes(size).hex()),
                replaced(host, "SystemRandom", lambda: Random(random.random())),
                replaced(os, "fsync", lambda _: None),
                replaced(Directory, "_write", write_dated),
                replaced(loader, "parse", functools.cache(loader.parse)),
                replaced(Manifest, "from_json", functools.cache(Manifest.from_json)),
                replaced(logging.Logger, "handle", lambda *_: None),
                replaced(sys, "stdin", io.StringIO()),
                *(replaced(sys, name, _Output(name, self.note)) for name in ("stdout", "stderr")),
            ),
        ):
            yield
            for task in sorted(asyncio.all_tasks(self.loop), key=hash):
                task.cancel()
            for _ in range(20):  # or the garbage collector would resume them in a later run
                with contextlib.suppress(Exception, asyncio.CancelledError):
                    self.sleep(0.01)

    @contextlib.contextmanager
    def inside(self, process):
        token = _process.set(process)
        try:
            yield
        finally:
            _process.reset(token)

    def sleep(self, seconds):
        self.scheduler.run_until(self.scheduler.now + seconds)

    def until(self, obstacle, within_s=HANG_S, every_s=0.25):
        """Let time pass until `obstacle` returns nothing."""
        until_s = self.now_s + within_s
        while why := obstacle():
            if self.now_s > until_s:
                violated("progress", f"after {within_s:g} s: {why}")
            self.sleep(every_s)

    def wait(self, work):
        """Take the place of `asyncio.run`."""
        process, task = _process.get(), self.loop.create_task(work)
        if process.is_service:
            process.task = task
            raise _Left
        self.until(lambda: not task.done() and self.now_s < process.interrupt_at_s and f"{task} hangs", every_s=0.005)
        if not task.done():
            self.cancel(task)
            raise _Left
        return task.result()

    def cancel(self, task):
        self.loop.call_soon(task.cancel)
        self.until(lambda: not task.done() and f"{task} outlasts its cancellation", every_s=0.005)

    def run(self, *words, **options):
        """Run `crdtkv WORDS`, and return its process. An error other than a `CrdtkvError` ends the run."""
        words = [*map(str, words)]
        process = Process(words[1], began_s=self.now_s, **options)
        self.note(f"$ crdtkv {' '.join(words)} {options or ''}")
        with self.inside(process):
            try:
                process.code = _program().main(words, standalone_mode=False) or 0
            except _Left:
                process.code = None if process.is_service else INTERRUPTED
            except Exception as error:
                if not isinstance(app._cause_of(error), CrdtkvError):
                    raise
                process.code = app._told(app._cause_of(error))
        self.note(f"  exit {process.code}")
        return process


@functools.cache
def _program():
    return typer.main.get_command(app.app)
