"""`crdtkv demo --web`: a page on which a visitor cuts two data centers apart, writes on both sides, and heals them.

The page shows a register, a counter and a set as each data center returns them. It is for this machine only.
"""

import asyncio
import json
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, PlainTextResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

import crdtkv.admin
from crdtkv.admin.http import HttpFace
from crdtkv.cli.demo.demonstration import Demonstration
from crdtkv.cli.output import say
from crdtkv.client.client import Client
from crdtkv.client.connecting import connect
from crdtkv.client.entry import ReadContext
from crdtkv.config.addresses import is_loopback
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import CrdtkvError, InvalidRequest
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import free_ports
from crdtkv.security.node_http import url_of

HOST = "127.0.0.1"
TIMEOUT_S = 3.0
_OWN = Path(__file__).parent / "web"
_SHARED = Path(crdtkv.admin.__file__).parent / "page"


class Playground(Demonstration):
    """Two data centers for a visitor; uses the first two of the configuration."""

    def __init__(self, config: ClusterConfig, directory: Path) -> None:
        super().__init__(LocalCluster(config, directory, cuttable=True))
        self._names = list(config.datacenters)[:2]
        self._clients: dict[str, Client] = {}
        self._is_cut = False

    async def steps(self) -> None:
        """Serve the page until the visitor ends the program."""
        config = self._cluster.config
        async with AsyncExitStack() as stack:
            for name in self._names:
                client = connect(config, datacenter=name, failover=False, timeout=TIMEOUT_S)
                self._clients[name] = await stack.enter_async_context(client)
            [port] = free_ports(1)
            face = HttpFace(HOST, port)
            stack.callback(face.close)
            say(f"\nOpen http://{HOST}:{port}/ in a browser. Press Ctrl-C to stop.")
            await face.serve(
                Starlette(
                    routes=[
                        Route("/", self._page),
                        Route("/state", self._state),
                        Route("/do", self._do, methods=["POST"]),
                        Mount("/web", StaticFiles(directory=_OWN)),
                        Mount("/page", StaticFiles(directory=_SHARED)),
                    ]
                )
            )

    async def _page(self, _: Request) -> Response:
        return FileResponse(_OWN / "index.html")

    async def _state(self, _: Request) -> Response:
        """Return what each data center returns now."""
        node = self._cluster.config.datacenters[self._names[0]].nodes[0]
        found = await asyncio.gather(*map(self._seen_in, self._names))
        return JSONResponse(
            {
                "is_cut": self._is_cut,
                "datacenters": dict(zip(self._names, found, strict=True)),
                "operators": url_of(node, self._cluster.config.security),
            }
        )

    async def _seen_in(self, datacenter: str) -> dict[str, Any]:
        kv = self._clients[datacenter]
        note, likes, basket = await asyncio.gather(
            kv.entry("note"), kv.counter("likes").value(), kv.set("basket").members()
        )
        context = note.context.to_text()
        return {"notes": note.siblings, "context": context, "likes": likes, "basket": sorted(map(str, basket))}

    async def _do(self, request: Request) -> Response:
        """Carry out what the visitor does. Other sites cannot send JSON here, nor use another name of this machine."""
        if request.headers.get("content-type") != "application/json" or not is_loopback(request.url.hostname or ""):
            return PlainTextResponse("only the demo page may use this route\n", 403)
        try:
            await self._done(json.loads(await request.body()))
        except (CrdtkvError, ValueError, KeyError, TypeError) as error:
            return PlainTextResponse(f"{error}\n", 400)
        return JSONResponse({})

    async def _done(self, act: dict[str, str]) -> None:
        if act["what"] in ("cut", "heal"):
            self._is_cut = act["what"] == "cut"
            (self._cluster.cut if self._is_cut else self._cluster.heal)(*self._names)
            return
        kv = self._clients[act["datacenter"]]
        match act["what"]:
            case "write":  # replaces what the visitor saw, and nothing else
                await kv.put("note", act["value"], context=ReadContext.from_text(act["context"]))
            case "like":
                await kv.counter("likes").increment()
            case "add":
                await kv.set("basket").add(act["value"])
            case "remove":
                await kv.set("basket").remove(act["value"])
            case other:
                raise InvalidRequest(f"the action must be cut, heal, write, like, add or remove, not {other!r:.40}")
