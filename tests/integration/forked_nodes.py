"""Nodes of a `LocalCluster` in forks of a process that has imported the package: a start takes a fifth of the CPU.

`crdtkv demo` and `tests/services/test_processes.py` start nodes as users do.
"""

import asyncio
import os
import signal
from pathlib import Path
from typing import Any, BinaryIO

from crdtkv.local.processes import Child, appending, crdtkv_command
from crdtkv.storage.files import make_private_directory

from .program import fork
from .waiting import eventually


class ForkedProcess:
    """A process that is no child of this one, with the interface of `asyncio.subprocess.Process` that `Child` uses."""

    def __init__(self, pid: int, status: BinaryIO) -> None:
        """Take the process id, and the pipe that will have the exit code."""
        self.pid = pid
        self._status = status
        self._loop = asyncio.get_running_loop()
        self._code = self._loop.create_future()
        self._loop.add_reader(self._status, self._ended)

    @property
    def returncode(self) -> int | None:
        return self._code.result() if self._code.done() else None

    def send_signal(self, number: signal.Signals) -> None:
        os.kill(self.pid, number)

    async def wait(self) -> int:
        return await asyncio.shield(self._code)

    def _ended(self) -> None:
        self._loop.remove_reader(self._status)
        # No exit code arrives if Ctrl-C has ended the node's parent; the node then gets SIGTERM.
        self._code.set_result(int(self._status.readline() or -signal.SIGTERM))
        self._status.close()


class ForkedNode(Child):
    """A node whose command is `crdtkv_command(ARGUMENT...)`."""

    _process: Any

    async def start(self) -> None:
        make_private_directory(self.log_file.parent)
        read_end, status_end = os.pipe()
        nothing = os.open(os.devnull, os.O_RDONLY)
        with appending(self.log_file) as output:
            given = (nothing, output.fileno(), output.fileno(), status_end)
            fork(self._command[len(crdtkv_command()) :], Path.cwd(), given, is_child=True)
        os.close(nothing)
        os.close(status_end)
        status = os.fdopen(read_end, "rb", buffering=0)
        self._process = ForkedProcess(int(await asyncio.to_thread(status.readline)), status)


async def node_that_logged(sign: str, directory: Path, *options: str) -> ForkedNode:
    """Start eu-1 with the `datacenters.yaml` of a directory, and wait for a text in its log. The caller stops it."""
    files = "--config", directory / "datacenters.yaml", "--data", directory / "data"
    node = ForkedNode(
        "eu-1", crdtkv_command("node", "eu-1", "--insecure", *files, *options), directory / "log" / "eu-1"
    )
    node.log_file.unlink(missing_ok=True)
    await node.start()

    async def log() -> str:
        assert node.is_running, node.last_words()
        return node.log_file.read_text()

    await eventually(log, lambda text: sign in text)
    return node
