"""`crdtkv redis`: redis-py and redis-cli on a cluster, and the same values through crdtkv."""

import asyncio
import shutil
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio
from redis import ResponseError
from redis.asyncio import Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

from crdtkv import Client, InvalidRequest
from crdtkv.local.cluster import LocalCluster
from crdtkv.resp.families import introspection
from crdtkv.resp.stored.stored_keys import StoredKeys

from .redis_gateways import Wire, gateway
from .waiting import PATIENCE_S, eventually

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.long]
NEEDS_OWN_CLUSTER = True  # a drop changes the topology document
#: By default redis-py sends a command again after five seconds, so on a slow machine it would be applied twice.
OPTIONS = {"decode_responses": True, "socket_timeout": PATIENCE_S, "retry": Retry(NoBackoff(), 0)}


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def redis(cluster: LocalCluster) -> AsyncIterator[Redis]:
    async with gateway(cluster) as port, Redis(port=port, protocol=2, **OPTIONS) as client:
        yield client


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def beside(cluster: LocalCluster) -> AsyncIterator[Redis]:
    """A second gateway of the same data center."""
    async with gateway(cluster) as port, Redis(port=port, protocol=3, **OPTIONS) as client:
        yield client


async def test_strings_are_values_of_the_cluster(redis: Redis, eu: Client, us: Client) -> None:
    assert await redis.set("r:name", "Ada")
    assert await redis.get("r:name") == "Ada"
    assert await eventually(lambda: us.get("r:name"), bool) == "Ada"
    await eu.put("r:json", {"name": "Ada"})
    assert await redis.get("r:json") == '{"name": "Ada"}'
    assert await redis.mset({"r:a": "1", "r:b": "2"})
    assert await redis.mget("r:a", "r:b", "r:nobody") == ["1", "2", None]
    await redis.set("r:session", "x", ex=100)
    assert 90 < await redis.ttl("r:session") <= 100
    assert await redis.ttl("r:name") == -1
    assert await redis.ttl("r:nobody") == -2
    assert await redis.delete("r:a", "r:b", "r:nobody") == 2
    assert await redis.exists("r:a", "r:name") == 1


async def test_numbers_count(redis: Redis, us: Client) -> None:
    assert await redis.incr("r:views") == 1
    assert await redis.incrby("r:views", 9) == 10
    assert await redis.decr("r:views") == 9
    assert await redis.get("r:views") == "9"
    assert await eventually(us.counter("r:views").value, lambda count: count == 9) == 9
    await redis.set("r:text", "5")
    assert (await redis.incr("r:text"), await redis.get("r:text")) == (6, "6")


async def test_collections(redis: Redis, eu: Client) -> None:
    assert await redis.sadd("r:set", "a", "b") == 2
    assert await redis.sadd("r:set", "b", "c") == 1
    assert await redis.smembers("r:set") == {"a", "b", "c"}
    assert await redis.srem("r:set", "a", "x") == 1
    assert (await redis.sismember("r:set", "a"), await redis.scard("r:set")) == (0, 2)
    assert await eu.set("r:set").members() == {"b", "c"}
    await eu.set("r:set").add(7)  # a number, which Redis cannot name otherwise than as text
    assert (await redis.sismember("r:set", "7"), await redis.srem("r:set", "7")) == (1, 1)
    assert await redis.hset("r:hash", mapping={"name": "Ada", "city": "London"}) == 2
    assert await redis.hincrby("r:hash", "logins", 2) == 2
    assert await redis.hgetall("r:hash") == {"name": "Ada", "city": "London", "logins": "2"}
    assert (await redis.hget("r:hash", "name"), await redis.hmget("r:hash", "city", "x")) == ("Ada", ["London", None])
    await redis.hset("r:hash", "logins", "reset")
    assert await redis.hget("r:hash", "logins") == "reset"
    assert (await redis.hdel("r:hash", "city", "x"), await redis.hlen("r:hash")) == (1, 2)
    assert await redis.zadd("r:board", {"ada": 3, "bob": 1.5, "eve": 2}) == 3
    assert await redis.zincrby("r:board", 2, "bob") == 3.5
    assert await redis.zrange("r:board", 0, -1) == ["eve", "ada", "bob"]
    assert await redis.zrevrange("r:board", 0, 1, withscores=True) == [("bob", 3.5), ("ada", 3.0)]
    assert (await redis.zscore("r:board", "ada"), await redis.zrevrank("r:board", "eve")) == (3.0, 2)
    assert (await redis.zrem("r:board", "ada"), await redis.zcard("r:board")) == (1, 2)
    assert await redis.pfadd("r:visitors", *range(1000)) == 1
    assert 940 < await redis.pfcount("r:visitors") < 1060
    types = [await redis.type(f"r:{name}") for name in ("set", "hash", "board", "nobody")]
    assert types == ["set", "hash", "zset", "none"]


