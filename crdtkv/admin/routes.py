"""The HTTP routes of a node: probes, metrics, status, and the dashboard with the JSON that it reads.

The probes need no credential; `http_access` decides who may see the others.

`/healthz` shows that the process runs its loop. `/readyz` shows that this node can serve, even if the cluster is not
whole: a load balancer must keep the survivors. It must also keep nodes with full disks: replicas tend to fill together,
and clients have to reach them in order to delete.
"""

import json
import re
import time
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, PlainTextResponse, Response
from starlette.routing import BaseRoute, Mount, Route
from starlette.staticfiles import StaticFiles

from crdtkv.admin import metrics
from crdtkv.admin.entries import holdings_in
from crdtkv.admin.findings import findings
from crdtkv.admin.http_access import ANONYMOUS, MONITOR, REDACTED, Grants, HttpAccess, Viewer, with_keys_redacted
from crdtkv.admin.key_browser import Ask, KeyBrowser, checked_identity
from crdtkv.admin.node_status import NodeStatus
from crdtkv.admin.recorder import Recorder
from crdtkv.crdt.registry import TYPES
from crdtkv.errors import CrdtkvError, Forbidden, InvalidRequest
from crdtkv.ids import DEFAULT_BUCKET
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.agreed_time import STARTING_S
from crdtkv.node.kernel.stats import BUCKETS_S
from crdtkv.quorum.level import majority
from crdtkv.security.gate import ADMIN

#: How long a node that has just started waits for links to all others before it counts as ready with fewer.
LINKING_S = 5.0
_PAGE = Path(__file__).parent / "page"

Figures = Callable[[], Iterable[tuple[str, str, float]]]
Endpoint = Callable[[Request, Viewer], Awaitable[Response]]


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
    return (None if was_ready else _why_starting(core)) or health.datacenter_standing.reason or None


