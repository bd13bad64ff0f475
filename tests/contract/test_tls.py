"""Certificates, and links that use them, over real TLS on loopback."""

import asyncio
import os
import shutil
import ssl
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from crdtkv.config.loader import load, load_access
from crdtkv.errors import ConfigError
from crdtkv.links.dialer import connect
from crdtkv.links.link import TLS_PIECE_BYTES, Link
from crdtkv.links.room import Room
from crdtkv.security import authority
from crdtkv.security.certificates import AUTHORITIES, Certificates, node_certificates, token_in
from crdtkv.security.issued import issued_in
from crdtkv.security.principal import Principal
from crdtkv.server.client_links import HALF_OPEN_MAX
from crdtkv.server.tls_accepting import TlsAccepting
from crdtkv.wire.client_messages import EntriesReply
from crdtkv.wire.messages import Hello

from .link_ends import Owner, Raw

NODE = Principal("shop", "node", "eu-1", "eu")
WEB = Principal("shop", "client", "web")
HELLO = Hello("shop", "eu", "node", "eu-1")


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    authority.create_authority(tmp_path / "certs", "shop")
    for principal in (NODE, WEB):
        authority.issue(tmp_path / "certs", principal, 1)
    return tmp_path / "certs"


class Listening:
    """A node that listens with its certificate."""

    def __init__(self, certificates: Certificates) -> None:
        self.certificates = certificates
        self.owner = Owner()
        self.room = Room(16_000_000)

    async def __aenter__(self) -> "Listening":
        accepting = TlsAccepting(self.certificates, lambda: Link(self.owner, HELLO, lambda: 1, self.room))
        self._server = await asyncio.get_running_loop().create_server(accepting, "127.0.0.1")
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()

    async def greet(self, certificates: Certificates | None, hello: Hello | None = None) -> tuple[Owner, Link | None]:
        """Connect, and wait until the other side has greeted, or the link has ended."""
        owner = Owner()
        said = hello or Hello("shop", "", "client", "python-1")
        try:
            link = await connect(lambda: Link(owner, said, lambda: 1), "127.0.0.1", self.port, certificates)
        except ssl.SSLError as error:
            owner.reasons.append(str(error))
            return owner, None
        await owner.until(lambda _: bool(owner.greetings or owner.reasons))
        return owner, link


@pytest.fixture
async def node(directory: Path) -> AsyncIterator[Listening]:
    async with Listening(node_certificates(directory, "eu-1")) as node:
        yield node


async def test_both_sides_know_each_other_before_any_request(directory: Path, node: Listening) -> None:
    owner, link = await node.greet(Certificates.of_user(directory))
    assert link is not None
    assert (link.principal, owner.greetings) == (NODE, [HELLO._replace(clock_ms=owner.greetings[0].clock_ms)])
    await node.owner.until(lambda _: bool(node.owner.greetings))
    assert [link.principal for link in node.owner.links] == [WEB]
    link.close("done")


async def test_without_a_certificate_nobody_gets_in(node: Listening) -> None:
    await node.greet(None)
    assert node.owner.greetings == []


async def test_a_certificate_of_another_authority_is_refused(node: Listening, tmp_path: Path) -> None:
    authority.create_authority(tmp_path / "other", "shop")
    authority.issue(tmp_path / "other", WEB, 1)
    owner, _ = await node.greet(Certificates.of_user(tmp_path / "other"))
    assert owner.reasons
    # Neither does the node accept it from a client that accepts the node.
    (tmp_path / "other" / AUTHORITIES).write_text(
        (tmp_path / "other" / AUTHORITIES).read_text() + (node.certificates.directory / AUTHORITIES).read_text()
    )
    owner, _ = await node.greet(Certificates.of_user(tmp_path / "other"))
    assert owner.reasons
    assert node.owner.greetings == []


async def test_a_client_cannot_speak_as_a_node(directory: Path, node: Listening) -> None:
    await node.greet(Certificates.of_user(directory), Hello("shop", "eu", "node", "eu-2"))
    await node.owner.until(lambda _: bool(node.owner.reasons))
    assert ", not to node 'eu-2'" in node.owner.reasons[0]
    assert node.owner.greetings == []


