"""A link that is cut while it opens a connection."""

import asyncio
import contextlib

from crdtkv.local.proxy import CuttableLink


async def test_nothing_passes(monkeypatch):
    target = await asyncio.start_server(lambda _, writer: (writer.write(b"passed"), writer.close()), "127.0.0.1", 0)
    link = CuttableLink(*target.sockets[0].getsockname())
    await link.start()
    connect = asyncio.open_connection

    async def cut_meanwhile(*address):
        link.cut()
        return await connect(*address)

    monkeypatch.setattr(asyncio, "open_connection", cut_meanwhile)
    reader, writer = await connect("127.0.0.1", link.port)
    with contextlib.suppress(ConnectionResetError):
        assert await reader.read() == b""
    writer.close()
    target.close()
    await link.stop()
