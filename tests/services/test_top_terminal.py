"""`crdtkv top` on a real pseudo-terminal."""

import asyncio
import contextlib
import os
import re
import signal
import termios
from collections.abc import AsyncIterator

import pytest

from crdtkv import Client
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.processes import crdtkv_command
from tests.integration.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")

HOME, LEAVE_SCREEN = "\x1b[H", "\x1b[?1049l"


class Terminal:
    """The keyboard and the screen of a program."""

    process: asyncio.subprocess.Process

    def __init__(self) -> None:
        self.outer, self.inner = os.openpty()
        termios.tcsetwinsize(self.inner, (30, 120))
        os.set_blocking(self.outer, False)
        self.written = b""

    def read(self) -> None:
        with contextlib.suppress(BlockingIOError):
            self.written += os.read(self.outer, 1 << 16)

    async def shows(self, keys: bytes, pattern: str) -> None:
        """Type keys, and wait until the last screen that was drawn matches."""
        os.write(self.outer, keys)

        async def screen() -> str:
            return re.sub(r"\x1b\[[0-?]*[A-Za-z]", "", self.written.decode(errors="replace").rpartition(HOME)[2])

        await eventually(screen, lambda text: re.search(pattern, text) is not None)


@contextlib.asynccontextmanager
async def top(cluster: LocalCluster, every_s: float) -> AsyncIterator[Terminal]:
    """Run `top`; the test must end it. It must exit with 0, and leave the terminal as it found it."""
    terminal, loop = Terminal(), asyncio.get_running_loop()
    settings = termios.tcgetattr(terminal.inner)
    loop.add_reader(terminal.outer, terminal.read)
    environment = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES")}
    terminal.process = await asyncio.create_subprocess_exec(
        *crdtkv_command("top", "--every", str(every_s)), cwd=cluster.directory, env={**environment, "TERM": "xterm"},
        stdin=terminal.inner, stdout=terminal.inner, stderr=terminal.inner,
    )  # fmt: skip
    try:
        yield terminal
        assert await asyncio.wait_for(terminal.process.wait(), PATIENCE_S) == 0, terminal.written[-2000:]
        assert termios.tcgetattr(terminal.inner) == settings
        await eventually(lambda: asyncio.sleep(0, terminal.written), lambda written: LEAVE_SCREEN.encode() in written)
    finally:
        if terminal.process.returncode is None:
            terminal.process.kill()
        loop.remove_reader(terminal.outer)
        os.close(terminal.outer)
        os.close(terminal.inner)


async def test_keys_act_at_once_although_the_next_refresh_is_far(cluster: LocalCluster) -> None:
    async with top(cluster, 3600) as terminal:
        await terminal.shows(b"", r"6 of 6 nodes answer")
        await terminal.shows(b"\x1b[B\r", r"Node eu-2 in eu(?s:.*)linked to +eu-1, eu-3")
        await terminal.shows(b"\x1b", r"sort \(by node\)")
        os.write(terminal.outer, b"q")


async def test_a_key_sorts_and_a_signal_restores_the_terminal(cluster: LocalCluster, us: Client) -> None:
    async def write() -> None:
        while True:
            await us.put("sorted", 1)
            await asyncio.sleep(0.05)

    writing = asyncio.create_task(write())
    try:
        async with top(cluster, 0.5) as terminal:
            await terminal.shows(b"", r"disk *\r\neu +eu-1")
            await terminal.shows(b"w", r"disk *\r\nus +us-")
            terminal.process.send_signal(signal.SIGINT)
    finally:
        writing.cancel()
