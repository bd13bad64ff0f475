"""A gateway with passwords and TLS, in front of a cluster with an access list."""

import asyncio
import hashlib
import shutil
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio
import yaml
from redis.asyncio import Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import AuthenticationError, NoPermissionError

from crdtkv.config.loader import load
from crdtkv.config.selection import only
from crdtkv.local.certificates import with_certificates
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.security import authority
from crdtkv.security.principal import Principal
from tests.integration.conftest import DATACENTERS
from tests.integration.program import run
from tests.integration.redis_gateways import Wire, gateway
from tests.integration.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")
ACCESS = {
    "roles": {
        "shop": [
            {"bucket": "default", "prefix": "user:", "allow": ["read", "write"]},
            {"bucket": "default", "prefix": "feed:", "allow": ["write"]},
        ],
        "events": [{"bucket": "default", "prefix": "__redis__:", "allow": ["read", "write"]}],
    },
    "users": {"web": ["shop"], "chat": ["events"], "bot": ["events"], "former": ["shop"]},
    "denied": ["former"],
}


def write_passwords(file: Path, *users: str) -> Path:
    """Give each user the password `USER-secret`."""
    file.write_text("".join(f"{user} {hashlib.sha256(f'{user}-secret'.encode()).hexdigest()}\n" for user in users))
    return file


class Secured:
    def __init__(self, cluster: LocalCluster, port: int) -> None:
        self.cluster, self.port, self.certificates = cluster, port, cluster.directory / "certs"

    def redis(self, user: str | None, password: str | None = None, protocol: int = 3) -> Redis:
        password = password or (user and f"{user}-secret")
        tls = {"ssl": True, "ssl_ca_certs": str(self.certificates / "ca.crt")}
        login = {"username": user, "password": password, "retry": Retry(NoBackoff(), 0)}
        return Redis(host="127.0.0.1", port=self.port, protocol=protocol, **tls, **login)

    async def wire(self) -> Wire:
        context = ssl.create_default_context(cafile=self.certificates / "ca.crt")
        return Wire(*await asyncio.open_connection("127.0.0.1", self.port, ssl=context))


def tls_options(certificates: Path) -> tuple[str | Path, ...]:
    """The certificate of the NATS server is one for loopback."""
    return "--tls-cert", certificates / "nats.eu.crt", "--tls-key", certificates / "nats.eu.key"


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def secured(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Secured]:
    directory = tmp_path_factory.mktemp("secured")
    config = with_certificates(only(on_free_ports(load(DATACENTERS)), "eu"), directory / "certs")
    for user in ACCESS["users"]:
        authority.issue(directory / "certs", Principal(config.cluster, "client", user), 1)
    (directory / "certs" / "access.yaml").write_text(yaml.safe_dump(ACCESS))
    passwords = write_passwords(directory / "passwords", *ACCESS["users"])
    async with (
        LocalCluster(config, directory) as cluster,
        gateway(cluster, "--passwords", passwords, *tls_options(directory / "certs")) as port,
    ):
        yield Secured(cluster, port)


@pytest.mark.parametrize("protocol", [2, 3])
async def test_a_user_has_the_grants_of_the_access_list(secured: Secured, protocol: int) -> None:
    async with secured.redis("web", protocol=protocol) as web:
        key = f"user:{protocol}"
        assert (await web.set(key, 1, nx=True), await web.incr(key), await web.expire(key, 1000)) == (True, 2, True)
        assert (await web.sadd(f"{key}:s", "m"), await web.set("feed:1", "x", ex=1000)) == (1, True)
        assert sorted([found async for found in web.scan_iter(f"{key}*")]) == [key.encode(), f"{key}:s".encode()]
        assert (len(await web.keys(f"{key}*")), await web.delete(key, f"{key}:s")) == (2, 2)
        for refused in ("SET other x", "GET feed:1", "KEYS *", "SCAN 0", "DBSIZE", "FLUSHDB", "PUBLISH c m"):
            with pytest.raises(NoPermissionError):
                await web.execute_command(*refused.split())


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    ("user", "password"), [(None, None), ("web", "chat-secret"), ("local", "local-secret"), ("former", None)]
)
async def test_nobody_else_gets_in(secured: Secured, user: str | None, password: str | None, protocol: int) -> None:
    async with secured.redis(user, password, protocol) as stranger:
        with pytest.raises(AuthenticationError):
            await stranger.get("user:1")


async def test_a_connection_has_the_rights_of_its_last_login(secured: Secured) -> None:
    wire = await secured.wire()
    for command, begins in (
        ("GET user:0", "NOAUTH"), ("MULTI", "NOAUTH"), ("AUTH web web-secret", "OK"), ("SUBSCRIBE c", "NOPERM"),
        ("AUTH chat wrong", "WRONGPASS"), ("ACL WHOAMI", "web"), ("AUTH chat chat-secret", "OK"),
        ("GET user:0", "NOPERM"), ("PUBLISH c m", "0"), ("RESET", "RESET"), ("PUBLISH c m", "NOAUTH"),
    ):  # fmt: skip
        assert (await wire.ask(*command.encode().split()))[1].startswith(begins.encode()), command
    wire.writer.write(b"*2\r\n$4\r\nECHO\r\n$1000000\r\n" + bytes(70_000))
    assert (await wire.reader.read()).startswith(b"-NOAUTH")
    wire.writer.close()


