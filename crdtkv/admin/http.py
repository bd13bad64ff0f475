"""The HTTP server of a node; `routes` has what it serves.

Connections are bounded in number (above `CONNECTIONS_MAX`, the oldest idle one is closed for a new one; if there is
none, the new one gets 503) and in time: within `REQUEST_S` of its start or of its last response, a connection must send
a whole request and read the answer, or it is closed. uvicorn's own limits count requests, not connections that never
send one.

With TLS, plain connections get only the probes. The others are refused rather than redirected: a client that followed a
redirect would keep sending its token in clear text, and nobody would notice.
"""

import asyncio
import contextlib
import socket
from functools import partial

import uvicorn
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Receive, Scope, Send
from uvicorn.protocols.http.h11_impl import H11Protocol

from crdtkv.admin.https_accepting import HttpsAccepting, Tls
from crdtkv.errors import ConfigError

CONNECTIONS_MAX = 64
REQUEST_S = 10.0
#: How often the `Date` header is renewed.
TICK_S = 1.0
_REFUSAL = b"too many HTTP connections to this node: close some\n"
_FULL = (
    b"HTTP/1.1 503 Service Unavailable\r\ncontent-type: text/plain; charset=utf-8\r\nconnection: close\r\n"
    b"content-length: %d\r\n\r\n%b"
) % (len(_REFUSAL), _REFUSAL)
_PROBES = ("/healthz", "/readyz")
_USE_HTTPS = "this port requires HTTPS: use https:// (and replace any token that was sent in clear text)\n"

#: Of every answer: a browser loads and runs nothing but the files of the page, and shows it in no other site.
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_HEADERS = [
    ("content-security-policy", _POLICY),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-cache"),  # the page and its programs are of the version of the node
]


class _BoundedProtocol(H11Protocol):
    """One HTTP connection; their number and duration are bounded."""

    _deadline: asyncio.TimerHandle | None = None
    _is_refused = False
    _made_at_s = 0.0

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        if len(self.connections) >= CONNECTIONS_MAX and not self._evict():
            self._is_refused = True
            transport.write(_FULL)
            if transport.get_extra_info("sslcontext") is None:
                transport.close()
            else:
                transport.abort()  # closing would wait for the peer, outside of any limit
            return
        super().connection_made(transport)
        self._made_at_s = self.loop.time()
        self._restart_deadline()

    def on_response_complete(self) -> None:
        if self in self.connections:
            self._restart_deadline()
        super().on_response_complete()

    def data_received(self, data: bytes) -> None:
        if not self._is_refused:
            super().data_received(data)

    def eof_received(self) -> None:
        if not self._is_refused:
            super().eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
        if not self._is_refused:
            super().connection_lost(exc)

    @property
    def _is_idle(self) -> bool:
        return self.cycle is None or self.cycle.response_complete

    def _evict(self) -> bool:
        """Close the oldest idle connection; return False if there is none."""
        idle = [other for other in self.connections if isinstance(other, _BoundedProtocol) and other._is_idle]
        if not idle:
            return False
        oldest = min(idle, key=lambda other: other._made_at_s)
        self.connections.discard(oldest)
        oldest.transport.abort()
        return True

    def _restart_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
        self._deadline = self.loop.call_later(REQUEST_S, self.transport.abort)


class _Server(uvicorn.Server):
    """uvicorn without signal handlers, because the node handles the signals of the process.

    `end` wakes it, so it need not look at `should_exit` ten times a second.
    """

    def __init__(self, config: uvicorn.Config) -> None:
        super().__init__(config)
        self._ending = asyncio.Event()

    def end(self) -> None:
        self.should_exit = True
        self._ending.set()

    async def main_loop(self) -> None:
        while not await self.on_tick(0):  # tick 0 renews the headers of all responses
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(TICK_S):
                    await self._ending.wait()

    @contextlib.contextmanager
    def capture_signals(self):  # type: ignore[no-untyped-def]
        yield


class HttpFace:
    """The HTTP server of one node, in the node's own loop."""

    def __init__(self, host: str, port: int, tls: Tls | None = None) -> None:
        """Bind the port; with `tls` it serves HTTPS.

        Raises:
            ConfigError: the port is in use.
        """
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            self._socket = socket.create_server((host, port), family=family)
        except OSError as error:
            reason = (error.strerror or "").partition(" (")[0]
            raise ConfigError(
                f"{host}:{port}: cannot listen on the HTTP port ({reason}): free the port, or change http_port in "
                "datacenters.yaml"
            ) from None
        self._tls = tls
        self._server: _Server | None = None
        self._accepting: asyncio.Task[None] | None = None
        self._is_stopped = False

    async def serve(self, app: Starlette) -> None:
        """Serve until `stop`."""
        if self._is_stopped:
            return
        self._server = server = _Server(_config_of(app))
        if self._tls is None:
            await server.serve(sockets=[self._socket])
            return
        secure, plain = (
            partial(_BoundedProtocol, config, server.server_state, {})
            for config in (server.config, _config_of(_only_probes(app)))
        )
        self._accepting = asyncio.create_task(HttpsAccepting(self._tls, secure, plain).run(self._socket))
        try:
            await server.serve(sockets=[])
        finally:
            self._accepting.cancel()
            await asyncio.wait([self._accepting])

    def close(self) -> None:
        """Release the port."""
        self._socket.close()

    def stop(self) -> None:
        """Ask the server to end."""
        self._is_stopped = True
        if self._server is not None:
            self._server.end()
        if self._accepting is not None:
            self._accepting.cancel()


def _config_of(app: ASGIApp) -> uvicorn.Config:
    # uvicorn warns once per malformed request: a peer that sends many would fill the log.
    return uvicorn.Config(
        app, http=_BoundedProtocol, ws="none", log_level="error", access_log=False, lifespan="off",
        timeout_graceful_shutdown=1, headers=_HEADERS,
    )  # fmt: skip


def _only_probes(app: ASGIApp) -> ASGIApp:
    async def answer(scope: Scope, receive: Receive, send: Send) -> None:
        await (app if scope["path"] in _PROBES else PlainTextResponse(_USE_HTTPS, 400))(scope, receive, send)

    return answer
