"""`HttpsAccepting`: accepts the connections of an HTTP port that has TLS, and tells them apart by their first byte.

Probes carry no secret, and orchestrators and load balancers send them in plain HTTP, so the port takes both kinds.

The server counts a connection only after its handshake. Before that, at most `HANDSHAKES_MAX` wait here, each for up to
`HANDSHAKE_S`, and a further one replaces the oldest: silent connections must not take the store's file descriptors.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from functools import partial

HANDSHAKES_MAX = 32
HANDSHAKE_S = 5.0
#: The pause after `accept` has failed, as for lack of file descriptors.
RETRY_S = 0.1
#: The type of the record that begins a TLS connection (RFC 8446, section 5.1). No HTTP method begins with it.
_TLS_HANDSHAKE = b"\x16"

#: Returns the context for a new connection, with the certificate as it is now.
Tls = Callable[[], ssl.SSLContext]


class HttpsAccepting:
    """Gives TLS connections a `secure` protocol, and all others a `plain` one."""

    def __init__(self, tls: Tls, secure: Callable[[], asyncio.Protocol], plain: Callable[[], asyncio.Protocol]) -> None:
        self._tls = tls
        self._secure = secure
        self._plain = plain
        #: The oldest first.
        self._waiting: dict[asyncio.Task[None], None] = {}

    async def run(self, listening: socket.socket) -> None:
        """Accept until cancelled, which closes the connections that still wait."""
        listening.setblocking(False)
        try:
            while True:
                await _readable(listening)
                try:
                    self._begin(listening.accept()[0])
                except OSError:
                    await asyncio.sleep(RETRY_S)
        finally:
            for task in self._waiting:
                task.cancel()

    def _begin(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        task = asyncio.create_task(self._hand_over(connection))
        task.add_done_callback(partial(self._ended, connection))
        self._waiting[task] = None
        if len(self._waiting) > HANDSHAKES_MAX:
            oldest = next(iter(self._waiting))
            del self._waiting[oldest]
            oldest.cancel()

    async def _hand_over(self, connection: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(HANDSHAKE_S):
            await _readable(connection)
            if connection.recv(1, socket.MSG_PEEK) == _TLS_HANDSHAKE:
                await loop.connect_accepted_socket(self._secure, connection, ssl=self._tls())
            else:
                await loop.connect_accepted_socket(self._plain, connection)

    def _ended(self, connection: socket.socket, task: "asyncio.Task[None]") -> None:
        self._waiting.pop(task, None)
        if task.cancelled() or task.exception() is not None:  # not logged: any peer can cause it
            connection.close()


async def _readable(watched: socket.socket) -> None:
    loop, is_readable, descriptor = asyncio.get_running_loop(), asyncio.Event(), watched.fileno()
    loop.add_reader(descriptor, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(descriptor)
