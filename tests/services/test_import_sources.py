"""`crdtkv import` from a real Redis, a real etcd and a CSV file."""

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest
import pytest_asyncio
from redis.asyncio import Redis

import crdtkv
from crdtkv.local.ports import free_ports
from crdtkv.transfer.record_writer import write_record
from crdtkv.transfer.redis_source import RedisSource
from tests.integration import program
from tests.integration.redis_gateways import gateway
from tests.integration.waiting import PATIENCE_S
from tests.unit.documentation.test_recipes import recipes

pytestmark = pytest.mark.asyncio(loop_scope="session")

DAY = 86_400
PASSWORD = "open-sesame"


@contextlib.asynccontextmanager
async def server(*command: str, ready: bytes, cwd: Path) -> AsyncIterator[None]:
    if shutil.which(command[0]) is None:
        pytest.skip(f"{command[0]} is not on this machine")
    pipe = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.STDOUT}
    process = await asyncio.create_subprocess_exec(*command, cwd=cwd, **pipe)
    try:
        async with asyncio.timeout(PATIENCE_S):
            await process.stdout.readuntil(ready)
        yield
    finally:
        process.kill()
        await process.communicate()


@pytest.fixture
def run(cluster):
    return partial(program.run, "import", "--dc", "eu", "--json", cwd=cluster.directory)


@pytest_asyncio.fixture(loop_scope="session")
async def source(tmp_path) -> AsyncIterator[tuple[Redis, str]]:
    """An empty Redis, and the URL of a user who can only read it."""
    [port] = free_ports(1)
    options = "--bind", "127.0.0.1", "--port", str(port), "--save", ""
    async with (
        server("redis-server", *options, ready=b"Ready to accept", cwd=tmp_path),
        Redis(host="127.0.0.1", port=port, protocol=2) as redis,
    ):
        await redis.execute_command(
            "ACL", "SETUSER", "reader", "on", f">{PASSWORD}", "~*", "+@read", "+info", "+select"
        )
        yield redis, f"redis://reader:{PASSWORD}@127.0.0.1:{port}"


async def shown(redis: Redis, key: bytes) -> tuple[object, ...]:
    kind = await redis.type(key)
    reads = {b"string": redis.get, b"hash": redis.hgetall, b"set": redis.smembers}
    content = await (redis.zrange(key, 0, -1, withscores=True) if kind == b"zset" else reads[kind](key))
    return kind, content, round(await redis.ttl(key) / DAY, 1)


async def test_the_gateway_serves_what_redis_had(cluster, run, source):
    redis, url = source
    for suffix in (b"", b":ttl"):
        await redis.mset({b"r:text" + suffix: "007", b"r:\xff" + suffix: b"\0\xff", b"r:empty" + suffix: ""})
        await redis.incrby(b"r:count" + suffix, 41)
        await redis.hset(b"r:hash" + suffix, mapping={"n": 5, b"\xfe": b"\xff", "name": "Zoë"})
        await redis.sadd(b"r:set" + suffix, b"\xff", *range(1200))
        await redis.zadd(b"r:zset" + suffix, {"a": 1, "b": -0.5, b"\xff": 2.0**70})
    for key in await redis.keys("*:ttl"):
        await redis.expire(key, DAY)
    keys = await redis.keys()
    async with gateway(cluster) as port, Redis(host="127.0.0.1", port=port, protocol=2) as ours:
        assert (await run(url, "--dry-run")).json["would_write"] == len(keys)
        assert await ours.exists(*keys) == 0
        first, again = await run(url), await run(url)
        assert (first.code, first.json["written"], again.json["unchanged"]) == (0, len(keys), len(keys))
        assert [await shown(ours, key) for key in keys] == [await shown(redis, key) for key in keys]

        await redis.srem("r:set:ttl", 7)
        await redis.persist("r:hash:ttl")
        await redis.expire("r:zset", 2 * DAY)
        assert (await run(url)).json["written"] == 3
        for client in (ours, redis):
            assert (await client.incr("r:count:ttl"), await client.hincrby("r:hash", "n", 1)) == (42, 6)
            await client.sadd("r:set:ttl", "later")
            await client.persist("r:zset:ttl")
        assert [await shown(ours, key) for key in keys] == [await shown(redis, key) for key in keys]


