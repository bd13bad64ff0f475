"""The shops of `examples/`: three processes each, in two data centers that are cut apart and healed."""

import asyncio
import http.cookiejar
import json
import os
import sys
import urllib.error
import urllib.request
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import free_ports
from tests.integration.conftest import addresses
from tests.integration.waiting import eventually

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.usefixtures("mended_in_the_end")]
NEEDS_OWN_CLUSTER = True
EXAMPLES = Path(__file__).parents[2] / "examples"


class Visitor:
    """A browser: it keeps its cookies, and may come to any process."""

    def __init__(self) -> None:
        cookies = urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
        self._opener = urllib.request.build_opener(cookies)

    async def post(self, port: int, path: str) -> None:
        await self._open(urllib.request.Request(f"http://127.0.0.1:{port}/{path}", method="POST"))

    async def cart(self, port: int) -> Any:
        return json.loads(await self._open(urllib.request.Request(f"http://127.0.0.1:{port}/cart")))

    async def _open(self, request: urllib.request.Request) -> bytes:
        def read() -> bytes:
            with self._opener.open(request, timeout=20) as answer:
                return bytes(answer.read())

        return await asyncio.to_thread(read)


@asynccontextmanager
async def process(shop: str, node: str) -> AsyncIterator[int]:
    """Run one process of a shop; yield its port when it serves."""
    (port,) = free_ports(1)
    command = (sys.executable, "-m", "uvicorn", "--app-dir", str(EXAMPLES), f"{shop}:app", "--port", str(port))
    running = await asyncio.create_subprocess_exec(*command, env=os.environ | {"NODES": node})

    async def serves() -> bool:
        assert running.returncode is None, "it has ended"
        try:
            _, writer = await asyncio.open_connection("127.0.0.1", port)
        except ConnectionError:
            return False
        writer.close()
        return True

    try:
        await eventually(serves, bool)
        yield port
    finally:
        running.terminate()
        await running.wait()


@pytest.mark.parametrize("shop", ["fastapi_shop", "django_shop"])
async def test_a_visitor_keeps_session_and_cart_in_all_processes(cluster: LocalCluster, shop: str) -> None:
    eu, us = (addresses(cluster.config, name) for name in ("eu", "us"))
    async with AsyncExitStack() as running:
        first, second, far = [await running.enter_async_context(process(shop, node)) for node in (eu[0], eu[1], us[0])]
        ann = Visitor()
        await ann.post(first, f"login/ann-{shop}")
        await ann.post(second, "cart/book")

        async def arrived() -> Any:
            try:
                return await ann.cart(far)
            except urllib.error.HTTPError:
                return None  # the session is on its way

        await eventually(arrived, lambda cart: cart == ["book"])
        cluster.cut("eu", "us")
        await ann.post(first, "cart/pen")
        await ann.post(far, "cart/ink")
        assert (await ann.cart(second), await ann.cart(far)) == (["book", "pen"], ["book", "ink"])
        cluster.heal("eu", "us")
        for port in (first, second, far):
            await eventually(lambda port=port: ann.cart(port), lambda cart: cart == ["book", "ink", "pen"])  # type: ignore[misc]
