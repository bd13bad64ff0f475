"""`CuttableLink`: a TCP proxy that can be cut, to break a link between data centers on one machine.

It may also delay what it forwards, as a distance does, and it counts the bytes.
"""

import asyncio
import contextlib
from collections.abc import Callable


class CuttableLink:
    """Forwards connections from a free local port to a target, `delay_s` later in each direction, unless it is cut."""

    def __init__(self, target_host: str, target_port: int, delay_s: float = 0.0) -> None:
        self._target = (target_host, target_port)
        self._delay_s = delay_s
        #: What was forwarded, in both directions.
        self.forwarded_bytes = 0
        self._server: asyncio.Server | None = None
        self._pipes: set[asyncio.StreamWriter] = set()
        self._is_cut = False
        self.port = 0

    async def start(self, host: str = "127.0.0.1", port: int = 0) -> None:
        """Listen; the actual port is in `port`."""
        self._server = await asyncio.start_server(self._connected, host, port)
        self.port = self._server.sockets[0].getsockname()[1]

    def cut(self) -> None:
        """Break every connection and refuse new ones."""
        self._is_cut = True
        for writer in list(self._pipes):
            writer.transport.abort()

    def heal(self) -> None:
        """Forward again."""
        self._is_cut = False

    async def stop(self) -> None:
        """Stop listening and break every connection."""
        self.cut()
        if self._server is not None:
            self._server.close()
            await self._server.wait_closed()

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._is_cut:
            writer.transport.abort()
            return
        try:
            far_reader, far_writer = await asyncio.open_connection(*self._target)
        except OSError:
            writer.transport.abort()
            return
        self._pipes |= {writer, far_writer}
        if self._is_cut:  # while the connection was opened
            self.cut()
        try:
            await asyncio.gather(self._forward(reader, far_writer), self._forward(far_reader, writer))
        finally:
            self._pipes -= {writer, far_writer}
            for end in (writer, far_writer):
                end.close()

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not self._delay_s:
            await _pipe(reader, writer, self._count)
            return
        later = asyncio.StreamReader()
        await asyncio.gather(_delayed(reader, later, self._delay_s), _pipe(later, writer, self._count))

    def _count(self, size_bytes: int) -> None:
        self.forwarded_bytes += size_bytes


async def _pipe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, count: Callable[[int], None]) -> None:
    with contextlib.suppress(OSError):
        while data := await reader.read(65536):
            count(len(data))
            writer.write(data)
            await writer.drain()
    writer.close()


async def _delayed(reader: asyncio.StreamReader, later: asyncio.StreamReader, delay_s: float) -> None:
    """Pass on everything from one reader to another one, `delay_s` later."""
    loop = asyncio.get_running_loop()
    waiting: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def read() -> None:
        data = b"?"
        while data:
            try:
                data = await reader.read(65536)
            except OSError:
                data = b""
            waiting.put_nowait((loop.time() + delay_s, data))

    reading = asyncio.create_task(read())
    try:
        while True:
            at_s, data = await waiting.get()
            await asyncio.sleep(max(0.0, at_s - loop.time()))
            if not data:
                later.feed_eof()
                return
            later.feed_data(data)
    finally:
        reading.cancel()