async def test_every_key_that_cannot_be_taken_is_named(eu, run, source, tmp_path):
    redis, url = source
    await redis.mset({f"n:{number}": number for number in range(1100)} | {"n:huge": b"x" * 9_000_000, "other": 1})
    for number in range(10):
        await redis.rpush(f"n:list{number}", 1)
    await redis.xadd("n:stream", {"a": 1})
    await redis.pfadd("n:hll", "a")
    await redis.zadd("n:infinite", {"a": 1, "b": "inf"})
    await redis.sadd("n:large", *range(30_000))
    await redis.set("n:ancient", 1, ex=200 * 365 * DAY)
    await redis.hset("n:nameless", "", 1)
    await redis.move("other", 3)
    outcome = await run(url, "--match", "n:*", "--failures", tmp_path / "failures")
    assert (outcome.code, outcome.json["written"], outcome.json["failed"]) == (1, 1100, 17)
    assert "database 3 has 1 keys" in outcome.err
    causes = dict(line.split(": ", 1) for line in (tmp_path / "failures").read_text().splitlines())
    expected = {"list9": "list", "stream": "stream", "hll": "HyperLogLog", "infinite": "infinite", "huge": "in Redis"}
    expected |= {"ancient": "a TTL must be", "nameless": "a field name"}
    assert len(causes) == 17
    assert all(cause in causes[f"key n:{name}"] for name, cause in expected.items()), causes
    assert await eu.set("n:large").members() == set()
    assert (await run(f"{url}/3", "--match", "o*", "--dry-run")).json["would_write"] == 1


async def test_a_source_that_cannot_be_read_gets_advice_without_its_password(run, source, tmp_path):
    redis, url = source
    await redis.save()
    [unused] = free_ports(1)
    for arguments, advice in [
        ([tmp_path / "dump.rdb"], "redis-server"),
        ([url.replace("reader", "nobody")], "REDISCLI_AUTH"),
        ([f"{url}/one"], "the URL must be"),
        ([f"{url.rpartition(':')[0]}:{unused}"], "cannot be read"),
        ([url.replace("redis:", "postgres:")], "valkey://"),
        ([url.removeprefix("redis://")], "valkey://"),
        ([f"redis://127.0.0.1:{unused}?password=a@{PASSWORD}"], "cannot be read"),
        ([url, url], "one source"),
        ([url, "--key", "id"], "only --match"),
        ([url, "--failures", tmp_path / "dump.rdb"], "already exists"),
    ]:
        outcome = await run(*arguments)
        assert (outcome.code, outcome.out) == (2, "")
        assert advice in outcome.complaint
        assert PASSWORD not in outcome.err


async def test_the_url_of_an_application_is_read_without_optional_commands(eu, run, source):
    redis, url = source
    await redis.hset("u:hash", "name", "Ada")
    await redis.set("u:huge", b"x" * 9_000_000)
    await redis.execute_command("ACL", "SETUSER", "reader", "-info", "-memory")
    outcome = await run(url.replace("redis:", "valkey:") + "/0?protocol=3&decode_responses=1&client_name=a&timeout=5")
    assert await eu.map("u:hash").register("name").get() == "Ada"
    assert "9,000,000 bytes in Redis" in outcome.err
    assert "INFO is refused" in outcome.json["warnings"][0]


async def test_a_replica_that_is_cut_off_is_no_complete_source(run, source):
    redis, url = source
    await redis.set("stale", 1)
    await redis.replicaof("127.0.0.1", url.rpartition(":")[2])  # of itself, which never succeeds
    outcome = await run(url, "--dry-run")
    assert (outcome.code, outcome.json["would_write"]) == (1, 1)
    assert "cut off from its primary" in outcome.complaint


async def test_a_scan_that_may_have_changed_servers_says_so(source):
    redis, url = source
    await redis.execute_command("ACL", "SETUSER", "reader", "-info")
    with contextlib.closing(RedisSource(url, None, 1000, PATIENCE_S)) as scanned:
        scanned.survey()
        await redis.client_kill_filter(user="reader")
        list(scanned.pages())
        assert "replaced during the scan" in scanned.gaps[0]


