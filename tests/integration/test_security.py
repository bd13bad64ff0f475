"""A cluster with TLS: users may do what the access list says, and certificates are exchanged while it runs."""

import asyncio
import base64
import json
import signal
import urllib.error
import urllib.request
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio
import yaml

import crdtkv
from crdtkv import Client, Forbidden, WriteTimeout
from crdtkv.cli.observe.doctor import expiring_users
from crdtkv.config.loader import load
from crdtkv.local.certificates import USER, with_certificates
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.security import authority
from crdtkv.security.certificates import token_in
from crdtkv.security.principal import NATS, NODE, Principal
from tests.unit.admin.snapshots import all_parsed

from .conftest import DATACENTERS, addresses
from .load import Load
from .program import run
from .waiting import eventually

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.long]

ROLES = {
    "shop": [
        {"bucket": "default", "prefix": "user:", "allow": ["read", "write"]},
        {"bucket": "default", "prefix": "feed:", "allow": ["write"]},
    ]
}


class Secure:
    """A cluster with TLS, and its certificates."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.certificates = cluster.directory / "certs"
        self.addresses = addresses(cluster.config, "eu")

    def connect(self, user: str) -> crdtkv.client.connecting.Connecting:
        return crdtkv.connect(*self.addresses, failover=False, certificates=self.certificates, user=user)

    def allow(self, **fields: object) -> None:
        """Write the access list."""
        (self.certificates / "access.yaml").write_text(yaml.safe_dump({"roles": ROLES, **fields}))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def secure(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Secure]:
    directory = tmp_path_factory.mktemp("secure")
    config = on_free_ports(load(DATACENTERS))
    async with LocalCluster(with_certificates(config, directory / "certs"), directory) as cluster:
        secure = Secure(cluster)
        authority.issue(secure.certificates, Principal(config.cluster, "client", "web"), 1)
        yield secure


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def operator(secure: Secure) -> AsyncIterator[Client]:
    async with secure.connect(USER) as kv:
        yield kv


async def every_node_allows(kv: Client) -> None:
    """Wait until all nodes have read an access list that allows the keys of users."""

    async def is_allowed() -> bool:
        try:
            # An increment goes to the first replica of its key, so these reach all nodes; a scan may ask only one.
            for number in range(64):
                await kv.counter(f"feed:probe-{number}").increment()
            await kv.put("user:1", 1)
        except (Forbidden, WriteTimeout):  # the outcome is unknown if one node allows a write and another its retry
            return False
        return True

    await eventually(is_allowed, bool)


async def test_a_user_may_do_what_is_granted_and_nothing_else(secure: Secure, operator: Client) -> None:
    await operator.put("order:1", "for others")
    secure.allow(users={"web": ["shop"]})
    async with secure.connect("web") as kv:
        await every_node_allows(kv)
        assert [key async for key, _ in kv.scan("user:")] == ["user:1"]
        for act in (lambda: kv.get("order:1"), lambda: kv.put("order:1", 2), lambda: kv.bucket("carts").get("user:1")):
            with pytest.raises(Forbidden, match=r"grant it in access\.yaml"):
                await act()
        with pytest.raises(Forbidden):
            _ = [key async for key, _ in kv.scan()]
        with pytest.raises(Forbidden, match="only an operator"):
            await kv.change_ring("leave", "eu-1")
    assert await operator.get("order:1") == "for others"


async def test_a_range_passes_if_it_lies_inside_a_granted_prefix(secure: Secure, operator: Client) -> None:
    secure.allow(users={"web": ["shop"]})
    async with secure.connect("web") as kv:
        await every_node_allows(kv)
        assert await kv.ping() > 0
        for inside in (
            kv.range_keys("user:", "user;"),
            kv.range_keys("user:0", "user:2", reverse=True),
            kv.range_keys(end="user:2", after="user:0"),
        ):
            assert [key async for key in inside] == ["user:1"]
        assert [key async for key in kv.range_keys("user:0", "user:2", after="zebra")] == []
        for start, end in (("user:", None), (None, "user:2"), ("user", "user:2"), ("user:", "user;0")):
            with pytest.raises(Forbidden):
                _ = [key async for key in kv.range_keys(start, end)]


async def test_a_write_only_user_learns_no_value(secure: Secure, operator: Client) -> None:
    await operator.counter("feed:hits").increment(4242)
    secure.allow(users={"web": ["shop"]})
    async with secure.connect("web") as kv:
        await every_node_allows(kv)
        assert await kv.counter("feed:hits").increment(1) is None
        assert await kv.counter("user:hits").increment(7) == 7


async def test_operators_see_a_users_ending_certificate(secure: Secure, operator: Client):
    secure.allow(users={"web": ["shop"]})
    async with secure.connect("web") as kv:
        await every_node_allows(kv)
        (line,) = expiring_users(all_parsed({"eu": await operator.status()}))
        assert "/client/web expires on" in line


async def test_the_audit_log_has_what_operators_change_and_what_is_forbidden(secure: Secure, operator: Client) -> None:
    await operator.put("order:audited", 1)
    await operator.repair(0)
    await operator.backups("list")
    secure.allow(users={"web": ["shop"]})
    async with secure.connect("web") as kv:
        await every_node_allows(kv)
        with pytest.raises(Forbidden):
            await kv.get("order:audited")

    async def audited() -> dict[tuple[str, str], str]:
        lines = "".join(node.log_file.read_text() for node in secure.cluster.nodes.values()).splitlines()
        told = [json.loads(line[line.index("{") :]) for line in lines if '"action": ' in line]
        assert "order:audited" not in str(told)
        return {(one["user"].rpartition("/")[2], one["action"]): one["outcome"] for one in told}

    wanted = {(USER, "RepairRequest"): "allowed", (USER, "BackupRequest"): "allowed", ("web", "read"): "forbidden"}
    await eventually(audited, lambda found: wanted.items() <= found.items())


async def test_links_of_a_denied_user_are_closed_and_he_does_not_get_in_again(secure: Secure) -> None:
    secure.allow(users={"web": ["shop"]})
    async with secure.connect("web") as kv:
        await every_node_allows(kv)
        secure.allow(users={"web": ["shop"]}, denied=["web"])

        async def is_out(**level: str) -> bool:
            try:
                await kv.put("user:1", 2, timeout=1, **level)
            except crdtkv.CrdtkvError as error:
                return isinstance(error, Forbidden)
            return False

        await eventually(is_out, bool)
        await eventually(lambda: is_out(consistency="LINEARIZABLE"), bool)
    with pytest.raises(Forbidden, match="certificate is no longer accepted"):
        await secure.connect("web")
    secure.allow()


async def test_all_certificates_are_exchanged_under_load_and_no_request_fails(secure: Secure, operator: Client) -> None:
    config, directory = secure.cluster.config, secure.certificates
    loaded = {name: child.log_file.read_text().count("loaded new") for name, child in secure.cluster.nodes.items()}

    async def exchanged(times: int) -> None:
        """Wait until every node has loaded its new files."""
        for name, child in secure.cluster.nodes.items():
            log = child.log_file
            wanted = loaded[name] + times
            await eventually(
                lambda log=log: asyncio.to_thread(log.read_text),  # type: ignore[misc]
                lambda text, wanted=wanted: text.count("loaded new") >= wanted,  # type: ignore[misc]
            )

    async with Load(operator, workers=4) as writes:
        authority.create_authority(directory, config.cluster, renew=True)
        await exchanged(1)
        for name in secure.cluster.nodes:
            authority.issue(directory, Principal(config.cluster, NODE, name, name[:2]), 1, overwrite=True)
        for name, server in secure.cluster.nats.items():
            authority.issue(directory, Principal(config.cluster, NATS, name), 1, overwrite=True)
            server.process.send_signal(signal.SIGHUP)
        authority.issue(directory, Principal(config.cluster, "operator", USER), 1, overwrite=True)
        await exchanged(2)
        file = directory / "ca.crt"
        newest, end, _ = file.read_text().partition("-----END CERTIFICATE-----\n")
        file.write_text(newest + end)
        await exchanged(3)
        async with secure.connect(USER) as renewed:
            await renewed.put("renewed", 1)
            await eventually(renewed.status, lambda nodes: all(nodes.values()))
        await writes.more(50)
        for server in secure.cluster.nats.values():
            await server.stop()
            await server.start()  # it trusts the new authority only, and all nodes connect again

        async def is_everywhere() -> bool:
            try:
                await operator.put("after the exchange", 1, consistency=crdtkv.EACH_QUORUM)
            except (crdtkv.Unavailable, crdtkv.WriteTimeout):
                return False
            return True

        await eventually(is_everywhere, bool)
    assert writes.refused == {}
    await writes.assert_kept(operator)


async def test_without_a_certificate_nothing_is_read(secure: Secure) -> None:
    with pytest.raises(crdtkv.NoNodeReachable):
        await crdtkv.connect(*secure.addresses, timeout=1)


async def test_details_over_http_are_for_this_machine_and_those_with_the_token(secure: Secure) -> None:
    port = secure.cluster.config.datacenters["eu"].nodes[0].http_port

    async def status_of(page: str, **headers: str) -> int:
        request = urllib.request.Request(f"http://127.0.0.1:{port}{page}", headers=headers)
        try:
            answer = await asyncio.to_thread(urllib.request.urlopen, request, timeout=5)
        except urllib.error.HTTPError as error:
            return error.code
        with answer:
            return int(answer.status)

    for page in ("/healthz", "/readyz"):
        assert await status_of(page, Host="shop.example") == 200
    for page in ("/status", "/metrics", "/", "/cluster"):
        assert await status_of(page) == 200
        assert await status_of(page, Host="shop.example") == 401, "a browser here, sent by another site"
        assert await status_of(page, Host="shop.example", Authorization="Bearer wrong") == 401
        token = token_in(secure.certificates)
        assert await status_of(page, Host="shop.example", Authorization=f"Bearer {token}") == 200
        password = base64.b64encode(f"ann:{token}".encode()).decode()
        assert await status_of(page, Host="shop.example", Authorization=f"Basic {password}") == 200, "a browser"
        assert await status_of(page, Host="shop.example", Authorization="Basic !") == 401
    own = (secure.certificates / f"operator.{USER}.token").read_text().strip()
    assert await status_of("/key?key=k", Authorization=f"Bearer {own}") == 200
    assert await status_of("/key?key=k", Authorization=f"Bearer {token}") == 401


async def test_the_program_uses_the_certificates_of_the_configuration(secure: Secure, tmp_path: Path) -> None:
    config = secure.cluster.directory / "datacenters.yaml"
    told = await run("status", "--json", "--config", config, cwd=tmp_path)
    assert "choose a user (CRDTKV_USER)" in told.complaint
    for file in secure.certificates.glob("client.web.*"):
        file.unlink()
    told = await run("status", "--json", "--config", config, cwd=tmp_path)
    assert (told.code, len(json.loads(told.out)["eu"])) == (0, 3), told
    listed = await run("cert", "list", "--config", config, cwd=tmp_path)
    assert "crdtkv://shop/node/eu/eu-1" in listed.out