async def test_new_files_are_used_for_new_links_and_open_ones_stay(directory: Path, node: Listening) -> None:
    before, link = await node.greet(Certificates.of_user(directory))
    running = Certificates.of_user(directory)
    shutil.copytree(directory, directory.parent / "earlier")
    earlier = Certificates.of_user(directory.parent / "earlier")
    authority.create_authority(directory, "shop", renew=True)
    for principal in (NODE, WEB):
        authority.issue(directory, principal, 1, overwrite=True)
    assert node.certificates.reload()
    assert not node.certificates.reload()
    renewed = Certificates.of_user(directory)
    assert (await node.greet(renewed))[0].greetings
    newest, _, _ = (directory / AUTHORITIES).read_text().partition("-----END CERTIFICATE-----\n")
    (directory / AUTHORITIES).write_text(f"{newest}-----END CERTIFICATE-----\n")
    assert node.certificates.reload()
    assert (await node.greet(renewed))[0].greetings
    assert not (await node.greet(earlier))[0].greetings, "its authority is not trusted any more"
    assert (await node.greet(running))[0].greetings, "a program that runs for long takes the new files"
    assert link is not None
    assert (link.is_open, before.reasons) == (True, [])


def test_files_that_are_wrong_leave_those_before_in_use(directory: Path) -> None:
    certificates = node_certificates(directory, "eu-1")
    expires_s, client = certificates.expires_s, certificates.client
    (directory / "node.eu-1.crt").write_text("nothing")
    with pytest.raises(ConfigError, match="cannot be used"):
        certificates.reload()
    assert (certificates.expires_s, certificates.client) == (expires_s, client)


def test_the_end_of_a_certificate_is_known(directory: Path) -> None:
    assert abs(node_certificates(directory, "eu-1").expires_s - time.time() - 86_400) < 60


def test_an_expired_certificate_is_named(directory: Path, caplog) -> None:
    authority.issue(directory, NODE, -0.01, overwrite=True)
    with pytest.raises(ConfigError, match="expired"):
        node_certificates(directory, "eu-1")
    assert caplog.records == [], "no peer was rejected"


def test_a_certificate_of_another_node_is_refused(directory: Path) -> None:
    for end in ("crt", "key"):
        (directory / f"node.eu-1.{end}").rename(directory / f"node.eu-2.{end}")
    with pytest.raises(ConfigError, match="belongs to crdtkv://shop/node/eu/eu-1"):
        node_certificates(directory, "eu-2")


