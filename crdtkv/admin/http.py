"""The HTTP server of a node: `/healthz`, `/readyz`, `/metrics`, `/status`, and a page for people at `/`.

The first two need no credential; `http_access` decides who may see the others.

The page shows the whole cluster. It reads `/cluster` every few seconds: the status of all nodes, and the findings.
`/key` is what each node holds of one key.

`/healthz` shows that the process runs its loop. `/readyz` shows that this node can serve, even if the cluster is not
whole: a load balancer must keep the survivors.

Connections are bounded in number (above `CONNECTIONS_MAX`, the oldest idle one is closed for a new one; if there is
none, the new one gets 503) and in time: within `REQUEST_S` a connection must send a whole request and read the answer,
or it is closed. uvicorn's own limits count requests, not connections that never send one.
"""

import asyncio
import contextlib
import json
import socket
import time
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

import uvicorn
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, PlainTextResponse, Response
from starlette.routing import BaseRoute, Mount, Route
from starlette.staticfiles import StaticFiles
from uvicorn.protocols.http.h11_impl import H11Protocol

from crdtkv.admin import metrics
from crdtkv.admin.entries import holdings_in
from crdtkv.admin.findings import Statuses, findings
from crdtkv.admin.http_access import HttpAccess, with_keys_redacted
from crdtkv.admin.node_status import status_in
from crdtkv.errors import ConfigError, CrdtkvError
from crdtkv.ids import DEFAULT_BUCKET, identity_of
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.stats import BUCKETS_S
from crdtkv.quorum.level import majority

#: How long a node that has just started waits for links to all others before it counts as ready with fewer.
LINKING_S = 5.0
CONNECTIONS_MAX = 64
REQUEST_S = 10.0
_REFUSAL = b"too many HTTP connections to this node: close some\n"
_FULL = (
    b"HTTP/1.1 503 Service Unavailable\r\ncontent-type: text/plain; charset=utf-8\r\nconnection: close\r\n"
    b"content-length: %d\r\n\r\n%b"
) % (len(_REFUSAL), _REFUSAL)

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
_PAGE = Path(__file__).parent / "page"

Figures = Callable[[], Iterable[tuple[str, str, float]]]
#: Returns the document of a survey (`node.admin.survey`).
Survey = Callable[[bytes], Awaitable[bytes]]
Endpoint = Callable[[Request], Awaitable[Response]]


def why_not_ready(core: NodeCore, was_ready: bool = False) -> str | None:
    """Return why a node should get no requests now, None if it should. One that `was_ready` has finished starting."""
    nodes = len(core.topology.nodes)
    replicas = min(core.topology.replication_factor, nodes)
    health = core.health
    linked = health.linked + 1
    needed = majority(replicas)
    if health.standing != "member":
        return f"the node is {health.standing}: it must enroll and catch up first"
    is_starting = not was_ready and time.monotonic() - core.started_s < LINKING_S
    if is_starting and health.learners:
        return f"{', '.join(health.learners)} still catching up, waiting up to {LINKING_S:g} s"
    if is_starting and linked < nodes:
        return f"linked to {linked - 1} of {nodes - 1} other nodes, waiting up to {LINKING_S:g} s for the rest"
    if linked < needed:
        return f"linked to {linked - 1} other nodes, a quorum needs {needed - 1}"
    if health.is_being_filled or core.topology.is_leaving:
        change = "removed" if core.topology.is_leaving else "filled by the others"
        return f"the data center is being {change}: reads are refused"
    return None if health.has_disk_space else "the disk is almost full: writes are refused"


_BUSY = PlainTextResponse("this node is too busy to ask the others\n", 503)


class _Unauthorized(HTTPException):
    """The answer to a request without the required token; a browser prompts for it as a password."""

    def __init__(self, file: str) -> None:
        challenge = f'Basic realm="the token in {file} is the password", charset="UTF-8"'
        super().__init__(401, f"this route requires the token in {file}\n", {"WWW-Authenticate": challenge})