def _why_starting(core: NodeCore) -> str | None:
    if unlinked := core.parts.membership.unlinked:  # a rollout must not stop the next node yet
        return f"not linked to {', '.join(unlinked)}, which other nodes reach: a name may resolve to an old address"
    if core.health.awaits_time:
        return f"no other node has confirmed the time, waiting up to {STARTING_S:g} s"
    return None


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
        recorder: Recorder,
        browser: KeyBrowser,
        is_draining: Callable[[], bool],
        access: HttpAccess,
    ) -> None:
        self._core = core
        self._figures = figures
        self._recorder = recorder
        self._browser = browser
        self._is_draining = is_draining
        self._was_ready = False
        self._access = access

    @property
    def routes(self) -> list[BaseRoute]:
        """The paths."""
        return [
            Route("/healthz", self.healthz),
            Route("/readyz", self.readyz),
            Route("/viewer", self.viewer),
            self._restricted("/metrics", self.metrics, _monitors),
            self._restricted("/status", self.status, _monitors),
            self._restricted("/cluster", self.cluster, _monitors),
            self._restricted("/history", self.history, _monitors),
            self._restricted("/events", self.events, _monitors),
            self._restricted("/", self.page, _monitors_or_users),
            self._restricted("/buckets", self.buckets, _monitors_or_users),
            self._restricted("/keys", self.keys, _users),
            self._restricted("/value", self.value, _users),
            self._restricted("/key", self.key, _users),
            Mount("/page", StaticFiles(directory=_PAGE)),
        ]

    async def healthz(self, request: Request) -> Response:
        """Answer that the process runs."""
        return PlainTextResponse("ok\n")

    async def readyz(self, request: Request) -> Response:
        """Answer whether the node should get requests."""
        reason = "the node is shutting down" if self._is_draining() else why_not_ready(self._core, self._was_ready)
        if reason is None:
            self._was_ready = True
            return PlainTextResponse("ready\n")
        may_know = self._access.viewer(request).may_monitor
        return PlainTextResponse(f"not ready: {reason}\n" if may_know else "not ready\n", 503)

    async def viewer(self, request: Request) -> Response:
        """Return whom the credential of a request identifies."""
        role, name, may_monitor, _ = self._access.viewer(request)
        return JSONResponse({"role": role, "name": name, "may_monitor": may_monitor})

    async def metrics(self, request: Request, viewer: Viewer) -> Response:
        """Return the metrics of this node."""
        return Response(metrics.exposition(self._core, self._figures()), media_type=metrics.CONTENT_TYPE)

    async def status(self, request: Request, viewer: Viewer) -> Response:
        """Return the status of this node."""
        status = self._core.status()
        return JSONResponse(status if viewer.may_see_all_keys else with_keys_redacted(status))

    async def page(self, request: Request, viewer: Viewer) -> Response:
        """Return the dashboard."""
        return FileResponse(_PAGE / "index.html")

    async def cluster(self, request: Request, viewer: Viewer) -> Response:
        """Return the status of all nodes, and the findings."""
        snapshot = await self._recorder.look()

        def shown(status: NodeStatus) -> dict[str, Any]:
            return status.for_page() if viewer.may_see_all_keys else with_keys_redacted(status.for_page())

        statuses = {
            name: {node: status and shown(status) for node, status in nodes.items()}
            for name, nodes in snapshot.statuses.items()
        }
        return JSONResponse(
            {
                "asked": snapshot.asked,
                "at_ms": snapshot.ended_ms,
                "took_ms": snapshot.ended_ms - snapshot.began_ms,
                "datacenters": statuses,
                "findings": [finding._asdict() for finding in findings(snapshot.statuses)],
                "clock_offsets_ms": snapshot.clock_offsets_ms,
                "latency_bounds_s": BUCKETS_S,
            }
        )

    async def history(self, request: Request, viewer: Viewer) -> Response:
        """Return the samples of the last hour, or those `?after_ms=…`."""
        after_ms = request.query_params.get("after_ms", "0")
        if not re.fullmatch("[0-9]{1,18}", after_ms):
            raise InvalidRequest("after_ms must be a Unix time in milliseconds")
        return Response(self._recorder.history.document(int(after_ms)), media_type="application/json")

    async def events(self, request: Request, viewer: Viewer) -> Response:
        """Return the events of the cluster, the latest first."""
        return JSONResponse({"events": self._recorder.events.latest(None if viewer.may_see_all_keys else REDACTED)})

    async def buckets(self, request: Request, viewer: Viewer) -> Response:
        """Return the buckets, and what the viewer may see of each."""
        buckets = await self._browser.buckets(viewer, self._recorder.history.usage)
        return JSONResponse({"buckets": buckets, "types": sorted(TYPES)})

    async def keys(self, request: Request, viewer: Viewer) -> Response:
        """Return a page of the keys `?bucket=…&type=…&prefix=…&after=…`."""
        asked = {"bucket": DEFAULT_BUCKET, "type": "", "prefix": "", **request.query_params}
        prefix, after = asked["prefix"].encode(), _hexadecimal(request, "after")
        return JSONResponse(await self._browser.keys(viewer, asked["bucket"], asked["type"], prefix, after))

    async def value(self, request: Request, viewer: Viewer) -> Response:
        """Return the value of the key `?bucket=…&type=…&key=…`."""
        return JSONResponse(await self._browser.value(viewer, *_key_in(request)))

    async def key(self, request: Request, viewer: Viewer) -> Response:
        """Return what each node holds of the key `?bucket=…&type=…&key=…`, and each distinct entry once."""
        identity = checked_identity(viewer, ADMIN, *_key_in(request))
        return JSONResponse(holdings_in(json.loads(await self._recorder.survey(identity))))

    def _restricted(self, path: str, endpoint: Endpoint, admit: Callable[[Viewer], None]) -> Route:
        """Return a route for the viewers for whom `admit` does not raise; errors become status codes."""

        async def restricted(request: Request) -> Response:
            viewer = self._access.viewer(request)
            admit(viewer)
            try:
                return await endpoint(request, viewer)
            except TimeoutError:
                return PlainTextResponse("this node is too busy to ask the others\n", 503)
            except CrdtkvError as error:
                code = 403 if isinstance(error, Forbidden) else 400 if isinstance(error, ValueError) else 503
                return PlainTextResponse(f"{error}\n", code)

        return Route(path, restricted)


def _monitors(viewer: Viewer) -> None:
    if not viewer.may_monitor:
        raise _Unauthorized("http.token")


def _users(viewer: Viewer) -> None:
    if viewer.role in (MONITOR, ANONYMOUS):
        raise _Unauthorized("operator.NAME.token or client.NAME.token")


def _monitors_or_users(viewer: Viewer) -> None:
    if viewer.role == ANONYMOUS:
        raise _Unauthorized("http.token")


def _key_in(request: Request) -> tuple[str, str, bytes]:
    """Return the bucket, type and key of a request; a key that is no text is given as `key_hex`."""
    asked = {"bucket": DEFAULT_BUCKET, "type": "register", "key": "", **request.query_params}
    return asked["bucket"], asked["type"], _hexadecimal(request, "key_hex") or asked["key"].encode()


def _hexadecimal(request: Request, name: str) -> bytes:
    try:
        return bytes.fromhex(request.query_params.get(name, ""))
    except ValueError:
        raise InvalidRequest(f"{name} must be hexadecimal") from None


def application(
    core: NodeCore,
    figures: Figures,
    recorder: Recorder,
    ask: Ask,
    is_draining: Callable[[], bool],
    certificates: Path | None = None,
    is_denied: Callable[[str], bool] = lambda _: True,
    grants: Grants = lambda *_: [],
) -> Starlette:
    """Return the web application of a node; `is_draining` returns whether it is about to stop.

    `certificates`, `is_denied` and `grants` are as in `HttpAccess`.
    """
    access = HttpAccess(certificates, is_denied, grants)
    return Starlette(routes=_Endpoints(core, figures, recorder, KeyBrowser(ask), is_draining, access).routes)