async def test_further_commands_of_collections(redis: Redis) -> None:
    await redis.zadd("f:z", {"b": 1, "aa": 1, "c": 2, "d": 3.5})
    assert await redis.zadd("f:options", {"NX": 1}) == 1  # a member, not an option
    assert await redis.zrange("f:z", 0, 1) == ["aa", "b"]  # ties in the order of their text, not of their length
    assert await redis.zrevrangebyscore("f:z", "(3.5", "-inf", 1, 5, withscores=True) == [("b", 1), ("aa", 1)]
    assert (await redis.zcount("f:z", "(1", "+inf"), await redis.zrank("f:z", "c")) == (2, 2)
    assert (await redis.zremrangebyrank("f:z", 0, -4), await redis.zremrangebyscore("f:z", 2, 3)) == (1, 1)
    assert await redis.zmscore("f:z", ["aa", "b", "c", "d"]) == [None, 1, None, 3.5]
    await redis.hset("f:h", mapping={"a": "one", "b": "2"})
    assert (await redis.hkeys("f:h"), await redis.hvals("f:h")) == (["a", "b"], ["one", "2"])
    assert (await redis.hexists("f:h", "a"), await redis.hscan("f:h", match="b*")) == (True, (0, {"b": "2"}))
    await asyncio.gather(redis.sadd("f:s", "a", "b"), redis.sadd("f:t", "b", "c"))
    assert (await redis.sinter("f:s", "f:t"), await redis.sdiff("f:s", "f:t")) == ({"b"}, {"a"})
    assert await redis.smismember("f:s", ["c", "a"]) == [0, 1]


async def test_one_command_on_one_key_is_atomic(redis: Redis) -> None:
    with pytest.raises(ResponseError, match="not a valid float"):
        await redis.execute_command("ZADD", "a:z", 1, "p", "nan", "q")
    assert await redis.zcard("a:z") == 0
    for number in range(10):
        writing = asyncio.ensure_future(redis.hset("a:h", mapping={"x": number, "y": number}))
        while not writing.done():
            assert len(set(await redis.hmget("a:h", "x", "y"))) == 1
        await writing


async def test_an_overwritten_counter_does_not_return_when_the_string_expires(redis: Redis) -> None:
    await redis.incr("a:n")
    await redis.set("a:n", "x", px=1)
    assert await eventually(lambda: redis.get("a:n"), lambda value: value != "x") is None


async def exchange(redis: Redis, *lines: str) -> list[str]:
    """Send inline commands and QUIT on a new connection; return the lines of the answers before the last."""
    reader, writer = await asyncio.open_connection("127.0.0.1", redis.connection_pool.connection_kwargs["port"])
    writer.write("\r\n".join([*lines, "QUIT", ""]).encode())
    *answers, last = (await reader.read()).decode().splitlines()
    writer.close()
    assert last == "+OK"
    return answers


async def test_hello_changes_the_protocol_of_the_answers_that_follow(redis: Redis) -> None:
    reads = "ZRANGE 3:z 0 -1 WITHSCORES", "HGETALL 3:h", "SMEMBERS 3:s", "GET 3:k"
    answers = " ".join(await exchange(redis, "ZADD 3:z 1.5 m", "HELLO 4", *reads, "HELLO 3", *reads))
    assert answers.startswith(":1 -NOPROTO unsupported protocol version *2 $1 m $3 1.5 *0 *0 $-1 %7 ")
    assert answers.endswith(" *1 *2 $1 m ,1.5 %0 ~0 _")
    async with Redis(port=redis.connection_pool.connection_kwargs["port"], protocol=3) as client:
        assert await client.zscore("3:z", "m") == 1.5


async def test_a_command_without_keys_sees_all_before_it_and_none_after_it(redis: Redis) -> None:
    assert await exchange(redis, "SET o:1 x", "KEYS o:*", "SET o:2 x") == ["+OK", "*1", "$3", "o:1", "+OK"]


