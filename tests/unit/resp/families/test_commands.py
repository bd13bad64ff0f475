"""Commands of the gateway on node cores in memory: levels, large commands, large scores and connection set-up."""

import pytest

from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.features import features_of
from tests.unit.resp.in_memory import Gateway

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]
MANY = [str(number) for number in range(MAX_ELEMENTS + 1)]


@pytest.mark.parametrize(
    ("command", "answer", "then"),
    [
        ("SET k v EX 60", "+OK", "v"),
        ("SETEX k 60 v", "+OK", "v"),
        ("STRLEN k", ":1", "1"),
        ("MGET absent", "$-1", "1"),
        ("TTL k", ":-1", "1"),
        ("DEL k", ":1", "$-1"),
    ],
)
async def test_a_linearizable_gateway_handles_the_other_types_under_a_key(command, answer, then):
    redis = Gateway()
    await redis.kv.counter("k").increment()
    await redis.kv.set("k").add("m")
    redis.default = "LINEARIZABLE"
    assert await redis(command) == [answer]
    assert await redis("GET k") == [then]


@pytest.mark.long
async def test_commands_for_hashes_take_more_fields_than_one_request():
    redis = Gateway()
    await redis("HINCRBY h 0 5")
    assert await redis("HSET h " + " ".join(f"{name} {name}" for name in MANY)) == [f":{len(MANY) - 1}"]
    assert await redis("HMGET h " + " ".join(MANY)) == MANY
    assert await redis("HDEL h " + " ".join(MANY)) == [f":{len(MANY)}"]
    assert await redis("HLEN h") == [":0"]


@pytest.mark.long
async def test_commands_for_sorted_sets_take_more_members_than_one_request():
    redis = Gateway()
    assert await redis("ZADD z " + " ".join(f"{name} {name}" for name in MANY)) == [f":{len(MANY)}"]
    assert await redis("ZREM z " + " ".join(MANY)) == [f":{len(MANY)}"]
    assert await redis("ZCARD z") == [":0"]


@pytest.mark.parametrize("score", [2**53 + 1, 1700000000000000001, 2**63 - 2, 2 - 2**63])
async def test_integer_scores_are_exact(score):
    redis = Gateway()
    await redis(f"ZADD z {score + 1} a {score} b {score - 1} c")
    assert await redis("ZSCORE z b") == await redis("ZINCRBY z 0 b") == [str(score)]
    assert await redis("ZRANGE z 0 -1") == ["c", "b", "a"]
    for bounds in (f"{score} {score}", f"({score - 1} ({score + 1}"):
        assert await redis(f"ZRANGEBYSCORE z {bounds} WITHSCORES") == ["b", str(score)]
    assert await redis(f"ZCOUNT z ({score + 1} +inf") == await redis(f"ZCOUNT z -inf ({score - 1}") == [":0"]


async def test_the_set_up_of_a_connection_is_accepted_where_it_is_true():
    redis = Gateway()
    for mode in ("NO-EVICT on", "no-touch ON", "NO-TOUCH OFF", "REPLY ON", "TRACKING off"):
        assert await redis(f"CLIENT {mode}") == ["+OK"]
    for mode in ("NO-EVICT", "NO-TOUCH maybe", "REPLY OFF", "TRACKING ON"):
        assert (await redis(f"CLIENT {mode}"))[0].startswith("-ERR")
    assert await redis("COMMAND DOCS") == await redis("COMMAND DOCS get") == []


async def test_a_key_with_several_types_from_an_earlier_gateway_stays_readable():
    redis = Gateway()
    await redis.kv.counter("k").increment(5)
    await redis.kv.put("k", "text")
    await redis.kv.set("k").add("m")
    await redis.kv.map("k").counter("f").increment(2)
    await redis.kv.board("k").set("z", 1)
    reads = "GET k", "SMEMBERS k", "HGETALL k", "ZRANGE k 0 -1"
    assert [await redis(read) for read in reads] == [["text"], ["m"], ["f", "2"], ["z"]]
    assert (await redis("DEL k"), await redis("EXISTS k")) == ([":1"], [":0"])


@pytest.mark.parametrize("command", ["SET k v EX 1", "EXPIRE k 1", "GETEX k EX 1", "RENAME k other", "DEL k"])
async def test_a_counter_under_a_string_does_not_come_back(command):
    redis = Gateway()
    await redis.kv.counter("k").increment(5)
    await redis.kv.put("k", "text")
    await redis(command)
    redis.cluster.run(2)
    assert await redis("GET k") == ["$-1"]


