"""NATS as operators run it: clusters, accounts with limits, credentials, and mistakes that are corrected later."""

import asyncio
import contextlib
import shutil
import socket

import pytest

import crdtkv
from crdtkv.bus.connection import Connection
from crdtkv.bus.inspection import stream_of
from crdtkv.config.loader import dump
from crdtkv.config.model import NatsConfig
from crdtkv.errors import BusError
from crdtkv.local.machines import with_nodes
from crdtkv.local.nats_server import NatsServer
from crdtkv.local.ports import free_ports
from crdtkv.local.processes import Child, crdtkv_command
from crdtkv.node.kernel.effects import Proposal
from crdtkv.ring.peers import with_peer, without_peer
from crdtkv.ring.topology import Topology
from tests.integration import program
from tests.integration.waiting import eventually, nothing_lags

from .nats_setups import BUCKET, STREAM, Buses, Server, config_of, jetstream, jwt_login, nkey_login, responds, until

ACCOUNT = "accounts { KV { users: [{user: kv, password: pw}], %s } }\nno_auth_user: kv"
USER = "authorization { users: [{user: kv, %s}] }"


class Site(contextlib.AsyncExitStack):
    """Starts things in one directory, and stops them on exit."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory

    async def server(self, *settings, name="eu"):
        server = Server(self.directory, name)
        server.configure(*settings)
        self.push_async_callback(server.kill)
        await server.start()
        await server.healthy()
        return server

    async def buses(self, server, geo=None, **nats):
        buses = Buses(config_of({"url": server.url, "monitor_url": server.monitor_url, **nats}, geo=geo or {}))
        self.push_async_callback(buses.close)
        await buses.start()
        return buses

    async def node(self, config, name):
        file = self.directory / f"{name}.yaml"
        file.write_text(dump(config))
        flags = [] if config.security.certificates else ["--insecure"]
        command = crdtkv_command("node", name, *flags, "--config", file, "--data", self.directory / name)
        node = Child(name, command, self.directory / f"{name}.log")
        self.push_async_callback(node.kill)
        await node.start()
        return node


@pytest.fixture
async def site(tmp_path):
    async with Site(tmp_path) as site:
        yield site


async def test_a_data_center_learns_of_its_removal_and_addition_before_the_routine_look(site, monkeypatch):
    monkeypatch.setattr("crdtkv.bus.remote.DOCUMENT_EVERY_S", 3600)
    monkeypatch.setattr("crdtkv.bus.remote.STARTING_EVERY_S", 3600)
    buses = await site.buses(await site.server())
    first = await until(lambda: buses.document)
    removed = without_peer(first, "us")
    added = with_peer(removed, buses.config.description_of("us", "eu"))
    await buses.home.topology.propose(Proposal(first, removed))
    buses.home.follow_peers([], ["us"])
    await until(lambda: buses.document == removed)
    await buses.home.topology.propose(Proposal(removed, added))
    buses.home.follow_peers(["us"], [])
    await until(lambda: buses.document == added)
    await buses.assert_delivers()


async def test_replication_continues_when_the_leader_of_three_servers_is_killed(site):
    ports = free_ports(3)
    routes = ", ".join(f'"nats://127.0.0.1:{port}"' for port in ports)
    cluster = "cluster { name: eu, listen: 127.0.0.1:%d, routes: [%s] }"
    servers = await asyncio.gather(*(site.server(cluster % (port, routes), name=f"n{port}") for port in ports))
    nats = {"url": [one.url for one in servers], "monitor_url": [one.monitor_url for one in servers]}
    config = config_of(nats, {"url": (await site.server(name="us")).url})
    for node in config.nodes:
        await site.node(config, node.name)
    await until(lambda: all(responds(f"http://127.0.0.1:{node.http_port}/readyz") for node in config.nodes))
    eu, us = [await site.enter_async_context(crdtkv.connect(config, datacenter=dc)) for dc in ("eu", "us")]
    await eu.put("before", 1)
    await nothing_lags(eu, us)
    async with jetstream(config) as js:
        stream, bucket = await js.stream_info(STREAM), await js.stream_info(BUCKET)
        await eventually(  # like an archiver's, this consumer is lost with its server
            lambda: js.add_consumer(STREAM, num_replicas=1, inactive_threshold=600),
            lambda consumer: consumer.cluster.leader == stream.cluster.leader,
        )
    assert (stream.config.num_replicas, bucket.config.num_replicas) == (3, 3)

    await next(one for one in servers if one.name == stream.cluster.leader).kill()
    assert [one.datacenter for one in (await stream_of(config, "eu")).consumers] == ["us"]
    await eu.put("from eu", 2)
    await us.put("from us", 3)
    await nothing_lags(eu, us)
    assert (await us.get("before"), await us.get("from eu"), await eu.get("from us")) == (1, 2, 3)
    async with jetstream(config) as js:
        assert (await js.stream_info(STREAM)).state.last_seq > stream.state.last_seq


async def test_both_ends_name_a_rejected_login_and_reconnect_after_it(site):
    server = await site.server(USER % "password: secret")
    buses = await site.buses(server, url=server.url.replace("//", "//kv:secret@"))
    await buses.assert_delivers()
    server.configure(USER % "password: typo")
    for read in (lambda: buses.state, lambda: buses.remote.problem):
        assert "secret" not in await until(read, lambda text: "rejected the credentials" in text)
    server.configure(USER % "password: secret")
    await buses.assert_delivers()
    assert buses.remote.problem == ""


async def test_a_denied_acknowledgment_is_named(site):
    server = await site.server(USER % 'password: pw, permissions: {publish: {deny: "$JS.ACK.>"}}')
    buses = await site.buses(server, url=server.url.replace("//", "//kv:pw@"))
    await buses.assert_delivers()
    assert 'permissions violation for publish to "$js.ack.' in (await until(lambda: buses.remote.problem)).lower()


async def test_stream_consumer_and_pulls_adapt_to_limits(site):
    server = await site.server(
        ACCOUNT % "jetstream: {max_file: 256MB, max_bytes_required: true, max_ack_pending: 100}",
        'sync_interval: always\nlimits { duplicate_window: "60s", max_request_batch: 5 }',
    )
    buses = await site.buses(server)
    for _ in range(12):
        await buses.assert_delivers()
    (warning,) = await until(lambda: buses.home.warnings)
    assert warning.startswith(f"{STREAM} is limited to 128 MiB instead of geo.stream_max_mib")


@pytest.mark.parametrize(
    ("account", "reason"),
    [
        ("jetstream: enabled, limits: {max_payload: 256KB}", "max_payload is 262144"),
        ("jetstream: {max_file: 1MB}", "insufficient storage"),
        ("jetstream: disabled", "not enabled"),
    ],
)
async def test_an_unusable_account_ends_the_first_start_with_the_reason(site, account, reason):
    with pytest.raises(BusError, match=reason):
        await site.buses(await site.server(ACCOUNT % account))


async def test_a_server_that_returns_with_unsafe_settings_is_reported_and_used(site):
    server = await site.server()
    buses = await site.buses(server)
    await buses.assert_delivers()
    await server.stop()
    server.configure(jetstream="")
    await server.start()
    await until(lambda: buses.home.warnings, lambda texts: "sync_interval" in "".join(texts))
    await buses.assert_delivers()


async def test_a_changed_size_reaches_the_existing_stream(site):
    server = await site.server()
    await (await site.buses(server, geo={"stream_max_mib": 64})).close()
    buses = await site.buses(server, geo={"stream_max_mib": 256})
    async with jetstream(buses.config) as js:
        await eventually(lambda: js.stream_info(STREAM), lambda info: info.config.max_bytes == 256 << 20)


@pytest.mark.parametrize("login", [jwt_login, nkey_login])
async def test_a_credentials_file_logs_in(site, login):
    settings, credentials = login()
    server, file = await site.server(settings), site.directory / "eu.creds"
    for text, reason in (("", "found no seed"), (login()[1], "rejected the credentials")):
        file.write_text(text)
        with pytest.raises(BusError, match=reason):
            await Connection(server.url, "test", credentials=str(file)).open()
    file.write_text(credentials, newline="\r\n")
    await (await site.buses(server, credentials=str(file))).assert_delivers()


async def test_a_proxy_in_the_environment_is_ignored(site, monkeypatch):
    server = await site.server()
    monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{free_ports(1)[0]}")
    monkeypatch.setenv("no_proxy", "")
    await (await site.buses(server)).assert_delivers()


async def test_a_node_waiting_to_join_restores_a_wiped_bucket_without_adding_itself(site):
    server = await site.server()
    buses = await site.buses(server)
    await buses.close()
    node = await site.node(with_nodes(buses.config, 2), "eu-2")
    await until(node.log_file.read_text, lambda text: "crdtkv join" in text)
    await server.kill()
    shutil.rmtree(server.store)
    await server.start()
    await until(node.log_file.read_text, lambda text: "wrote the topology document" in text)
    async with jetstream(buses.config) as js:
        entry = await (await js.key_value(BUCKET.removeprefix("KV_"))).get("topology")
    assert [one.name for one in Topology.from_json(entry.value).nodes] == ["eu-1"]


async def test_a_local_server_listens_on_ipv6(site):
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6 loopback address")
    port, monitor = free_ports(2)
    nats = NatsConfig(url=f"nats://[::1]:{port}", monitor_url=f"http://[::1]:{monitor}")
    server = NatsServer("eu", nats, site.directory / "eu")
    site.push_async_callback(server.stop)
    await server.start()
    await (await site.buses(nats)).assert_delivers()


async def test_doctor_names_each_cause_and_top_names_a_refusal(site):
    server, certificates = Server(site.directory, "eu"), site.directory / "certs"
    config = config_of({"url": server.url}, security={"certificates": str(certificates)})
    (site.directory / "datacenters.yaml").write_text(dump(config))

    async def run(*words):
        return await program.run(*words, cwd=site.directory)

    assert (await run("provision", "--operator", "ann")).code == 0
    assert (await run("cert", "create-node", "eu-1", "--overwrite", "--days", "0.5")).code == 0
    server.configure("include certs/nats.eu.conf", "max_file_store: 40MB")
    site.push_async_callback(server.kill)
    await server.start()
    node = await site.node(config, "eu-1")
    await until(node.log_file.read_text, lambda text: "geo.stream_max_mib" in text and "no NATS server at" in text)
    report = (await run("doctor")).out
    assert "eu-1 cannot replicate from NATS in us: no NATS server at nats://127.0.0.1:" in report
    assert f"NATS in eu: {STREAM} is limited to 32 MiB" in report
    assert "the certificate in use on eu-1 expires on" in report

    assert (await run("cert", "create-client", "web")).code == 0
    (certificates / "operator.ann.crt").unlink()
    refused = await run("top", "--count", "1")
    assert (refused.out, "operator" in refused.complaint) == ("", True)