async def test_the_gateway_tells_the_truth_about_itself(redis: Redis) -> None:
    before = await redis.info()
    assert await exchange(redis, "CLIENT GETNAME", "CLIENT SETNAME web", "CLIENT GETNAME") == [
        "$-1",
        "+OK",
        "$3",
        "web",
    ]
    after = await redis.info("stats")
    assert after["total_connections_received"] == before["total_connections_received"] + 1
    assert after["total_commands_processed"] == before["total_commands_processed"] + 5
    assert (before["datacenter"], "datacenter" in after) == ("eu", False)
    assert await redis.config_get("data*", "nothing") == {"databases": "1"}
    commands = await redis.command()
    assert (commands["mset"]["arity"], commands["mset"]["step_count"], "lpush" in commands) == (-3, 2, False)
    for refused in ("CONFIG SET timeout 1", "CLIENT TRACKING ON", "COMMAND GETKEYS GET k"):
        assert (await exchange(redis, refused))[0].startswith("-ERR")


async def test_dbsize_counts_each_key_once_or_refuses(eu: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    carts = eu.bucket("carts")
    dbsize = introspection.Introspection(eu, StoredKeys(carts), introspection.Figures(), 1).table["dbsize"].run
    before = await dbsize([])
    await asyncio.gather(carts.put("size:1", 1), carts.set("size:1").add(1), carts.board("size:2").set(1, 1))
    assert await dbsize([]) == before + 2
    monkeypatch.setattr(introspection, "COUNTED_MAX", 1)
    with pytest.raises(InvalidRequest, match="crdtkv stats"):
        await dbsize([])


async def test_keys_are_found(redis: Redis) -> None:
    names = {f"matched:{number}" for number in range(40)}
    await redis.mset(dict.fromkeys(names, "x"))
    await redis.delete("matched:0")
    assert {key async for key in redis.scan_iter(match="matched:*")} == names - {"matched:0"}
    assert set(await redis.keys("matched:[^1-9]*")) == set()
    assert set(await redis.keys("matched:\\*")) == set()
    assert set(await redis.keys("matched:1?")) == {f"matched:{number}" for number in range(10, 20)}


async def test_a_pipeline_keeps_the_order_of_each_key(redis: Redis) -> None:
    async with redis.pipeline(transaction=False) as pipeline:
        for number in range(50):
            pipeline.set("r:order", str(number))
            pipeline.get("r:order")
            pipeline.set(f"r:other:{number}", "x")
        answers = await pipeline.execute()
    assert answers[1::3] == [str(number) for number in range(50)]


async def test_what_is_refused_says_what_to_do_instead(redis: Redis) -> None:
    for command, reason in (
        (("FCALL", "f", "0"), "FCALL is not supported: there are no functions; use EVAL"),
        (("SELECT", "3"), "DB index is out of range: start the gateway with --db 3=BUCKET"),
        (("SET", "x", "1", "EX", "0"), "invalid expire time"),
        (("ZADD", "x", "inf", "m"), "use a large number"),
        (("LPUSH", "x", "1"), "LPUSH is not supported: there are no lists"),
        (("SCAN", "-1"), "invalid cursor"),
        (("NOPE",), "unknown command 'NOPE'"),
        (("GET",), "wrong number of arguments"),
        (("INCRBY", "r:n", "many"), "not an integer"),
    ):
        with pytest.raises(ResponseError, match=reason.replace("(", r"\(")):
            await redis.execute_command(*command)


async def test_redis_cli_and_junk(redis: Redis) -> None:
    port = redis.connection_pool.connection_kwargs["port"]
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET / HTTP/1.1\r\n\r\n")
    assert (await reader.read()).startswith(b"-ERR Protocol error")
    writer.close()
    program = shutil.which("redis-cli")
    if program is None:
        pytest.skip("redis-cli is not on this machine")
    process = await asyncio.create_subprocess_exec(
        program, "-p", str(port), "set", "cli", "works", stdout=asyncio.subprocess.PIPE
    )
    assert await process.communicate() == (b"OK\n", None)


async def test_a_transaction_is_a_queued_batch(redis: Redis) -> None:
    async with redis.pipeline() as pipeline:
        pipeline.incr("multi:n").set("multi:s", "x").incr("multi:s").incr("multi:n")
        first, _, failed, second = await pipeline.execute(raise_on_error=False)
    assert (first, type(failed), second) == (1, ResponseError, 2)
    answers = await exchange(redis, "EXEC", "MULTI", "MULTI", "GET multi:n", "EXEC")
    assert [line.split()[0] for line in answers] == ["-ERR", "+OK", "-ERR", "+QUEUED", "*1", "$1", "2"]


@pytest.mark.parametrize("ending", [["DISCARD"], ["GET", "EXEC"], ["NOPE", "EXEC"], ["LPUSH k v", "EXEC"], []])
async def test_no_command_of_an_abandoned_transaction_is_applied(redis: Redis, ending: list[str]) -> None:
    answers = await exchange(redis, "MULTI", "INCR multi:never", *ending)
    assert answers[:2] == ["+OK", "+QUEUED"]
    assert answers[-1].startswith("-EXECABORT") == ("EXEC" in ending)
    assert await redis.get("multi:never") is None


@pytest.mark.parametrize(
    ("before", "command"),
    [
        ("DEL r:one", "SADD r:one m"),
        ("SET r:one x", "DEL r:one"),
        ("SADD r:one m", "DEL r:one"),
        ("ZADD r:one 1 m", "ZREM r:one m"),
        ("DEL r:one", "HSETNX r:one f x"),
        ("DEL r:one", "SETNX r:one x"),
        ("SET r:one x", "GETDEL r:one"),
        ("INCR r:one", "EXPIRE r:one 1000 NX"),
        ("SET r:one x EX 1000", "PERSIST r:one"),
        ("DEL r:one", "PFADD r:one m"),
    ],
)
async def test_one_of_concurrent_commands_at_two_gateways_wins(
    redis: Redis, beside: Redis, before: str, command: str
) -> None:
    for _ in range(3):
        await redis.delete("r:one")
        await redis.execute_command(*before.split())
        replies = await asyncio.gather(*(client.execute_command(*command.split()) for client in 3 * [redis, beside]))
        assert sum(map(bool, replies)) == 1


async def test_no_increment_of_a_string_is_lost_between_two_gateways(redis: Redis, beside: Redis) -> None:
    await redis.set("two:n", 10, ex=1000)
    assert sorted(await asyncio.gather(*(client.incr("two:n") for client in 6 * [redis, beside]))) == [*range(11, 23)]
    assert 0 < await beside.ttl("two:n") <= 1000


async def test_an_expiry_survives_the_increments_of_a_string_at_another_gateway(redis: Redis, beside: Redis) -> None:
    for _ in range(5):
        await redis.set("two:e", 0)
        await asyncio.gather(redis.expire("two:e", 1000), *(beside.incr("two:e") for _ in range(4)))
        assert 0 < await redis.ttl("two:e") <= 1000


async def test_messages_reach_the_subscribers_of_all_gateways_in_order(cluster: LocalCluster, redis: Redis) -> None:
    await redis.publish("news:0", "too early")
    async with (
        gateway(cluster, dc="us") as port,
        Wire.to(port) as far,
        Wire.to(redis.connection_pool.connection_kwargs["port"]) as near,
    ):
        await far.ask(b"PSUBSCRIBE", b"news:[12]")
        await near.ask(b"SUBSCRIBE", b"news:1")
        async with redis.pipeline(transaction=False) as pipeline:
            for number in range(150):
                pipeline.publish(f"news:{number % 3}", number)
            assert await pipeline.execute() == 50 * [0, 1, 0]
        async with asyncio.timeout(PATIENCE_S):
            for wire, channels in ((near, [1]), (far, [1, 2])):
                wanted = [number for number in range(150) if number % 3 in channels]
                assert [int((await wire.reply())[1][-1][1]) for _ in wanted] == wanted
        await far.ask(b"SUBSCRIBE", b"news:1")
        await eventually(lambda: redis.pubsub_numsub("news:1"), lambda counts: counts == [("news:1", 2)])
    await eventually(lambda: redis.pubsub_channels("news:*"), lambda channels: not channels)
    assert await redis.keys("__redis__*") == []


async def test_a_client_that_stops_sending_still_gets_its_answers(redis: Redis) -> None:
    async with Wire.to(redis.connection_pool.connection_kwargs["port"]) as wire:
        wire.writer.write(3 * (b"*2\r\n$4\r\nECHO\r\n$3000000\r\n%b\r\n" % bytes(3_000_000)) + b"INCR r:half\r\n")
        await wire.writer.drain()
        wire.writer.write_eof()
        assert (await wire.reader.read()).endswith(b"\0\r\n:1\r\n")


async def test_a_drop_disconnects_subscribers_and_they_can_subscribe_again(cluster: LocalCluster, eu: Client) -> None:
    await eu.create_bucket("r-dropped")
    async with gateway(cluster, "--bucket", "r-dropped") as port, asyncio.timeout(PATIENCE_S):
        async with Wire.to(port) as wire:
            await wire.ask(b"SUBSCRIBE", b"news")
            await eu.drop_bucket("r-dropped")
            assert await wire.reader.read() == b""
        await eu.create_bucket("r-dropped")
        async with Wire.to(port) as wire:
            assert (await wire.ask(b"SUBSCRIBE", b"news"))[1][0] == ("$", b"subscribe")
    await eu.drop_bucket("r-dropped")