async def test_a_message_reaches_another_user_of_the_gateway(secured: Secured) -> None:
    wire = await secured.wire()
    await wire.ask(b"AUTH", b"bot", b"bot-secret")
    await wire.ask(b"SUBSCRIBE", b"room")
    async with secured.redis("chat") as chat, asyncio.timeout(PATIENCE_S):
        assert [await chat.publish("room", text) for text in "ab"] == [1, 1]
        assert [(await wire.reply())[1][2][1] for _ in "ab"] == [b"a", b"b"]
    wire.writer.close()


async def test_a_removed_password_stops_working_without_a_restart(secured: Secured) -> None:
    file, wire = secured.cluster.directory / "passwords", await secured.wire()
    assert await wire.ask(b"AUTH", b"web", b"web-secret") == ("+", b"OK")
    try:
        write_passwords(file, "chat")
        assert (await wire.ask(b"AUTH", b"web", b"web-secret"))[1].startswith(b"WRONGPASS")
    finally:
        write_passwords(file, *ACCESS["users"])
        wire.writer.close()


async def test_tls_is_required_and_so_is_a_certificate_if_asked_for(secured: Secured, tmp_path: Path) -> None:
    certificates = secured.certificates
    options = "--passwords", write_passwords(tmp_path / "passwords", "web"), "--tls-ca", certificates / "ca.crt"
    without, having = (ssl.create_default_context(cafile=certificates / "ca.crt") for _ in range(2))
    having.load_cert_chain(certificates / "client.web.crt", certificates / "client.web.key")

    async def is_answered(context: ssl.SSLContext | None) -> bool:
        try:
            wire = Wire(*await asyncio.open_connection("127.0.0.1", port, ssl=context))
            return await wire.ask(b"QUIT") == ("+", b"OK")
        except (OSError, asyncio.IncompleteReadError):
            return False

    async with gateway(secured.cluster, *options, *tls_options(certificates)) as port:
        assert [await is_answered(context) for context in (None, without, having)] == [False, False, True]


async def test_a_revoked_certificate_loses_its_connection_and_gets_no_other(secured: Secured, tmp_path: Path) -> None:
    certificates, own = secured.certificates, tmp_path / "clients"
    shutil.copytree(certificates, own)

    async def wire_of(user: str) -> Wire:
        context = ssl.create_default_context(cafile=own / "ca.crt")
        context.load_cert_chain(own / f"client.{user}.crt", own / f"client.{user}.key")
        return Wire(*await asyncio.open_connection("127.0.0.1", port, ssl=context))

    async def is_answered(user: str, wire: Wire | None = None) -> bool:
        try:
            return bool(await (wire or await wire_of(user)).ask(b"PING" if wire else b"QUIT"))
        except (ConnectionError, ssl.SSLError, asyncio.IncompleteReadError):
            return False

    options = "--passwords", write_passwords(tmp_path / "passwords", "web"), "--tls-ca", own / "ca.crt"
    async with gateway(secured.cluster, *options, *tls_options(certificates)) as port:
        wire = await wire_of("bot")
        assert await wire.ask(b"AUTH", b"web", b"web-secret") == ("+", b"OK")
        authority.revoke(own, [own / "client.bot.crt"])
        await eventually(lambda: is_answered("bot", wire), lambda answered: not answered)
        assert (await is_answered("bot"), await is_answered("web")) == (False, True)


async def test_wrong_files_are_reported_at_the_start(secured: Secured, tmp_path: Path) -> None:
    (tmp_path / "plain").write_text("web web-secret\n")
    for options, complaint in (
        (("--passwords", tmp_path / "plain"), "line 1: must be a user name and the SHA-256 digest"),
        (("--passwords", write_passwords(tmp_path / "unknown", "nobody")), "no certificate for 'nobody'"),
        (("--passwords", write_passwords(tmp_path / "named", "web"), "-c", DATACENTERS), "has no access list"),
        (("--tls-cert", tmp_path / "plain"), "cannot be used for TLS"),
        (("--tls-ca", tmp_path / "plain"), "require --tls-cert"),
    ):
        assert complaint in (await run("redis", *options, cwd=secured.cluster.directory)).complaint


async def test_a_script_has_the_grants_of_its_caller(secured: Secured) -> None:
    async with secured.redis("web") as web:
        assert await web.eval("return redis.call('INCR', ARGV[1])", 0, "user:script") == 1
        for key in ("other", "feed:1"):
            with pytest.raises(NoPermissionError):
                await web.eval("return pcall(redis.call, 'SET', ARGV[1], 'x')", 0, key)
        assert await web.delete("user:script") == 1