def test_the_user_is_chosen(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert Certificates.of_user(directory).principal == WEB
    authority.issue(directory, Principal("shop", "operator", "ann"), 1)
    with pytest.raises(ConfigError, match="operator ann, client web: choose a user"):
        Certificates.of_user(directory)
    monkeypatch.setenv("CRDTKV_USER", "ann")
    assert Certificates.of_user(directory).principal.name == "ann"
    assert Certificates.of_user(directory, "web").principal == WEB
    with pytest.raises(ConfigError, match="no certificate for 'bob'"):
        Certificates.of_user(directory, "bob")


def test_all_files_are_for_their_owner_and_nothing_is_overwritten(directory: Path) -> None:
    assert {os.stat(file).st_mode & 0o777 for file in directory.iterdir()} == {0o600}
    assert token_in(directory)
    for again in (
        lambda: authority.issue(directory, NODE, 1),
        lambda: authority.create_authority(directory, "shop"),
    ):
        with pytest.raises(ConfigError, match=r"--overwrite|--renew"):
            again()
    assert [one.principal for one in issued_in(directory)] == [None, WEB, NODE]


async def test_silent_connections_keep_nobody_out(node: Listening, directory: Path) -> None:
    silent = [await asyncio.open_connection("127.0.0.1", node.port) for _ in range(HALF_OPEN_MAX + 3)]
    for reader, _ in silent[:3]:
        assert await reader.read() == b"", "the oldest have given way"
    assert (await node.greet(Certificates.of_user(directory)))[0].greetings
    for _, writer in silent:
        writer.close()


async def test_of_many_silent_connections_at_once_all_but_the_last_are_closed(node: Listening) -> None:
    silent: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []
    for _ in range(6):
        at_once = (asyncio.open_connection("127.0.0.1", node.port) for _ in range(HALF_OPEN_MAX // 2))
        silent += await asyncio.gather(*at_once)
    given_up = (reader.read() for reader, _ in silent)
    # Those that stay are closed after five seconds.
    done, waiting = await asyncio.wait([asyncio.ensure_future(reading) for reading in given_up], timeout=3)
    assert (len(done), len(waiting)) == (2 * HALF_OPEN_MAX, HALF_OPEN_MAX)
    for _, writer in silent:
        writer.close()
    await asyncio.wait(waiting)


def _loops() -> list[Callable[[], asyncio.AbstractEventLoop]]:
    try:
        import uvloop
    except ImportError:
        return [asyncio.new_event_loop]
    return [asyncio.new_event_loop, uvloop.new_event_loop]


@pytest.mark.parametrize("new_loop", _loops(), ids=lambda new_loop: new_loop.__module__)
def test_every_handshake_is_heard(directory: Path, new_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    """A node on uvloop lost what a client had sent before the node began the handshake: one client in five waited."""

    async def main() -> None:
        async with Listening(node_certificates(directory, "eu-1")) as node:
            user = Certificates.of_user(directory)
            for _ in range(5):
                greeted = await asyncio.gather(*(node.greet(user) for _ in range(20)))
                for owner, link in greeted:
                    assert link is not None
                    assert owner.greetings
                    link.close("done")

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())


@pytest.mark.parametrize("new_loop", _loops(), ids=lambda new_loop: new_loop.__module__)
@pytest.mark.parametrize("reason", ["expired", "revoked", "unknown ca"])
def test_both_sides_report_why_a_certificate_is_refused(directory: Path, reason, new_loop, caplog) -> None:
    own = shutil.copytree(directory, directory.parent / "own")
    if reason == "unknown ca":
        authority.create_authority(own, "shop", renew=True)
        authority.issue(own, WEB, 1, overwrite=True)
    user = Certificates.of_user(own)
    if reason == "revoked":
        authority.revoke(directory, [directory / "client.web.crt"])
    if reason == "expired":  # as if it had expired since the program loaded it
        file = authority.issue(directory, WEB, -0.01, overwrite=True)
        user.client.load_cert_chain(file, file.with_suffix(".key"))

    async def main() -> None:
        async with Listening(node_certificates(directory, "eu-1")) as node:
            for _ in range(10):
                owner, _ = await node.greet(user)
                assert owner.reasons[0].startswith("protocol error: TLS: the peer rejects this certificate")
                assert owner.reasons[0].endswith(reason)
            assert node.owner.greetings == []

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())
    logged = [record.getMessage() for record in caplog.records if record.name == "crdtkv.security"]
    if reason == "revoked":
        assert [line.startswith("rejected the revoked certificate") for line in logged] == [True]
    else:
        why = "certificate has expired" if reason == "expired" else "signed certificate in certificate chain"
        assert [line.startswith("rejected the certificate of 127.0.0.1: ") for line in logged] == [True] * 10
        assert logged[0].endswith(why)


async def test_what_a_client_does_not_read_is_counted(node: Listening, directory: Path) -> None:
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", node.port, ssl=Certificates.of_user(directory).client, limit=1000
    )
    raw = Raw(reader, writer)
    raw.greet()
    await node.owner.until(lambda owner: bool(owner.links))
    (link,) = node.owner.links
    # The kernel takes the first megabytes, as many as it likes.
    while not node.room.held_bytes:
        link.send([EntriesReply(0, [bytes(1_000_000)])])
    before = node.room.held_bytes
    link.send([EntriesReply(0, [bytes(5_000_000)])])
    assert node.room.held_bytes - before >= 5_000_000 - 2 * TLS_PIECE_BYTES
    raw.close()


def test_a_denied_operator_is_no_user_of_nats(directory: Path) -> None:
    config = load(Path(__file__).parents[2] / "datacenters.yaml")
    for name in ("ann", "old"):
        authority.issue(directory, Principal("shop", "operator", name), 1)
    (directory / "access.yaml").write_text("denied: [old]")
    users = authority.provision(directory, config, "eu", 1).read_text()
    assert "crdtkv://shop/operator/ann" in users
    assert "crdtkv://shop/operator/old" not in users


@pytest.mark.parametrize(
    "text", ['limits: {connections: !!int ""}', "limits: !!bool maybe", "users: {web: [nobody]}", "roles: 7", "- 1", ""]
)
def test_an_odd_access_list_is_an_error_of_the_configuration(tmp_path: Path, text: str) -> None:
    (tmp_path / "access.yaml").write_text(text)
    with pytest.raises(ConfigError, match=r"access\.yaml"):
        load_access(tmp_path / "access.yaml")
