"""A bucket that two of three data centers hold, with real processes: used from everywhere, stored only there."""

from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import nats
import pytest
import pytest_asyncio

import crdtkv
from crdtkv.config.loader import dump, load
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import InvalidRequest
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from tests.integration.conftest import DATACENTERS, addresses
from tests.integration.metrics import page
from tests.integration.program import run
from tests.integration.waiting import eventually

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.long]


def three_datacenters() -> ClusterConfig:
    """Return data centers eu, us and ap of one node each, and buckets that not all of them hold."""
    fields = load(DATACENTERS).model_dump(mode="json")
    first, *_ = fields["datacenters"].values()
    fields["datacenters"] = {
        name: first | {"nodes": [first["nodes"][0] | {"name": f"{name}-1"}]} for name in ("eu", "us", "ap")
    }
    fields["buckets"] = {"west": {"datacenters": ["eu", "us"]}, "home": {"datacenters": ["eu"], "elsewhere": "refuse"}}
    return on_free_ports(ClusterConfig.model_validate(fields))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[LocalCluster]:
    async with LocalCluster(three_datacenters(), tmp_path_factory.mktemp("placed")) as cluster:
        for name in ("eu", "us", "ap"):
            async with connected(cluster, name) as kv:
                await eventually(lambda kv=kv: unreached(kv), lambda found: found == [])  # type: ignore[misc]
        yield cluster


async def unreached(kv: crdtkv.Client) -> list[str]:
    """Return the data centers that a node cannot send to yet; "NATS" if it has no connection to its own."""
    (node,) = (await kv.status()).values()
    if node is None or not node["bus_up"]:
        return ["NATS"]
    return [str(name) for name in node["unreached_datacenters"]]


def connected(cluster: LocalCluster, datacenter: str) -> crdtkv.client.connecting.Connecting:
    return crdtkv.connect(*addresses(cluster.config, datacenter), datacenter=datacenter, failover=False)


async def test_a_page_shows_no_entry_outside_the_data_centers_of_its_bucket(cluster: LocalCluster) -> None:
    async with connected(cluster, "eu") as eu:
        await eu.bucket("home").put("secret", "at home")
    assert "at home" in (await page(cluster, "eu-1", "/key?bucket=home&key=secret"))[2]
    status, _, text = await page(cluster, "us-1", "/key?bucket=home&key=secret")
    assert (status, "does not store the bucket" in text) == (400, True)


async def test_it_is_used_from_a_data_center_that_does_not_hold_it(cluster: LocalCluster) -> None:
    async with connected(cluster, "ap") as ap, connected(cluster, "us") as us:
        west = ap.bucket("west")
        written = await west.put("user:1", "Ada")
        # The first data center of the placement gets it, the second one if the first does not answer at once.
        assert written.dot[0].startswith(("eu-1", "us-1"))
        await ap.wait_for(written, datacenters=["eu", "us"])
        assert await west.get("user:1") == "Ada"
        assert await west.counter("visits").increment(2) == 2
        assert [key async for key, _ in west.scan()] == ["user:1"]
        assert await us.bucket("west").get("user:1") == "Ada"
        # At a level that counts other data centers, those count that hold the bucket.
        assert (await west.put("user:1", "Bob", consistency=crdtkv.EACH_QUORUM)).datacenters == ("eu", "us")


async def test_only_those_that_hold_it_get_its_entries(cluster: LocalCluster) -> None:
    async with connected(cluster, "eu") as eu, connected(cluster, "us") as us, connected(cluster, "ap") as ap:
        await eu.bucket("west").put("sent", 1)
        await eu.put("sent", 1)
        for kv in (us.bucket("west"), us, ap):
            await eventually(partial(kv.get, "sent"), lambda value: value == 1)
    client = await nats.connect(cluster.config.datacenters["eu"].nats.url)
    try:
        js = client.jetstream()
        subjects = {
            name: sorted((await js.consumer_info("CRDTKV_shop_eu", f"to-{name}")).config.filter_subjects or [])
            for name in ("us", "ap")
        }
        stream = await js.stream_info("CRDTKV_shop_eu", subjects_filter=">")
    finally:
        await client.close()
    assert subjects == {name: ["crdtkv.shop.eu.log.*", f"crdtkv.shop.eu.log.*.{name}"] for name in ("us", "ap")}
    assert sorted(stream.state.subjects or {}) == ["crdtkv.shop.eu.log.eu-1", "crdtkv.shop.eu.log.eu-1.us"]


