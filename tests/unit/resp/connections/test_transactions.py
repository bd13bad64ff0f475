"""`MULTI` without `WATCH` is one write if it has one key, and a batch if it cannot be."""

import pytest

from crdtkv.features import features_of
from tests.unit.resp.in_memory import Gateway

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]


@pytest.mark.parametrize(
    ("before", "between", "lines", "answer"),
    [
        ("SET k token", "DEL k", ["GET k", "CLIENT ID", "DEL k"], ["$-1", ":1", ":0"]),
        ("INCR k", "INCR k", ["GET k", "DEL k"], ["2", ":1"]),
        ("INCR k", "INCR k", ["GET k", "INCR k"], ["2", ":3"]),
        ("ZADD k 1 a", "ZADD k 2 b", ["ZCARD k", "ZADD k 3 c"], [":2", ":1"]),
        ("SET k a", "EXPIRE k 100", ["TTL k", "SET k b"], [":100", "+OK"]),
    ],
)
async def test_a_transaction_runs_again_if_its_key_has_changed(before, between, lines, answer):
    redis = Gateway()
    await redis(before)
    redis.before_write = between
    assert await redis.transaction(*lines) == answer


async def test_a_count_stays_a_counter():
    redis = Gateway()
    assert [await redis.transaction("INCR k", "EXPIRE k 100 NX") for _ in range(2)] == [[":1", ":1"], [":2", ":0"]]
    assert (await redis.kv.counter("k").value(), await redis("TTL k")) == (2, [":100"])
    assert await redis.transaction("DEL k", "INCR k", "TTL k") == [":1", ":1", ":-1"]
    assert (await redis.kv.counter("k").value(), await redis("TTL k")) == (1, [":-1"])


@pytest.mark.parametrize(
    ("write", "size"), [("SADD k {}", "SCARD k"), ("ZADD k 1 {}", "ZCARD k"), ("HSET k {} v", "HLEN k")]
)
async def test_a_long_transaction_is_one_write(write, size):
    redis = Gateway()
    redis.before_write = write.format("other")
    replies = await redis.transaction(size, *map(write.format, [*range(300), 7]))
    assert (replies, await redis(size)) == (301 * [":1"] + [":0"], [":301"])


async def test_a_transaction_that_reads_is_refused_if_it_cannot_be_one_write():
    redis = Gateway()
    [reply] = await redis.transaction("ZCARD k", *256 * ["ZINCRBY k 1 m"])
    assert (reply.endswith("nothing was applied"), await redis("EXISTS k")) == (True, [":0"])


async def test_blind_writes_get_through_although_the_key_keeps_changing(monkeypatch):
    monkeypatch.setattr("crdtkv.resp.connections.transactions._WASTED_MAX", 4)
    redis = Gateway()
    redis._interfere = lambda _: Gateway(redis.cluster)("HINCRBY k views 1")
    assert await redis.transaction("HSET k a v", "HSET k b v") == [":1", ":1"]


async def test_what_cannot_be_one_write_is_a_batch(monkeypatch):
    monkeypatch.setattr("crdtkv.resp.stored.draft.STEPS_MAX", 4)
    redis = Gateway()
    assert await redis.transaction(*4 * ["ZINCRBY k 1 m"]) == [*"1234"]
    assert await redis.transaction("ZADD a 1 m", "ZUNIONSTORE b 1 a") == [":1", ":1"]
    redis.view.features = features_of(3)
    assert await redis.transaction("SET s 1", "GET s") == ["+OK", "1"]
