"""Health probes for a node that has no ring yet, because it waits for NATS or for `crdtkv join`.

That wait has no limit, and an orchestrator would kill a node that does not answer `/healthz` during it.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from crdtkv.admin.http import HttpFace
from crdtkv.admin.https_accepting import Tls
from crdtkv.errors import ConfigError

#: An ordinary start is over before this, and does not pay for starting and stopping a second server.
SERVE_AFTER_S = 0.5


@contextlib.asynccontextmanager
async def answering_probes(host: str, port: int, tls: Tls | None = None) -> AsyncIterator[None]:
    """Answer 200 on `/healthz` and 503 on all other paths while the block runs; the port is free afterwards."""
    done = asyncio.Event()
    serving = asyncio.create_task(_serve_until(done, host, port, tls))
    try:
        yield
    finally:
        done.set()
        await serving


async def _serve_until(done: asyncio.Event, host: str, port: int, tls: Tls | None) -> None:
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(done.wait(), SERVE_AFTER_S)
        return
    try:
        http = HttpFace(host, port, tls)
    except ConfigError:
        return  # the start reports this later, once it has ruled out a second process of the same node
    waiting = PlainTextResponse("not ready: waiting for NATS or for `crdtkv join`\n", 503)
    app = Starlette(routes=[Route("/healthz", PlainTextResponse("ok\n")), Route("/{path:path}", waiting)])
    with contextlib.closing(http):
        serving = asyncio.create_task(http.serve(app))
        try:
            await done.wait()
        finally:
            http.stop()
            await serving