async def test_an_operator_sees_who_holds_a_key(cluster: LocalCluster) -> None:
    directory = cluster.directory
    async with connected(cluster, "eu") as eu:
        await eu.bucket("west").put("seen", 1, consistency=crdtkv.EACH_QUORUM)
    shown = await run("inspect", "seen", "--bucket", "west", cwd=directory)
    assert shown.code == 0, shown.complaint
    assert "all 2 home replicas agree" in shown.out
    assert "ap-1" in shown.out
    assert "no replica" in shown.out
    refused = await run("ring", "--key", "seen", "--bucket", "west", "--dc", "ap", cwd=directory)
    assert "bucket 'west' is stored in eu, us, not in ap" in refused.complaint
    kept = await run("datacenter", "remove", "eu", cwd=directory)
    assert "bucket 'home' is stored only in eu" in kept.complaint


async def test_a_data_center_that_decides_for_a_bucket_is_not_removed(cluster):
    async with connected(cluster, "eu") as eu:
        await eu.create_bucket("seats", conditional_datacenter="ap")
        kept = await run("datacenter", "remove", "ap", cwd=cluster.directory)
        await eu.drop_bucket("seats")
    assert kept.code != 0
    assert "ap decides the conditional writes of bucket 'seats'" in kept.complaint


async def test_a_bucket_that_must_stay_is_refused_elsewhere(cluster: LocalCluster) -> None:
    async with connected(cluster, "eu") as eu, connected(cluster, "ap") as ap:
        await eu.bucket("home").put("k", 1)
        with pytest.raises(InvalidRequest, match=r"data center ap does not store bucket .home. .*: connect to eu"):
            await ap.bucket("home").get("k")


async def test_a_watch_goes_to_a_data_center_that_holds_it(cluster: LocalCluster) -> None:
    async with crdtkv.connect(*addresses(cluster.config, "ap"), datacenter="ap") as kv:
        west = kv.bucket("west")
        await west.put("watched", 1)
        async with west.watch("watched") as watch:
            async for change in watch:
                if change is not crdtkv.CAUGHT_UP and change.value == 2:
                    break
                await west.put("watched", 2)
    async with connected(cluster, "ap") as kv, kv.bucket("west").watch("watched") as watch:
        with pytest.raises(InvalidRequest, match="data center ap does not store this bucket"):
            await anext(watch)


async def test_the_placement_of_a_bucket_in_use_does_not_change(tmp_path: Path) -> None:
    """A new one may, and so may one without entries."""
    config = three_datacenters()
    alone = config.model_copy(update={"datacenters": {"eu": config.datacenters["eu"]}, "buckets": {}})
    async with LocalCluster(alone, tmp_path / "data"), crdtkv.connect(*addresses(alone, "eu")) as kv:
        await kv.put("k", 1)
    buckets = {"default": {"replication_factor": 2}}
    changed = ClusterConfig.model_validate(alone.model_dump(mode="json") | {"buckets": buckets})
    (tmp_path / "changed.yaml").write_text(dump(changed))
    refused = await run(
        "node",
        "eu-1",
        "--insecure",
        "--config",
        tmp_path / "changed.yaml",
        "--data",
        tmp_path / "data" / "eu-1",
        cwd=tmp_path,
    )
    assert refused.code != 0
    assert "a bucket's placement cannot change" in refused.complaint
