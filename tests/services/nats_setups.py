"""NATS servers with hand-written settings, and the bus of data center eu with a consumer in us."""

import asyncio
import base64
import contextlib
import itertools
import json
import os
import signal

import nkeys

from crdtkv.bus.connection import Connection, canceled
from crdtkv.bus.home import HomeBus
from crdtkv.bus.remote import RemoteBus
from crdtkv.config.model import ClusterConfig
from crdtkv.local.nats_server import binary
from crdtkv.local.ports import free_ports
from crdtkv.local.processes import Child
from crdtkv.node.kernel.events import BusDown, BusUp, PeerTopology, StreamMessage
from crdtkv.runtime import direct_http
from tests.integration.waiting import eventually

STREAM, BUCKET = "CRDTKV_shop_eu", "KV_crdtkv-shop-eu-topology"


async def until(read, is_right=bool):
    return await eventually(lambda: asyncio.sleep(0, read()), is_right)


def responds(url):
    with contextlib.suppress(*direct_http.HTTP_ERRORS):
        return direct_http.get(url, 1)


class Server(Child):
    def __init__(self, directory, name):
        self.file, self.store = directory / f"{name}.conf", directory / f"{name}-store"
        self.port, self.monitor_port = free_ports(2)
        self.url, self.monitor_url = f"nats://127.0.0.1:{self.port}", f"http://127.0.0.1:{self.monitor_port}"
        super().__init__(name, [binary(), "-c", self.file], directory / f"{name}.log")

    def configure(self, settings="", jetstream="sync_interval: always"):
        """Write the configuration; a running server reloads it."""
        self.file.write_text(
            f"server_name: {self.name}\nlisten: 127.0.0.1:{self.port}\nhttp: 127.0.0.1:{self.monitor_port}\n"
            f'max_payload: 8MB\njetstream {{\nstore_dir: "{self.store}"\n{jetstream}\n}}\n{settings}\n'
        )
        self.send_signal(signal.SIGHUP)

    async def healthy(self):
        await until(lambda: not self.is_running or responds(f"{self.monitor_url}/healthz"))
        assert self.is_running, self.last_words()


def config_of(eu, us=None, **settings):
    """Return a cluster with one node each in eu and us, whose `nats` sections are given."""
    ports = iter(free_ports(5))
    sections = {"eu": eu, "us": us or {"url": f"nats://127.0.0.1:{next(ports)}"}}
    datacenters = {
        name: {"nats": nats, "nodes": [{"name": f"{name}-1", "port": next(ports), "http_port": next(ports)}]}
        for name, nats in sections.items()
    }
    return ClusterConfig.model_validate({"cluster": "shop", "partitions": 8, "datacenters": datacenters, **settings})


@contextlib.asynccontextmanager
async def jetstream(config):
    nats = config.datacenters["eu"].nats
    session = await Connection(nats.url, "test", credentials=nats.credentials).open()
    try:
        yield session.jetstream()
    finally:
        await session.close()


class Buses:
    """Both ends of the stream of eu, without nodes."""

    def __init__(self, config):
        self.config, self.state, self.received, self.tasks = config, None, [], []
        self.document = None
        self.home = HomeBus(config, "eu", "eu-1", self._put)
        self.remote = RemoteBus(config, "us", "us-1", "eu", config.nats_url("eu", "us"), self._put, itertools.count())

    def _put(self, event):
        if isinstance(event, (BusUp, BusDown)):
            self.state = getattr(event, "reason", "up")
        elif isinstance(event, PeerTopology):
            self.document = event.topology
        elif isinstance(event, StreamMessage):
            self.received.append(event.payload)
            self.remote.ack(event.handle, applied=True)

    async def start(self):
        async with asyncio.timeout(60):
            await self.home.connect()
            self.home.topology.known = await self.home.topology.agree()
        self.home.follow_peers(["us"], [])
        self.tasks.append(asyncio.create_task(self.home.poll()))
        await until(lambda: self.state, lambda state: state == "up")
        self.tasks.append(asyncio.create_task(self.remote.pull()))

    async def assert_delivers(self):
        await until(lambda: self.state, lambda state: state == "up")
        payload = os.urandom(8)
        async with jetstream(self.config) as js:
            await js.publish("crdtkv.shop.eu.log.eu-1", payload)
        await until(lambda: payload in self.received)

    async def close(self):
        await canceled(self.tasks)
        await self.remote.close()
        await self.home.close()


def key_pair(prefix):
    return nkeys.from_seed(nkeys.encode_seed(os.urandom(32), prefix))


def _jwt(issuer, subject, **claims):
    def encoded(content):
        return base64.urlsafe_b64encode(content).rstrip(b"=")

    body = {"iss": issuer.public_key.decode(), "sub": subject.public_key.decode(), "nats": {"version": 2, **claims}}
    signed = b".".join(encoded(json.dumps(part).encode()) for part in ({"typ": "JWT", "alg": "ed25519-nkey"}, body))
    return (signed + b"." + encoded(issuer.sign(signed))).decode()


def jwt_login():
    """Return the settings of a server in operator mode, and a `.creds` file for it."""
    operator, user = key_pair(nkeys.PREFIX_BYTE_OPERATOR), key_pair(nkeys.PREFIX_BYTE_USER)
    system, account = key_pair(nkeys.PREFIX_BYTE_ACCOUNT), key_pair(nkeys.PREFIX_BYTE_ACCOUNT)
    unlimited = {"subs": -1, "data": -1, "payload": -1}
    accounts = {
        one.public_key.decode(): _jwt(operator, one, type="account", limits={**unlimited, "conn": -1, **more})
        for one, more in ((system, {}), (account, {"disk_storage": -1, "streams": -1, "consumer": -1}))
    }
    return (
        (
            f"operator: {_jwt(operator, operator, type='operator')}\nsystem_account: {system.public_key.decode()}\n"
            f"resolver: MEMORY\nresolver_preload: {json.dumps(accounts)}"
        ),
        (
            f"-----BEGIN NATS USER JWT-----\n{_jwt(account, user, type='user', **unlimited)}\n"
            "------END NATS USER JWT------\n\n"
            f"-----BEGIN USER NKEY SEED-----\n{user.seed.decode()}\n------END USER NKEY SEED------\n"
        ),
    )


def nkey_login():
    """Return the settings of a server with an NKey user, and that user's seed."""
    user = key_pair(nkeys.PREFIX_BYTE_USER)
    return f"authorization {{ users: [{{nkey: {user.public_key.decode()}}}] }}", f"{user.seed.decode()}\n"
