"""A session with a NATS server that does little but greet."""

import asyncio
import contextlib
import socket
import ssl
import struct

import pytest
import uvloop

from crdtkv.bus.session import Session
from crdtkv.security import authority
from crdtkv.security.certificates import node_certificates
from crdtkv.security.principal import Principal


@contextlib.asynccontextmanager
async def greeter():
    """Yield the URL of the server, and the lines that it has received."""
    heard = []

    async def serve(reader, writer):
        writer.write(b'INFO {"max_payload": 1024}\r\n')
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            async for line in reader:
                heard.append(line)
                if line == b"PING\r\n":
                    writer.write(b"PONG\r\n")

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}", heard


async def test_a_node_with_a_certificate_sends_nothing_to_a_server_without_tls():
    session = Session()
    async with greeter() as (url, heard):
        with pytest.raises(ConnectionError, match="secure connection"):
            await session.open(url, "eu-1", tls=ssl.create_default_context())
        await session.close()
    assert heard == []


async def test_a_server_that_resets_the_connection_after_the_handshake_is_not_reported_as_down(tmp_path):
    authority.create_authority(tmp_path, "shop")
    authority.issue(tmp_path, Principal("shop", "node", "eu-1", "eu"), 1)
    certificates, session = node_certificates(tmp_path, "eu-1"), Session()

    async def refuse(reader, writer):
        writer.write(b'INFO {"tls_required": true}\r\n')
        await writer.start_tls(certificates.server)
        await reader.readline()
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        writer.transport.abort()

    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as server:
        url = f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with pytest.raises(ConnectionError, match="probably rejects this certificate"):
            await session.open(url, "eu-1", tls=certificates.client)
        await session.close()


@pytest.mark.parametrize("write", [Session._send_ping, lambda one: one.publish("a", b"b")], ids=["ping", "publish"])
def test_a_write_to_a_broken_link_ends_the_session_under_uvloop(write):
    async def break_and_write():
        session = Session()
        async with greeter() as (url, _):
            await session.open(url, "eu-1")
            session._reading_task.cancel()  # the writer is first to notice
            session._transport._io_writer.transport.abort()
            await session._transport.wait_closed()
            for _ in range(3):  # the first failure ends the flushing task of nats-py; later callers write themselves
                await write(session)
                await asyncio.sleep(0)
            assert session.ended.is_set()
            await session.close()

    uvloop.run(break_and_write())
