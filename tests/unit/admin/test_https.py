"""The HTTP port with TLS: what it serves to whom, its limits, and whom the tools trust."""

import asyncio
import contextlib
import os
import socket
import ssl
import sys
from pathlib import Path

import pytest
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from crdtkv.admin import https_accepting
from crdtkv.admin.http import HttpFace
from crdtkv.config.loader import dump, parse
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError
from crdtkv.local.ports import free_ports
from crdtkv.operations.host_checks import check_ports
from crdtkv.security import authority, node_http
from crdtkv.security.certificates import node_certificates, token_in
from crdtkv.server.node_server import NodeServer
from tests.unit.admin.snapshots import all_parsed

HEALTHCHECK = Path(__file__).parents[3] / "deploy" / "healthcheck"


def configured(directory, https=True):
    ports = free_ports(4)
    nodes = [{"name": f"eu-{n}", "port": ports[n - 1], "http_port": ports[n + 1]} for n in (1, 2)]
    security = {"certificates": str(directory), "https": https}
    fields = {"datacenters": {"eu": {"nats": {"url": "nats://unused"}, "nodes": nodes}}, "security": security}
    return ClusterConfig.model_validate(fields)


class Port:
    """The HTTP port of eu-1. `tokens` are the credentials that have reached its routes."""

    def __init__(self, directory):
        self.directory, self.config, self.tokens = directory, configured(directory), []
        self.node = self.config.nodes[0]
        self.address = self.node.host, self.node.http_port
        list(authority.create_missing(directory, self.config, [], 365))

    @contextlib.asynccontextmanager
    async def serving(self, holder="eu-1"):
        """Serve with the certificate of `holder`; without one, in plain HTTP."""

        async def answer(request):
            self.tokens.append(request.headers.get("authorization"))
            return PlainTextResponse(request.url.scheme)

        certificates = holder and node_certificates(self.directory, holder)
        face = HttpFace(*self.address, holder and (lambda: certificates.https))
        serving = asyncio.create_task(face.serve(Starlette(routes=[Route("/{path:path}", answer)])))
        try:
            yield certificates
        finally:
            face.stop()
            await serving
            face.close()

    async def get(self):
        return await asyncio.to_thread(node_http.get, self.node, self.config.security, "/status", 30)

    async def ask(self, path, **tls):
        """Return the status code and the body."""
        reader, writer = await asyncio.open_connection(*self.address, **tls)
        with contextlib.closing(writer):
            claim = b"" if tls else b"X-Forwarded-Proto: https\r\n"  # which must not count as TLS
            writer.write(b"GET %b HTTP/1.0\r\n%b\r\n" % (path, claim))
            head, _, body = (await reader.read()).partition(b"\r\n\r\n")
        return int(head.split()[1]), body

    def browser(self):
        context = ssl.create_default_context(cafile=self.directory / "ca.crt")
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context


@pytest.fixture
def port(tmp_path):
    return Port(tmp_path)


@pytest.mark.parametrize(
    ("security", "error"),
    [("{ https: true }", "https requires security.certificates"), ("{ https: 443 }", "https must be true or false")],
)
def test_a_wrong_setting_is_named(security, error):
    text = "datacenters: { eu: { nats: { url: 'nats://x' }, nodes: [{ name: a, port: 1, http_port: 2 }] } }"
    with pytest.raises(ConfigError, match=error):
        parse(f"{text}\nsecurity: {security}")


def test_a_file_without_https_stays_readable_for_earlier_releases(tmp_path):
    assert "https:" not in dump(configured(tmp_path, https=False))


async def test_a_node_without_its_certificate_does_not_fall_back_to_clear_text(tmp_path):
    with pytest.raises(ConfigError, match="without --insecure"):
        NodeServer(configured(tmp_path), "eu-1", tmp_path)


def test_enabling_https_reissues_the_certificates_of_nodes_once(tmp_path):
    def provision(https):
        return [file.name for file in authority.create_missing(tmp_path, configured(tmp_path, https), ["ann"], 365)]

    provision(False)
    assert [provision(https) for https in (False, True, True)] == [[], ["node.eu-1.crt", "node.eu-2.crt"], []]


@pytest.mark.long
async def test_tools_and_browsers_get_https_and_plain_requests_only_the_probes(port):
    async with port.serving():
        assert await port.get() == b"https"
        assert port.tokens == [f"Bearer {token_in(port.directory)}"]
        for host in ("127.0.0.1", "localhost"):
            assert await port.ask(b"/", ssl=port.browser(), server_hostname=host) == (200, b"https")
        assert [(await port.ask(path))[0] for path in (b"/healthz", b"/readyz")] == [200, 200]
        for path in (b"/", b"/metrics", b"/healthz/../keys"):
            code, body = await port.ask(path)
            assert (code, b"requires HTTPS" in body) == (400, True)
        environment = {**os.environ, "CRDTKV_HTTP_PORT": str(port.node.http_port), "CRDTKV_LISTEN": ""}
        check = await asyncio.create_subprocess_exec(sys.executable, HEALTHCHECK, env=environment)
        assert await check.wait() == 0


@pytest.mark.long
async def test_a_tool_sends_no_token_to_another_node_or_in_clear_text(port):
    for holder, reason in (("eu-2", "belongs to crdtkv://crdtkv/node/eu/eu-2"), (None, "TLS failed")):
        async with port.serving(holder):
            with pytest.raises(ConnectionError, match=reason):
                await port.get()
            assert not any(port.tokens)
            (problem,), _ = await check_ports(port.config, all_parsed({"eu": {"eu-1": {}}}))
            assert problem.startswith("HTTPS of eu-1")
            assert reason in problem


@pytest.mark.long
async def test_a_revoked_certificate_is_refused_and_its_replacement_needs_no_restart(port):
    async with port.serving() as certificates:
        authority.revoke(port.directory, [port.directory / "node.eu-1.crt"])
        with pytest.raises(ConnectionError, match="revoked"):
            await port.get()
        list(authority.create_missing(port.directory, port.config, [], 365))
        certificates.reload()
        assert await port.get() == b"https"


@pytest.mark.long
async def test_a_certificate_of_another_authority_is_refused(port, tmp_path_factory):
    async with port.serving():
        other = authority.create_authority(tmp_path_factory.mktemp("other"), "crdtkv")
        (port.directory / "ca.crt").write_text(other.read_text())
        with pytest.raises(ConnectionError, match="certificate is not accepted"):
            await port.get()


@pytest.mark.long
@pytest.mark.parametrize("sent", [b"", b"\x16\x03"])
async def test_unfinished_handshakes_give_way_to_new_connections(port, monkeypatch, sent):
    monkeypatch.setattr(https_accepting, "HANDSHAKE_S", 3600)
    async with asyncio.timeout(30), port.serving():
        silent = []
        for _ in range(https_accepting.HANDSHAKES_MAX):
            silent.append(await asyncio.open_connection(*port.address))
            silent[-1][1].write(sent)
        assert await port.get() == b"https"
        with contextlib.suppress(ConnectionResetError):
            assert await silent[0][0].read() == b""
        assert not silent[-1][0].at_eof()
    for _, writer in silent:
        writer.close()
    socket.create_server(port.address).close()


@pytest.mark.long
async def test_a_silent_connection_is_closed(port, monkeypatch):
    monkeypatch.setattr(https_accepting, "HANDSHAKE_S", 0.01)
    async with asyncio.timeout(30), port.serving():
        reader, writer = await asyncio.open_connection(*port.address)
        assert await reader.read() == b""
        writer.close()