@pytest.mark.crdtkv(nodes=1)
async def test_the_recipe_reads_imported_data_in_a_partition(source, crdtkv_cluster):
    redis, url = source
    await redis.incrby("views", 41)
    await redis.set("settings", '{"beta": true}')
    await redis.hset("user:1", "age", 36)
    await redis.sadd("admins", 1)
    await redis.zadd("scores", {"ada": 5})
    async with crdtkv.connect(crdtkv_cluster.url("eu")) as eu, crdtkv.connect(crdtkv_cluster.url("us")) as us:
        with contextlib.closing(RedisSource(url, None, 1000, PATIENCE_S)) as scanned:
            for line in next(scanned.pages()):
                await write_record(eu.bucket("default"), line.record)
        crdtkv_cluster.settle()
        crdtkv_cluster.cut("eu", "us")
        assert [*(await recipes.read_imported(us)).values()] == [41, {"beta": True}, 36, True, [("ada", 5)]]
        assert await us.counter("views").value() == 0


async def test_a_server_without_auth_does_not_get_the_password_printed(run, tmp_path):
    [port] = free_ports(1)
    options = "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--rename-command", "AUTH", ""
    async with server("redis-server", *options, ready=b"Ready to accept", cwd=tmp_path):
        complaint = (await run(f"redis://:{PASSWORD}@127.0.0.1:{port}")).complaint
    assert "unknown command" in complaint
    assert PASSWORD not in complaint


async def test_the_keys_of_etcd_arrive_as_they_were(eu, run, tmp_path):
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    options = "--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer
    member = "--initial-advertise-peer-urls", peer, "--initial-cluster", f"default={peer}"

    async def etcdctl(*arguments: str | bytes, stdin: bytes = b"") -> bytes:
        pipe = {"stdin": asyncio.subprocess.PIPE, "stdout": asyncio.subprocess.PIPE}
        process = await asyncio.create_subprocess_exec("etcdctl", "--endpoints", client, *arguments, **pipe)
        output, _ = await process.communicate(stdin)
        assert process.returncode == 0
        return output

    values = {"/e/text": "007", "/e/json": '{"a": [1]}', "/e/empty": "", b"/e/\xff": b"\xfe", "/e/long": "é" * 60_000}
    async with server("etcd", *options, *member, ready=b"ready to serve client requests", cwd=tmp_path):
        for key, value in values.items():
            await etcdctl("put", key, value)
        lease = (await etcdctl("lease", "grant", "1000")).split()[1]
        await etcdctl("put", "/e/lock", "held", "--lease", lease)
        dump = await etcdctl("get", "", "--prefix", "-w", "json")
        names = await etcdctl("get", "", "--prefix", "-w", "json", "--keys-only")
        await etcdctl("snapshot", "save", "--", str(tmp_path / "snapshot"))
    first = await run(stdin=dump)
    assert (first.code, first.json["written"], await eu.get("/e/lock")) == (1, len(values), None)
    assert "key /e/lock: it has a lease" in first.complaint
    again = await run("--lease-ttl", str(DAY), stdin=dump)
    assert (again.code, again.json["written"], again.json["unchanged"]) == (0, 1, len(values))
    assert round(await eu.register("/e/lock").ttl() / DAY) == 1
    assert "--keys-only" in (await run(stdin=names)).complaint
    assert "an etcd snapshot" in (await run(tmp_path / "snapshot")).complaint
    assert {key: await eu.get(key) for key in values} == values


async def test_a_table_is_tried_imported_and_imported_again(eu, run):
    table = partial(run, "--key", "id", "--key-prefix", "t:", stdin=b"id;zip\r\n007;01234\r\n8\r\n")
    dry = await table("--dry-run")
    assert (dry.code, dry.json["would_write"], dry.json["failed"], await eu.get("t:007")) == (1, 1, 1, None)
    assert "line 3: the row must have 2 cells" in dry.complaint
    assert ((await table()).json["written"], (await table()).json["unchanged"]) == (1, 1)
    assert await eu.get("t:007") == {"id": "007", "zip": "01234"}
    await table("--type", "map")
    assert await eu.map("t:007").register("zip").get() == "01234"
    assert "--key" in (await run(stdin=b"id,zip\n1,2\n")).complaint
