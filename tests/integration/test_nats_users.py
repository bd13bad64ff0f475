"""What each user may do at a NATS server, as `crdtkv provision` configures it: each cell on a real server."""

import asyncio
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import nats
import nats.errors
import pytest
import pytest_asyncio

from crdtkv.bus.connection import identified
from crdtkv.config.loader import load
from crdtkv.config.selection import only
from crdtkv.local.certificates import USER, with_certificates
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.nats_server import NatsServer
from crdtkv.local.ports import on_free_ports
from crdtkv.security.certificates import Certificates, node_certificates
from crdtkv.security.nats_users import users_file

from .conftest import DATACENTERS
from .waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="module")

BUCKET = "crdtkv-shop-eu-topology"
#: Who may publish what at the server of eu: its own node, a node of us, an operator.
PUBLISHED = {
    "crdtkv.shop.eu.log.eu-1": (True, False, False),
    "crdtkv.shop.eu.log.eu-1.us": (True, False, False),
    "crdtkv.shop.eu.log.eu-2": (False, False, False),
    "crdtkv.shop.eu.log.us-1": (False, False, False),
    "crdtkv.shop.eu.event.eu-1.node_down": (True, False, False),
    "crdtkv.shop.eu.event.eu-2.node_down": (False, False, False),
    "crdtkv.shop.eu.geo.us.eu-1": (False, True, False),
    "crdtkv.shop.eu.geo.ap.eu-1": (False, False, False),
    f"$KV.{BUCKET}.topology": (True, False, False),
    f"$KV.{BUCKET}.starts.eu-1": (True, False, False),
    f"$KV.{BUCKET}.starts.eu-2": (False, False, False),
    "$JS.API.STREAM.INFO.CRDTKV_shop_eu": (True, True, True),
    "$JS.API.STREAM.CREATE.CRDTKV_shop_eu": (True, False, True),
    "$JS.API.STREAM.CREATE.other": (False, False, True),
    "$JS.API.STREAM.DELETE.CRDTKV_shop_eu": (False, False, False),
    "$JS.API.STREAM.PURGE.CRDTKV_shop_eu": (False, False, False),
    f"$JS.API.STREAM.DELETE.KV_{BUCKET}": (False, False, False),
    "$JS.API.CONSUMER.DURABLE.CREATE.CRDTKV_shop_eu.to-us": (True, False, True),
    "$JS.API.CONSUMER.MSG.NEXT.CRDTKV_shop_eu.to-us": (False, True, True),
    "$JS.API.CONSUMER.MSG.NEXT.CRDTKV_shop_eu.to-ap": (False, False, True),
    "$JS.ACK.CRDTKV_shop_eu.to-us.1.1.1.1.1": (False, True, False),
    "$JS.ACK.CRDTKV_shop_eu.to-ap.1.1.1.1.1": (False, False, False),
    "$JS.ACK._.account.CRDTKV_shop_eu.to-us.1.1.1.1.1": (False, True, False),
    "$JS.ACK._.account.CRDTKV_shop_eu.to-ap.1.1.1.1.1": (False, False, False),
    f"$JS.API.STREAM.UPDATE.KV_{BUCKET}": (True, False, True),
    "$SYS.REQ.SERVER.PING": (False, False, False),
    "anything": (False, False, False),
}
SUBSCRIBED = {
    "crdtkv.shop.eu.geo.*.eu-1": (True, False, False),
    "crdtkv.shop.eu.geo.*.eu-2": (False, False, False),
    "crdtkv.shop.eu.log.>": (False, False, True),
    "crdtkv.shop.eu.event.*.*": (False, False, True),
    f"$KV.{BUCKET}.>": (False, False, False),
    "_INBOX_node_eu_eu-1.>": (True, False, False),
    "_INBOX_node_us_us-1.>": (False, True, False),
    "_INBOX.>": (False, False, True),
    ">": (False, False, False),
}
USERS = ("eu-1", "us-1", USER)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def certificates(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Path]:
    """The certificates of a cluster whose server of eu runs."""
    directory = tmp_path_factory.mktemp("nats")
    config = with_certificates(on_free_ports(load(DATACENTERS)), directory / "certs")
    certificates = directory / "certs"
    server = NatsServer("eu", config.datacenters["eu"].nats, directory / "eu", users_file(certificates, "eu"))
    await server.start()
    (certificates / "url").write_text(server.url)
    yield certificates
    await server.stop()


class User:
    """A connection of one user, and what the server has refused."""

    def __init__(self, certificates: Path, name: str) -> None:
        self._url = (certificates / "url").read_text()
        shown = Certificates.of_user(certificates, name) if name == USER else node_certificates(certificates, name)
        self._options = identified(shown)
        self._refused: list[str] = []

    async def __aenter__(self) -> "User":
        self.client = await nats.connect(self._url, error_cb=self._hear, allow_reconnect=False, **self._options)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.client.close()

    async def _hear(self, error: Exception) -> None:
        self._refused.append(str(error).lower())

    async def is_refused(self) -> bool:
        """Return whether the server has refused something since the last call."""
        await self.client.flush()  # nats-py sends its PING ahead of what waits to be sent
        await self.client.flush()
        refused, self._refused = self._refused, []
        assert all("permissions violation" in one for one in refused)
        return bool(refused)


@pytest.mark.parametrize("number", range(len(USERS)), ids=USERS)
async def test_each_user_may_do_what_he_needs_and_nothing_else(certificates: Path, number: int) -> None:
    async with User(certificates, USERS[number]) as user:
        may_publish = {}
        for subject in PUBLISHED:
            await user.client.publish(subject, b"{}")
            may_publish[subject] = not await user.is_refused()
        assert may_publish == {subject: allowed[number] for subject, allowed in PUBLISHED.items()}
        may_subscribe = {}
        for subject in SUBSCRIBED:
            subscription = await user.client.subscribe(subject)
            may_subscribe[subject] = not await user.is_refused()
            if may_subscribe[subject]:
                await subscription.unsubscribe()
        assert may_subscribe == {subject: allowed[number] for subject, allowed in SUBSCRIBED.items()}


async def test_without_a_certificate_of_the_cluster_nobody_gets_in(certificates: Path) -> None:
    url = (certificates / "url").read_text()
    with pytest.raises((nats.errors.Error, OSError, TimeoutError)):
        await nats.connect(url, allow_reconnect=False, connect_timeout=1, max_reconnect_attempts=1)


@pytest.mark.long
async def test_a_new_node_waits_for_its_user_and_can_be_stopped_meanwhile(tmp_path):
    whole = on_free_ports(only(load(DATACENTERS), "eu"))
    eu = whole.datacenters["eu"]
    first = whole.model_copy(update={"datacenters": {"eu": eu.model_copy(update={"nodes": eu.nodes[:1]})}})

    async def logged(name, text):
        await eventually(lambda: asyncio.sleep(0, cluster.nodes[name].last_words(9)), lambda log: text in log)

    async with LocalCluster(with_certificates(first, tmp_path / "certs"), tmp_path / "data") as cluster:
        cluster.add_nodes(with_certificates(whole, tmp_path / "certs"))
        for name in ("eu-2", "eu-3"):
            await cluster.start_node(name, ready=False)
            await logged(name, "rejected the credentials")
        cluster.nodes["eu-3"].send_signal(signal.SIGTERM)
        assert await cluster.nodes["eu-3"].wait() == 0
        await cluster.nats["eu"].stop()
        await cluster.nats["eu"].start()
        await logged("eu-2", "waiting for `crdtkv join eu-2`")