class _Endpoints:
    """What a node shows over HTTP."""

    def __init__(
        self,
        core: NodeCore,
        figures: Figures,
        survey: Survey,
        is_draining: Callable[[], bool],
        access: HttpAccess,
    ) -> None:
        self._core = core
        self._figures = figures
        self._survey = survey
        self._is_draining = is_draining
        self._was_ready = False
        self._access = access

    @property
    def routes(self) -> list[BaseRoute]:
        """The paths."""
        return [
            Route("/healthz", self.healthz),
            Route("/readyz", self.readyz),
            Route("/metrics", self._guarded(self.metrics)),
            Route("/status", self._guarded(self.status)),
            Route("/", self._guarded(self.page)),
            Route("/cluster", self._guarded(self.cluster)),
            Route("/key", self.key),
            Mount("/page", StaticFiles(directory=_PAGE)),
        ]

    async def healthz(self, _: Request) -> Response:
        """Answer that the process runs."""
        return PlainTextResponse("ok\n")

    async def readyz(self, request: Request) -> Response:
        """Answer whether the node should get requests."""
        reason = "the node is shutting down" if self._is_draining() else why_not_ready(self._core, self._was_ready)
        if reason is None:
            self._was_ready = True
            return PlainTextResponse("ready\n")
        return PlainTextResponse(f"not ready: {reason}\n" if self._access.may_monitor(request) else "not ready\n", 503)

    async def metrics(self, _: Request) -> Response:
        """Return the metrics of this node."""
        return Response(metrics.exposition(self._core, self._figures()), media_type=metrics.CONTENT_TYPE)

    async def status(self, request: Request) -> Response:
        """Return the status of this node."""
        figures = {name: value for name, _, value in self._figures()}
        status = {**self._core.status(), "figures": figures}
        return JSONResponse(status if self._access.may_see_data(request) else with_keys_redacted(status))

    async def page(self, _: Request) -> Response:
        """Return the page for people."""
        return FileResponse(_PAGE / "index.html")

    async def cluster(self, request: Request) -> Response:
        """Return the status of all nodes, and the findings."""
        try:
            found = json.loads(await self._survey(b""))
        except TimeoutError:
            return _BUSY
        statuses: Statuses = {
            name: {node: status_in(document) for node, document in nodes.items()}
            for name, nodes in found["datacenters"].items()
        }
        if not self._access.may_see_data(request):
            statuses = {
                name: {node: status and with_keys_redacted(status) for node, status in nodes.items()}
                for name, nodes in statuses.items()
            }
        return JSONResponse(
            {
                "asked": found["asked"],
                "datacenters": statuses,
                "findings": [finding._asdict() for finding in findings(statuses)],
                "latency_bounds_s": BUCKETS_S,
            }
        )

    async def key(self, request: Request) -> Response:
        """Return what each node holds of the key `?bucket=…&type=…&key=…`, and each distinct entry once."""
        if not self._access.may_see_data(request):
            raise _Unauthorized("operator.NAME.token")
        asked = {"bucket": DEFAULT_BUCKET, "type": "register", "key": "", **request.query_params}
        try:
            found = json.loads(await self._survey(identity_of(asked["bucket"], asked["type"], asked["key"])))
        except TimeoutError:
            return _BUSY
        except CrdtkvError as error:
            return PlainTextResponse(f"{error}\n", 400)
        return JSONResponse(holdings_in(found))

    def _guarded(self, endpoint: Endpoint) -> Endpoint:
        """Return an endpoint for those who may see details."""

        async def guarded(request: Request) -> Response:
            if not self._access.may_monitor(request):
                raise _Unauthorized("http.token")
            return await endpoint(request)

        return guarded


def application(
    core: NodeCore,
    figures: Figures,
    survey: Survey,
    is_draining: Callable[[], bool],
    certificates: Path | None = None,
    is_denied: Callable[[str], bool] = lambda _: True,
) -> Starlette:
    """Return the web application of a node; `is_draining` returns whether it is about to stop.

    `certificates` and `is_denied` are as in `HttpAccess`.
    """
    return Starlette(routes=_Endpoints(core, figures, survey, is_draining, HttpAccess(certificates, is_denied)).routes)


class _BoundedProtocol(H11Protocol):
    """One HTTP connection; their number and duration are bounded."""

    _deadline: asyncio.TimerHandle | None = None
    _is_refused = False
    _made_at_s = 0.0

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        if len(self.connections) >= CONNECTIONS_MAX and not self._evict():
            self._is_refused = True
            transport.write(_FULL)
            transport.close()
            return
        super().connection_made(transport)
        self._made_at_s = self.loop.time()
        self._deadline = self.loop.call_later(REQUEST_S, self._expire, self.cycle)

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

    def _expire(self, last: object) -> None:
        """Close the connection, unless it has completed a new request since the last check."""
        if self.cycle is last or not self._is_idle:
            self.transport.abort()
        else:
            self._deadline = self.loop.call_later(REQUEST_S, self._expire, self.cycle)


class _Server(uvicorn.Server):
    """uvicorn without signal handlers, because the node handles the signals of the process."""

    @contextlib.contextmanager
    def capture_signals(self):  # type: ignore[no-untyped-def]
        yield


class HttpFace:
    """The HTTP server of one node, in the node's own loop."""

    def __init__(self, host: str, port: int) -> None:
        """Bind the port.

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
        self._server: _Server | None = None
        self._is_stopped = False

    async def serve(self, app: Starlette) -> None:
        """Serve until `stop`."""
        if self._is_stopped:
            return
        # uvicorn warns once per malformed request: a peer that sends many would fill the log.
        config = uvicorn.Config(
            app, http=_BoundedProtocol, ws="none", log_level="error", access_log=False, lifespan="off",
            timeout_graceful_shutdown=1, headers=_HEADERS,
        )  # fmt: skip
        self._server = _Server(config)
        await self._server.serve(sockets=[self._socket])

    def close(self) -> None:
        """Release the port."""
        self._socket.close()

    def stop(self) -> None:
        """Ask the server to end."""
        self._is_stopped = True
        if self._server is not None:
            self._server.should_exit = True
