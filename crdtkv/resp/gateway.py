"""`Gateway`: accepts connections that speak the Redis protocol, and moves their bytes."""

import asyncio
import contextlib
import logging
import socket
import ssl
from pathlib import Path
from typing import cast

from crdtkv.errors import ConfigError, ProtocolError
from crdtkv.resp.connections.connection import Connection
from crdtkv.resp.connections.users import Users
from crdtkv.resp.families.introspection import CLIENTS_MAX
from crdtkv.resp.protocol.replies import Failure, encoded
from crdtkv.resp.protocol.requests import Requests
from crdtkv.resp.protocol.table import Arguments
from crdtkv.security.revocations import Revocations

#: A connection is not read while this much of it waits to be run.
UNREAD_BYTES_MAX = 1024 * 1024
#: With this much unsent, commands wait, and a subscriber is disconnected. Many clients send a whole pipeline before
#: they read, so its answers have to fit.
UNSENT_BYTES_MAX = 64 * 1024 * 1024
#: Before it has logged in, a client gets this much room each way, and this much time.
STRANGER_BYTES_MAX = 64 * 1024
LOGIN_TIMEOUT_S = 30.0
_COMMANDS_AT_ONCE = 1024
#: The defaults of Redis, as far as the system has these options. macOS calls the idle time `TCP_KEEPALIVE`.
_KEEPALIVE = {"TCP_KEEPIDLE": 300, "TCP_KEEPALIVE": 300, "TCP_KEEPINTVL": 100, "TCP_KEEPCNT": 3}

log = logging.getLogger("crdtkv.resp")


def tls_context(certificate: Path, key: Path | None, authorities: Path | None) -> ssl.SSLContext:
    """Return the context of a server; with `authorities`, clients need a certificate from one of them.

    The list of revoked certificates beside that file applies, to open connections too.

    Raises:
        ConfigError: a file is missing or wrong.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_cert_chain(certificate, key, password="")
        if authorities is not None:
            context.load_verify_locations(authorities)
            context.verify_mode = ssl.CERT_REQUIRED
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an authority need not be a root
            Revocations(authorities.parent).enforce(context)
    except OSError as error:
        files = ", ".join(str(file) for file in (certificate, key, authorities) if file is not None)
        raise ConfigError(f"{files}: cannot be used for TLS: {error.strerror or error}") from None
    return context


def _keep_alive(connection: socket.socket) -> None:
    """Probe an idle client, so that no NAT forgets it, and one that has vanished frees its place."""
    with contextlib.suppress(OSError):  # it has closed already
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _KEEPALIVE.items():
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


class Gateway:
    """The connections to one port."""

    def __init__(self, users: Users) -> None:
        self._users = users
        self._links: dict[_Link, asyncio.Task[None]] = {}

    async def serve(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> asyncio.Server:
        """Listen; the caller closes the server, and then this gateway.

        Raises:
            OSError: the port cannot be used.
        """
        loop = asyncio.get_running_loop()
        return await loop.create_server(lambda: _Link(self._users, self._links), host, port, ssl=tls, backlog=511)

    async def close(self) -> None:
        """End all connections. Commands in flight may have been applied."""
        tasks = [*self._links.values()]
        for link, task in self._links.items():
            link.hang_up()
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class _Link(asyncio.Protocol):
    """The socket of one client: the `Outlet` of its connection."""

    _transport: asyncio.Transport

    def __init__(self, users: Users, links: "dict[_Link, asyncio.Task[None]]") -> None:
        self._users = users
        self._links = links
        self._loop = asyncio.get_running_loop()
        self._requests = Requests()
        self._unread_bytes = 0
        self._has_ended = False
        self._failure: Failure | None = None
        self._woken: asyncio.Future[None] | None = None
        self.is_full = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if len(self._links) >= CLIENTS_MAX:
            self.send(encoded(Failure("ERR max number of clients reached")))
            transport.close()
            return
        _keep_alive(transport.get_extra_info("socket"))
        self._transport.set_write_buffer_limits(UNSENT_BYTES_MAX)
        self._links[self] = self._loop.create_task(self._serve())

    def data_received(self, data: bytes) -> None:
        self._requests.feed(data)
        self._unread_bytes += len(data)
        if self._unread_bytes > UNREAD_BYTES_MAX:
            self._transport.pause_reading()
        self._wake()

    def eof_received(self) -> bool:
        """Run what has arrived, and stay open for the answers, which TLS does not allow."""
        self._has_ended = True
        self._wake()
        return self._transport.get_extra_info("sslcontext") is None

    def connection_lost(self, _: Exception | None) -> None:
        self._has_ended, self.is_full = True, False
        self._wake()

    def pause_writing(self) -> None:
        self.is_full = True

    def resume_writing(self) -> None:
        self.is_full = False
        self._wake()

    def send(self, data: bytes) -> None:
        if not self._transport.is_closing():
            self._transport.write(data)

    async def drain(self) -> None:
        while self.is_full:
            await self._waiting()

    def hang_up(self) -> None:
        self._transport.abort()

    def _wake(self) -> None:
        if self._woken is not None and not self._woken.done():
            self._woken.set_result(None)

    def _waiting(self) -> "asyncio.Future[None]":
        self._woken = self._loop.create_future()
        return self._woken

    async def _serve(self) -> None:
        figures = self._users.figures
        figures.connected += 1
        figures.connections_received += 1
        connection = Connection(self._users, self, figures.connections_received)
        timer = self._loop.call_later(LOGIN_TIMEOUT_S, lambda: None if connection.is_known else self.hang_up())
        try:
            await self._talk(connection)
        except Exception:
            log.exception("a connection failed")
        finally:
            if connection.is_known:  # closing waits until the client has read all answers
                timer.cancel()
            connection.close()
            figures.connected -= 1
            del self._links[self]
            self._transport.close()

    async def _talk(self, connection: Connection) -> None:
        while not connection.has_quit:
            arrived = self._take()
            if arrived:
                self._users.figures.commands_received += len(arrived)
                await connection.run(arrived)
            elif self._failure is not None:
                self.send(encoded(self._failure))
                return
            elif self._has_ended:
                return
            elif not connection.is_known and self._held_bytes > STRANGER_BYTES_MAX:
                self._failure = Failure("NOAUTH Authentication required.")
            else:
                if self._unread_bytes > UNREAD_BYTES_MAX:
                    self._transport.resume_reading()
                self._unread_bytes = 0
                await self._waiting()

    @property
    def _held_bytes(self) -> int:
        return self._requests.held_bytes + self._transport.get_write_buffer_size()

    def _take(self) -> list[Arguments]:
        arrived: list[Arguments] = []
        try:
            while self._failure is None and len(arrived) < _COMMANDS_AT_ONCE and (words := self._requests.take()):
                arrived.append(words)
        except ProtocolError as error:
            self._failure = Failure(f"ERR Protocol error: {error}")
        return arrived
