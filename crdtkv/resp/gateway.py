"""`Gateway`: accepts connections that speak the Redis protocol.

The answers of a connection come in the order of its commands. Commands that arrive together are carried out together,
as long as no two of them name the same key.
"""

import asyncio
import contextlib
import logging

import hiredis

from crdtkv.resp.commands import Commands
from crdtkv.resp.replies import OK, Failure, Reply, encoded
from crdtkv.resp.transactions import Transactions
from crdtkv.resp.values import Arguments

READ_BYTES = 64 * 1024
#: The most bytes of one command.
COMMAND_BYTES_MAX = 16 * 1024 * 1024
#: The most commands of a connection that are carried out together.
TOGETHER_MAX = 64
_ALL_ARE_KEYS = frozenset((b"mget", b"del", b"unlink", b"exists", b"pfcount"))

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
        parser, size, transactions = hiredis.Reader(), 0, Transactions()
        while data := await reader.read(READ_BYTES):
            size += len(data)
            arrived: list[Arguments] = []
            try:
                parser.feed(data)
                while (command := parser.gets()) is not False:
                    arrived.append(_checked(command))
                    size = 0
                    if arrived[-1][0].lower() == b"quit":
                        break
            except hiredis.ProtocolError as error:
                writer.write(encoded(Failure(f"ERR Protocol error: {error}")))
                return
            if size > COMMAND_BYTES_MAX:
                writer.write(encoded(Failure(f"ERR a command must not exceed {COMMAND_BYTES_MAX} bytes")))
                return
            for together in _divided(arrived):
                running = [self._run(one, transactions.intercept(one[0].lower())) for one in together]
                for reply in await asyncio.gather(*running):
                    writer.write(encoded(reply))
                await writer.drain()
            if any(command[0].lower() == b"quit" for command in arrived):
                return

    async def _run(self, command: Arguments, intercepted: Reply) -> Reply:
        if command[0].lower() == b"quit":
            return OK
        return intercepted or await self._commands.run(command)


def _checked(command: object) -> Arguments:
    """Return a command, which is a list of bytes.

    Raises:
        hiredis.ProtocolError: it is none.
    """
    if not isinstance(command, list) or not command or not all(isinstance(part, bytes) for part in command):
        raise hiredis.ProtocolError("a command must be an array of bulk strings")
    return command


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
