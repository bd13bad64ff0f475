"""Locks and rate limiters of Redis libraries are exact through two gateways while the node that decides is killed."""

import asyncio
import sys
from asyncio.subprocess import PIPE, STDOUT

import pytest
import pytest_asyncio

import crdtkv
from crdtkv.config.loader import load
from crdtkv.config.selection import only
from crdtkv.ids import identity_of
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.token import partition_at
from tests.integration.conftest import DATACENTERS
from tests.integration.redis_gateways import Wire, gateway

from .test_redis_applications import APPS, needs_node_packages

pytestmark = pytest.mark.asyncio(loop_scope="session")
PYTHON, NODE = (sys.executable, APPS / "contend.py"), ("node", APPS / "contend.js")


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def site(tmp_path_factory):
    """Three nodes, and the ports of two gateways."""
    config = on_free_ports(only(load(DATACENTERS), "eu"))
    async with (
        LocalCluster(config, tmp_path_factory.mktemp("cluster")) as cluster,
        gateway(cluster, "--db", "1=carts") as one,
        gateway(cluster, "--db", "1=carts") as other,
    ):
        yield cluster, (one, other)


async def proposer_of(cluster, bucket, key):
    async with crdtkv.connect(cluster.config) as kv:
        topology = kv.topology
    return HashRing(topology).replicas_of(partition_at(identity_of(bucket, "register", key), topology.partitions))[0]


@pytest.mark.parametrize(
    ("program", "name", "bucket", "key"),
    [
        (PYTHON, "lock", "default", "k"),
        (PYTHON, "transaction", "default", "k"),
        (PYTHON, "django_redis", "carts", "n"),
        (PYTHON, "flask_limiter", "default", "LIMITS:LIMITER/user/page/70/1/hour"),
        pytest.param(NODE, "redlock", "default", "k", marks=needs_node_packages),
        pytest.param(NODE, "rate_limit_redis", "default", "rl:k", marks=needs_node_packages),
        pytest.param(NODE, "rate_limiter_flexible", "default", "rlflx:k", marks=needs_node_packages),
    ],
    ids=lambda value: value if isinstance(value, str) else value[1].suffix,
)
async def test_a_library_is_exact(site, program, name, bucket, key):
    cluster, ports = site
    victim = await proposer_of(cluster, bucket, key)
    async with crdtkv.connect(cluster.config) as kv:
        await kv.bucket(bucket).delete(key)
    process = await asyncio.create_subprocess_exec(*program, name, *map(str, ports), stdout=PIPE, stderr=STDOUT)
    try:
        async with asyncio.timeout(300):
            first = await process.stdout.readline()
            await cluster.nodes[victim].kill()
            rest, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
        await cluster.start_node(victim)
    assert (first + rest).decode() == "running\nok\n"
    async with crdtkv.connect(cluster.config) as kv:
        assert await kv.bucket(bucket).exists(key) == ("lock" not in name)


async def test_32_contenders_on_one_key_all_progress(site):
    script = b"redis.call('SET', KEYS[1], (redis.call('GET', KEYS[1]) or 0) + 1) return redis.call('GET', KEYS[1])"

    async def contend(port):
        async with Wire.to(port) as wire:
            return [int((await wire.ask(b"EVAL", script, b"1", b"hot"))[1]) for _ in range(4)]

    counts = await asyncio.gather(*[contend(port) for port in 16 * site[1]])
    assert sorted(count for some in counts for count in some) == [*range(1, 129)]
