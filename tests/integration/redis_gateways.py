"""Gateway processes for tests, and a client that shows replies as they were sent."""

import asyncio
import contextlib
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import free_ports

from .program import start
from .waiting import PATIENCE_S


@contextlib.asynccontextmanager
async def gateway(cluster: LocalCluster, *options: str | Path, dc: str = "eu") -> AsyncIterator[int]:
    """Run `crdtkv redis`, and yield its port. It must end cleanly."""
    [port] = free_ports(1)
    process = await start("redis", "--port", str(port), "--dc", dc, *options, cwd=cluster.directory)
    try:
        async with asyncio.timeout(PATIENCE_S):
            assert b"redis-cli" in await process.stdout.readline(), await process.stderr.read()
        yield port
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.send_signal(signal.SIGINT)
        _, errors = await process.communicate()
    assert process.returncode == 0, errors.decode()
    assert b"Traceback" not in errors, errors.decode()


class Wire:
    """One connection. A reply is `(mark, content)`: the first byte of its type, and bytes, replies or None."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    @classmethod
    @contextlib.asynccontextmanager
    async def to(cls, port: int) -> AsyncIterator["Wire"]:
        wire = cls(*await asyncio.open_connection("127.0.0.1", port))
        with contextlib.closing(wire.writer):
            yield wire

    async def ask(self, *words: bytes) -> tuple[str, Any]:
        self.writer.write(b"*%d\r\n" % len(words))
        self.writer.writelines(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
        async with asyncio.timeout(PATIENCE_S):
            return await self.reply()

    async def reply(self) -> tuple[str, Any]:
        line = await self.reader.readuntil(b"\r\n")
        mark, rest = chr(line[0]), line[1:-2]
        if mark not in "$=*~%>":
            return mark, rest
        if rest == b"-1":
            return mark, None
        if mark in "$=":
            return mark, (await self.reader.readexactly(int(rest) + 2))[:-2]
        return mark, [await self.reply() for _ in range(int(rest) * (2 if mark == "%" else 1))]
