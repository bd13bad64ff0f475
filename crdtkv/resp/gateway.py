"""`Gateway`: accepts connections that speak the Redis protocol.

The answers of a connection come in the order of its commands. Commands that arrive together are carried out together,
as long as no two of them name the same key.
"""

import asyncio
import contextlib
import logging

from crdtkv.errors import ProtocolError
from crdtkv.resp.commands import Commands
from crdtkv.resp.replies import OK, Failure, Reply, encoded
from crdtkv.resp.requests import Requests
from crdtkv.resp.table import Arguments
from crdtkv.resp.transactions import Transactions

READ_BYTES = 64 * 1024
#: The most commands of a connection that are carried out together.
TOGETHER_MAX = 64
_ALL_ARE_KEYS = frozenset((b"mget", b"del", b"unlink", b"exists", b"pfcount", b"sunion", b"sinter", b"sdiff"))

log = logging.getLogger("crdtkv.resp")


class Gateway:
    """The connections to one port."""

    def __init__(self, commands: Commands) -> None:
        self._commands = commands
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
        try:
            with contextlib.suppress(ConnectionError):
                await self._talk(reader, writer)
        except Exception:
            log.exception("a connection failed")
        finally:
            self._connections.discard(writer)
            writer.close()

    async def _talk(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests, transactions = Requests(), Transactions()
        while data := await reader.read(READ_BYTES):
            requests.feed(data)
            arrived: list[Arguments] = []
            failure = None
            try:
                while (command := requests.take()) is not None:
                    arrived.append(command)
                    if command[0].lower() == b"quit":
                        break
            except ProtocolError as error:
                failure = Failure(f"ERR Protocol error: {error}")
            for together in _divided(arrived):
                running = [self._run(one, transactions.intercept(one[0].lower())) for one in together]
                for reply in await asyncio.gather(*running):
                    writer.write(encoded(reply))
                await writer.drain()
            if any(command[0].lower() == b"quit" for command in arrived):
                return
            if failure is not None:
                writer.write(encoded(failure))
                return

    async def _run(self, command: Arguments, intercepted: Reply) -> Reply:
        if command[0].lower() == b"quit":
            return OK
        return intercepted or await self._commands.run(command)


def _divided(commands: list[Arguments]) -> list[list[Arguments]]:
    """Divide commands into runs, so that no two of a run name the same key."""
    runs: list[list[Arguments]] = []
    named: set[bytes] = set()
    for command in commands:
        name, arguments = command[0].lower(), command[1:]
        keys = set(arguments[::2] if name == b"mset" else arguments if name in _ALL_ARE_KEYS else arguments[:1])
        if not runs or not keys or named & keys or len(runs[-1]) == TOGETHER_MAX:
            runs.append([])
            named = set()
        runs[-1].append(command)
        named |= keys
    return runs
