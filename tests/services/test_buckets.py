"""Buckets are created, changed, moved and dropped on real nodes, from the command line and from Python."""

import asyncio
from functools import partial

import pytest

import crdtkv
import crdtkv.sync
from crdtkv.config.loader import dump, load
from crdtkv.ids import identity_of
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from tests.integration.conftest import DATACENTERS, addresses
from tests.integration.program import run
from tests.integration.waiting import eventually, put_all

KEYS = [f"k{number}" for number in range(200)]


async def copies(client, key="k0"):
    """Return how many nodes of a client's data center store a key."""
    return sum(
        bool(held and held.encoded) for held in (await client.inspect(identity_of("orders", "register", key))).values()
    )


async def keys_in(client):
    try:
        return sorted([key async for key, _ in client.bucket("orders").scan()])
    except crdtkv.UnknownBucket:
        return None


async def test_the_life_of_a_bucket(tmp_path):
    config = on_free_ports(load(DATACENTERS).model_copy(update={"partitions": 16}))
    (tmp_path / "datacenters.yaml").write_text(dump(config))
    cli = partial(run, cwd=tmp_path, longest_s=120)
    connect = partial(crdtkv.connect, failover=False, timeout=20)
    async with (
        LocalCluster(config, tmp_path / "cluster", cuttable=True) as cluster,
        connect(*addresses(config, "eu"), datacenter="eu") as eu,
        connect(*addresses(config, "us"), datacenter="us") as us,
    ):
        created = await cli("bucket", "create", "orders", "--ttl", "3600", "--datacenters", "eu", "--json")
        assert (created.json["version"], created.json["served_by"]) == (1, ["eu"])
        assert "already exists" in (await cli("bucket", "create", "orders")).complaint
        await put_all(eu.bucket("orders"), dict.fromkeys(KEYS, 1))
        assert (await eu.bucket("orders").entry("k0")).expires_at_s is not None

        # An idle client of the other data center follows.
        await eu.alter_bucket("orders", consistency="LOCAL_ALL", ttl_s=0)
        level = partial(asyncio.sleep, 0)
        await eventually(lambda: level(str(us._scope.executor.level(None, "orders"))), lambda name: name == "LOCAL_ALL")
        await eu.alter_bucket("orders", consistency="LOCAL_QUORUM")

        moved = await cli("bucket", "alter", "orders", "--datacenters", "us", "--replication-factor", "2", "--json")
        assert (moved.json["served_by"], moved.json["pending"]) == (["us"], [])
        assert (await copies(eu), await copies(us)) == (0, 2)
        assert await keys_in(eu) == await keys_in(us) == sorted(KEYS)
        assert "stored only in us" in (await cli("datacenter", "remove", "us")).complaint

        assert "pass --yes" in (await cli("bucket", "drop", "orders")).err
        cluster.cut("eu", "us")
        await us.bucket("orders").put("while cut off", 1)
        await cluster.nodes["us-3"].stop()

        def recreate():
            with crdtkv.sync.connect(*addresses(config, "eu"), datacenter="eu", failover=False) as kv:
                kv.drop_bucket("orders")
                assert "orders" not in [bucket.name for bucket in kv.describe_buckets()]
                assert kv.create_bucket("orders").pending[0] == "us has not confirmed the change"
                kv.bucket("orders").put("new", 1, timeout=20)

        await asyncio.to_thread(recreate)
        assert "the nodes disagree about bucket 'orders'" in (await cli("doctor")).out
        cluster.heal("eu", "us")
        await cluster.start_node("us-3")
        await eventually(partial(copies, us, "new"), lambda count: count == 3)
        assert await keys_in(eu) == await keys_in(us) == ["new"]
        assert (await copies(eu), await copies(us)) == (0, 0)

        assert (await cli("bucket", "drop", "orders", "--yes")).code == 0
        with pytest.raises(crdtkv.UnknownBucket):
            await us.bucket("orders").get("new")
        assert "orders" not in (await cli("bucket", "list")).out
