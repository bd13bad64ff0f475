"""`TlsAccepting`: accepts connections, and makes them links after their TLS handshake.

Before that a connection is not known: at most `HALF_OPEN_MAX` are in the handshake, and a further one replaces the
oldest, as for connections before the handshake of the product. Each has five seconds.
"""

import asyncio
import os
import socket
from collections.abc import Callable

from crdtkv.links.link import HANDSHAKE_S, Link
from crdtkv.security.certificates import Certificates
from crdtkv.security.revocations import peer_host
from crdtkv.server.client_links import HALF_OPEN_MAX


class TlsAccepting:
    """The connections in their TLS handshake. An instance is the protocol factory of a listening socket."""

    def __init__(self, certificates: Certificates, make_link: Callable[[], Link]) -> None:
        self.certificates = certificates
        self.make_link = make_link
        self._handshakes: dict[asyncio.Task[None], None] = {}

    def __call__(self) -> asyncio.Protocol:
        """Return the protocol of a new connection."""
        return _Accepted(self)

    def begin(self, connection: socket.socket) -> None:
        """Begin the handshake of a new connection, with the certificates as they are now."""
        task = asyncio.get_running_loop().create_task(self._shake_hands(connection))
        self._handshakes[task] = None
        task.add_done_callback(lambda done: self._handshakes.pop(done, None))
        if len(self._handshakes) > HALF_OPEN_MAX:
            oldest = next(iter(self._handshakes))
            del self._handshakes[oldest]
            oldest.cancel()

    async def _shake_hands(self, connection: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        try:
            peer_host.set(connection.getpeername()[0])
            await loop.connect_accepted_socket(
                self.make_link, connection, ssl=self.certificates.server, ssl_handshake_timeout=HANDSHAKE_S
            )
        except OSError:  # also of TLS
            connection.close()


class _Accepted(asyncio.Protocol):
    """Takes the socket from its transport before that reads.

    `start_tls` would be simpler, but uvloop's transports cannot be paused before they read: what a fast client has sent
    by then would be lost, and its handshake with it.
    """

    def __init__(self, accepting: TlsAccepting) -> None:
        self._accepting = accepting

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        try:
            accepted = socket.socket(fileno=os.dup(transport.get_extra_info("socket").fileno()))
        except OSError:  # no file descriptor is left: the client tries again
            return
        finally:
            transport.abort()  # type: ignore[attr-defined]  # closes its own descriptor only
        self._accepting.begin(accepted)