async def test_a_counter_that_is_incremented_while_it_is_overwritten_does_not_come_back():
    redis = Gateway()
    redis.before_write = "SET k 7 EX 1"
    assert (await redis("INCR k"), await redis("GET k")) == ([":8"], ["8"])
    redis.cluster.run(2)
    assert await redis("GET k") == ["$-1"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "command", "between", "answer", "read", "left"),
    [
        ("SADD k a", "SADD k a b c", "SADD k b", [":1"], "SCARD k", [":3"]),
        ("SADD k a", "SPOP k", "SREM k a", ["$-1"], "SCARD k", [":0"]),
        ("SET k v", "DEL k", "DEL k", [":0"], "GET k", ["$-1"]),
        ("ZADD k 1 a", "ZREM k a", "ZREM k a", [":0"], "ZCARD k", [":0"]),
        ("ZADD k 1 a", "ZADD k GT 2 a", "ZADD k 3 a", [":0"], "ZSCORE k a", ["3"]),
        ("ZADD k 1 a 2 b", "ZPOPMIN k", "ZINCRBY k 5 a", ["b", "2"], "ZRANGE k 0 -1", ["a"]),
        ("ZADD k 1 a 2 b", "ZREMRANGEBYRANK k 0 -2", "ZADD k 3 c", [":2"], "ZRANGE k 0 -1", ["c"]),
        ("HSET k a 1", "HSETNX k b 1", "HSET k b 2", [":0"], "HGET k b", ["2"]),
        ("HSET k a 1", "HINCRBY k a 1", "HSET k a 5", [":6"], "HGET k a", ["6"]),
        ("HINCRBY k a 1", "HINCRBY k a 1", "HSET k a 5", [":6"], "HLEN k", [":1"]),
        ("INCR k", "EXPIRE k 100 NX", "EXPIRE k 200 NX", [":0"], "TTL k", [":200"]),
        ("INCR k", "EXPIRE k 100 NX", "INCR k", [":1"], "TTL k", [":100"]),
        ("INCR k", "EXPIRE k -1 NX", "DEL k", [":0"], "TTL k", [":-2"]),
        ("INCR k", "EXPIRE k 100", "SET k v", [":1"], "TTL k", [":100"]),
        ("SADD k a", "EXPIRE k 100 LT", "EXPIRE k 50", [":0"], "TTL k", [":50"]),
        ("SET k v EX 50", "EXPIRE k 100 GT", "EXPIRE k 200 GT", [":0"], "TTL k", [":200"]),
        ("SET k v EX 50", "EXPIRE k -1 XX", "PERSIST k", [":0"], "GET k", ["v"]),
        ("SET k v EX 50", "PERSIST k", "PERSIST k", [":0"], "TTL k", [":-1"]),
        ("SET k v", "GETEX k EX 100", "SET k w", ["w"], "TTL k", [":100"]),
        ("SET k v EX 50", "GETEX k PERSIST", "SET k w EX 50", ["w"], "TTL k", [":-1"]),
        ("INCR k", "GETEX k PXAT 1", "INCR k", ["2"], "GET k", ["$-1"]),
        ("INCR k", "INCR k", "SET k 7", [":8"], "GET k", ["8"]),
        ("PFADD k a", "PFADD k b", "PFADD k b", [":0"], "PFCOUNT k", [":2"]),
        ("PFADD k a", "PFADD k b", "PFADD k c", [":1"], "PFCOUNT k", [":3"]),
        ("SET k v", "RENAMENX k new", "SET new w", [":0"], "MGET k new", ["v", "w"]),
        ("SADD k a", "COPY k new", "SADD new b", [":0"], "SMEMBERS new", ["b"]),
        ("INCR k", "GETDEL k", "INCR k", ["2"], "GET k", ["$-1"]),
        ("SADD k a", "RENAME k new", "SADD k b", ["+OK"], "SMEMBERS new", ["a", "b"]),
    ],
)
async def test_a_write_between_the_read_and_the_write_of_a_command_counts(before, command, between, answer, read, left):
    redis = Gateway()
    await redis(before)
    redis.before_write = between
    assert (await redis(command), await redis(read)) == (answer, left)


async def test_below_cluster_version_3_collections_are_changed_one_by_one():
    redis = Gateway()
    redis.view.cluster_version, redis.view.features = 2, features_of(2)
    for command, count in (("HSET h a 1 b 2", 2), ("HDEL h a b c", 2), ("ZADD z 1 a 2 b", 2), ("ZREM z a b", 2)):
        assert await redis(command) == [f":{count}"]
    assert await redis("EXISTS h z") == [":0"]


@pytest.mark.parametrize("command", ["MSET a 1 {} 2", "DEL a {}", "RENAME a {}", "HSET h f 1 {} 2", "ZADD z 1 p {} q"])
async def test_a_command_with_a_bad_argument_changes_nothing(command):
    redis = Gateway()
    await redis("SET a 0")
    assert (await redis(command.format("x" * 1025)))[0].startswith("-")
    assert (await redis("GET a"), await redis("EXISTS h z")) == (["0"], [":0"])


async def test_a_string_that_is_not_new_survives_a_change_of_its_expiry():
    redis = Gateway()
    await redis("SET k v")
    redis.cluster.run(2)
    assert [await redis(command) for command in ("EXPIRE k 100", "PERSIST k", "GET k")] == [[":1"], [":1"], ["v"]]


@pytest.mark.parametrize("length", [23, 24, 255, 256, 65535, 65536])
async def test_text_and_bytes_of_any_length_are_returned_as_they_are(length):
    redis = Gateway()
    for value in ("x" * length, b"x" * length):
        await redis.kv.put("k", value)
        assert await redis("GET k") == ["x" * length]
