"""Programs and libraries that were written for Redis run on the gateway with their default settings."""

import asyncio
import shutil
import sys
from asyncio.subprocess import PIPE, STDOUT
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio
from redis import Redis

from crdtkv import Client
from crdtkv.config.loader import load
from crdtkv.config.model import BucketConfig
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from tests.integration.conftest import DATACENTERS
from tests.integration.redis_gateways import Wire, gateway

pytestmark = pytest.mark.asyncio(loop_scope="session")
APPS = Path(__file__).with_name("redis_apps")
needs_node_packages = pytest.mark.skipif(
    not (APPS / "node_modules").is_dir(), reason="the Node.js packages are not installed: run `.ci/run tools`"
)


async def output_of(program: str, *arguments: object, stdin: bytes = b"") -> str:
    if shutil.which(program) is None:
        pytest.skip(f"{program} is not on this machine")
    command = program, *map(str, arguments)
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=STDOUT)
    try:
        async with asyncio.timeout(300):
            output, _ = await process.communicate(stdin)
    finally:
        if process.returncode is None:
            process.kill()
    assert process.returncode == 0, output.decode()
    return output.decode()


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def cluster(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[LocalCluster]:
    """Two distant data centers of their own, because Django empties the bucket."""
    config = on_free_ports(load(DATACENTERS))
    buckets = {**config.buckets, "locks": BucketConfig(conditional_datacenter="eu")}
    config = config.model_copy(update={"buckets": buckets})
    async with LocalCluster(config, tmp_path_factory.mktemp("cluster"), cuttable=True, delay_s=0.02) as cluster:
        yield cluster


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def port(cluster: LocalCluster) -> AsyncIterator[int]:
    async with gateway(cluster) as port:
        yield port


async def test_redis_py_limits_a_rate_with_its_default_pipeline(port: int) -> None:
    def hits() -> list:
        with Redis("127.0.0.1", port) as redis:
            return [redis.pipeline().incr("rate").expire("rate", 1000, nx=True).ttl("rate").execute() for _ in range(2)]

    first, second = await asyncio.to_thread(hits)
    assert (first[:2], second[:2]) == ([1, True], [2, False])
    assert 0 < second[2] <= first[2] <= 1000


async def test_a_deciding_data_center_gives_a_lock_one_owner_worldwide(cluster: LocalCluster) -> None:
    async with (
        gateway(cluster, "--bucket", "locks") as here,
        gateway(cluster, "--bucket", "locks", dc="us") as there,
        Wire.to(here) as near,
        Wire.to(there) as far,
    ):
        claims = await asyncio.gather(*(wire.ask(b"SETNX", b"lock", b"x") for wire in (near, far)))
        assert sorted(claims) == [(":", b"0"), (":", b"1")]
        # Plain commands stay local, and conditional ones travel: each must see the other.
        commands = (
            b"SETNX k 1",
            b"GET k",
            b"SET k 5",
            b"INCR k",
            b"GET k",
            b"DEL k",
            b"SETNX k 7",
            b"GETDEL k",
            b"GET k",
        )
        replies = [(await far.ask(*command.split()))[1] for command in commands]
        assert replies == [b"1", b"1", b"OK", b"6", b"6", b"1", b"1", b"7", None]


@needs_node_packages
async def test_node_redis_keeps_the_sessions_of_express(port: int) -> None:
    assert await output_of("node", APPS / "sessions.js", port) == "ok\n"


@needs_node_packages
async def test_socket_io_broadcasts_between_data_centers(cluster: LocalCluster, port: int) -> None:
    async with gateway(cluster, dc="us") as other:
        assert await output_of("node", APPS / "broadcast.js", port, other) == "ok\n"


async def test_django_keeps_its_cache_and_sessions(port: int) -> None:
    assert await output_of(sys.executable, APPS / "django_cache.py", port) == "ok\n"


async def test_redis_benchmark(port: int, eu: Client) -> None:
    output = await output_of("redis-benchmark", "-p", port, "-t", "set,get,incr,sadd,hset", "-n", 200, "--csv")
    assert [line.split('"')[1] for line in output.splitlines()] == ["test", "SET", "GET", "INCR", "SADD", "HSET"]
    assert await eu.counter("counter:__rand_int__").value() == 200


async def test_redis_cli_loads_a_pipe(port: int, eu: Client) -> None:
    commands = b"".join(b"*3\r\n$3\r\nSET\r\n$8\r\npipe:%03d\r\n$1\r\nx\r\n" % number for number in range(300))
    assert "errors: 0, replies: 300" in await output_of("redis-cli", "-p", port, "--pipe", stdin=commands)
    assert len([key async for key in eu.range_keys(prefix="pipe:")]) == 300
