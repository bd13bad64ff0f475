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
from crdtkv.local.cluster import LocalCluster
from tests.integration.redis_gateways import gateway

pytestmark = pytest.mark.asyncio(loop_scope="session")
#: Django empties the bucket.
NEEDS_OWN_CLUSTER = True
APPS = Path(__file__).with_name("redis_apps")


async def output_of(program: str, *arguments: object, cwd: Path | None = None, stdin: bytes = b"") -> str:
    if shutil.which(program) is None:
        pytest.skip(f"{program} is not on this machine")
    command = program, *map(str, arguments)
    process = await asyncio.create_subprocess_exec(*command, cwd=cwd, stdin=PIPE, stdout=PIPE, stderr=STDOUT)
    try:
        async with asyncio.timeout(300):
            output, _ = await process.communicate(stdin)
    finally:
        if process.returncode is None:
            process.kill()
    assert process.returncode == 0, output.decode()
    return output.decode()


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def port(cluster: LocalCluster) -> AsyncIterator[int]:
    async with gateway(cluster) as port:
        yield port


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def node_apps(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the programs, with the locked packages."""
    version = await output_of("node", "--version")
    if int(version[1:].split(".")[0]) < 20:
        pytest.skip(f"node-redis needs Node.js 20, not {version}")
    directory = shutil.copytree(APPS, tmp_path_factory.mktemp("node") / "apps")
    await output_of("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline", cwd=directory)
    return directory


async def test_redis_py_limits_a_rate_with_its_default_pipeline(port: int) -> None:
    def hits() -> list:
        with Redis("127.0.0.1", port) as redis:
            return [redis.pipeline().incr("rate").expire("rate", 1000, nx=True).ttl("rate").execute() for _ in range(2)]

    first, second = await asyncio.to_thread(hits)
    assert (first[:2], second[:2]) == ([1, True], [2, False])
    assert 0 < second[2] <= first[2] <= 1000


async def test_node_redis_keeps_the_sessions_of_express(port: int, node_apps: Path) -> None:
    assert await output_of("node", "sessions.js", port, cwd=node_apps) == "ok\n"


async def test_socket_io_broadcasts_between_data_centers(cluster: LocalCluster, port: int, node_apps: Path) -> None:
    async with gateway(cluster, dc="us") as other:
        assert await output_of("node", "broadcast.js", port, other, cwd=node_apps) == "ok\n"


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
