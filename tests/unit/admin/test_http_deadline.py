"""How long an HTTP connection may take, on a loop whose clock the test sets."""

import asyncio
import socket

import pytest
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from crdtkv.admin.http import REQUEST_S, HttpFace


@pytest.mark.parametrize(("answered_at", "is_answered"), [(1.1, True), (1.5, False)])
async def test_the_time_of_a_request_counts_from_the_previous_response(monkeypatch, answered_at, is_answered):
    loop, arrived, released = asyncio.get_running_loop(), asyncio.Event(), asyncio.Event()
    began_s = loop.time()

    async def move_clock(deadlines):
        monkeypatch.setattr(loop, "time", lambda: began_s + deadlines * REQUEST_S)
        for _ in range(3):  # the timers that are due run
            await asyncio.sleep(0)

    async def slow(_):
        arrived.set()
        await released.wait()
        return PlainTextResponse("done")

    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()
    await move_clock(0)
    face = HttpFace(*address)
    serving = asyncio.create_task(face.serve(Starlette(routes=[Route("/slow", slow)])))
    reader, writer = await asyncio.open_connection(*address)
    for deadlines in (0, 0.4):
        await move_clock(deadlines)
        writer.write(b"GET /other HTTP/1.1\r\nHost: x\r\n\r\n")
        await reader.readuntil(b"\r\n\r\nNot Found")
    await move_clock(0.8)
    writer.write(b"GET /slow HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
    await arrived.wait()
    await move_clock(answered_at)
    released.set()
    answer = await reader.read()
    writer.close()
    face.stop()
    monkeypatch.undo()
    monkeypatch.setattr(loop, "time", lambda real=loop.time: real() + 2 * REQUEST_S)
    await serving
    assert answer.endswith(b"done") == is_answered
