"""A bucket is emptied and stays as it was defined; a ping needs one node."""

import asyncio
from functools import partial

import pytest

import crdtkv
import crdtkv.sync
from crdtkv.crdt.registry import TYPES

from . import program
from .conftest import addresses
from .waiting import eventually, put_all

NEEDS_OWN_CLUSTER = True
pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.long]


async def types_in(client, name):
    return sorted([entry.state.type_tag async for _, entry in client.bucket(name).keys_of(None).scan()])


async def test_keys_of_every_type_go_and_the_definition_stays(eu, us):
    before = await eu.create_bucket("all", ttl_s=3600, consistency="ONE")
    bucket = eu.bucket("all", consistency="LOCAL_QUORUM")
    await asyncio.gather(
        eu.put("k", "in another bucket"),
        bucket.put("k", 1),
        bucket.lww().put("k", 1),
        *(bucket.of_type(tag, "k").increment() for tag in ("counter", "bcounter")),
        *(bucket.of_type(tag, "k").add(1) for tag in ("set", "rwset", "gset", "hll")),
        *(bucket.of_type(tag, "k").enable() for tag in ("flag", "dwflag")),
        *(bucket.of_type(tag, "k").set(1) for tag in ("maxreg", "minreg")),
        bucket.board("k").set("a", 1),
        bucket.map("k").update(put={"a": 1}),
    )
    with pytest.raises(crdtkv.InvalidRequest, match="nothing was deleted: the bucket has bcounters"):
        await eu.truncate_bucket("all")
    await eventually(partial(types_in, us, "all"), lambda found: found == sorted(TYPES))
    assert await eu.truncate_bucket("all", keep_bcounters=True) == len(TYPES) - 1
    for client in (eu, us):
        await eventually(partial(types_in, client, "all"), lambda found: found == ["bcounter"])
    after = await eu.describe_bucket("all")
    assert (after.options, after.version, after.generation) == (before.options, before.version, before.generation)
    assert await eu.get("k") == "in another bucket"
    with pytest.raises(crdtkv.UnknownBucket):
        await eu.truncate_bucket("absent")


async def test_an_interrupted_truncate_leaves_the_bucket_and_can_be_repeated(eu):
    await eu.create_bucket("many")
    await put_all(eu.bucket("many"), dict.fromkeys(map(str, range(300)), 1))
    async with eu.bucket("many").watch() as watch:
        async for change in watch:
            if change is crdtkv.CAUGHT_UP:
                truncating = asyncio.create_task(eu.truncate_bucket("many"))
            elif change.is_deleted:
                break
    truncating.cancel()
    await asyncio.wait([truncating])
    assert (await eu.describe_bucket("many")).generation == 0
    assert await eu.truncate_bucket("many", timeout=30) < 300
    assert await types_in(eu, "many") == []


async def test_the_command_needs_a_confirmation(cluster, eu):
    run = partial(program.run, "bucket", "truncate", "locks", cwd=cluster.directory)
    await eu.bucket("locks").put("k", 1)
    refused = await run()
    assert (refused.code, refused.out) == (2, "")
    assert "nothing was deleted: pass --yes" in refused.err
    assert (await run("--yes", "--json")).json == {"bucket": "locks", "deleted": 1}
    assert await types_in(eu, "locks") == []


async def test_the_synchronous_client_truncates_and_pings(cluster):
    def work():
        with crdtkv.sync.connect(*addresses(cluster.config, "eu")) as kv:
            kv.put("k", 1)
            assert (kv.truncate_bucket("default"), kv.get("k")) == (1, None)
            assert kv.ping() > 0
        with pytest.raises(crdtkv.ClosedError):
            kv.ping()

    await asyncio.to_thread(work)


async def test_a_ping_needs_one_node_that_the_client_may_use(cluster, eu):
    async with crdtkv.connect(
        *addresses(cluster.config, "eu"), *addresses(cluster.config, "us"), datacenter="eu"
    ) as kv:
        for name in ("eu-1", "eu-2"):
            await cluster.nodes[name].kill()
        assert await eu.ping() > 0
        await cluster.nodes["eu-3"].kill()
        with pytest.raises(crdtkv.NoNodeReachable):
            await eu.ping(timeout=0.3)
        assert await kv.ping() > 0
