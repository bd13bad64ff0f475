"""`Gateway`: accepts connections that speak the Redis protocol, and moves their bytes."""

import asyncio
import contextlib
import logging

from crdtkv.errors import ProtocolError
from crdtkv.resp.commands import Commands
from crdtkv.resp.connection import Connection
from crdtkv.resp.replies import Failure, encoded
from crdtkv.resp.requests import Requests
from crdtkv.resp.table import Arguments

READ_BYTES = 64 * 1024

log = logging.getLogger("crdtkv.resp")


class Gateway:
    """The connections to one port."""

    def __init__(self, commands: Commands) -> None:
        self._commands = commands
        self._figures = commands.introspection
        self._connections: set[asyncio.StreamWriter] = set()

    async def serve(self, host: str, port: int) -> asyncio.Server:
        """Listen; the caller closes the server, and then this gateway.

        Raises:
            OSError: the port cannot be used.
        """
        return await asyncio.start_server(self._connected, host, port)

    def close(self) -> None:
        """End all connections."""
        for writer in self._connections:
            writer.close()

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections.add(writer)
        self._figures.connected += 1
        self._figures.connections_received += 1
        try:
            with contextlib.suppress(ConnectionError):
                await self._talk(reader, writer)
        except Exception:
            log.exception("a connection failed")
        finally:
            self._figures.connected -= 1
            self._connections.discard(writer)
            writer.close()

    async def _talk(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests, connection = Requests(), Connection(self._commands, self._figures.connections_received)
        while data := await reader.read(READ_BYTES):
            requests.feed(data)
            arrived: list[Arguments] = []
            failure = None
            try:
                while (command := requests.take()) is not None:
                    arrived.append(command)
            except ProtocolError as error:
                failure = Failure(f"ERR Protocol error: {error}")
            self._figures.commands_received += len(arrived)
            async for answers in connection.answers(arrived):
                writer.write(answers)
                await writer.drain()
            if connection.has_quit:
                return
            if failure is not None:
                writer.write(encoded(failure))
                return
