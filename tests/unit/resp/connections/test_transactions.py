"""`MULTI` without `WATCH` is one write if it has one key, and a batch if it cannot be."""

import pytest

from crdtkv.crdt.guards import TERMS
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest
from crdtkv.features import features_of
from crdtkv.wire.client_messages import MutateRequest
from tests.unit.resp.in_memory import Gateway

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]


@pytest.mark.parametrize(
    ("before", "between", "lines", "answer"),
    [
        ("SET k token", "DEL k", ["GET k", "CLIENT ID", "DEL k"], ["$-1", ":1", ":0"]),
        ("INCR k", "INCR k", ["GET k", "DEL k"], ["2", ":1"]),
        ("INCR k", "INCR k", ["GET k", "INCR k"], ["2", ":3"]),
        ("ZADD k 1 a", "ZADD k 2 b", ["ZCARD k", "ZADD k 3 c"], [":2", ":1"]),
        ("ZADD k 1 a", "ZADD k 2 b", ["ZADD k 3 c", "ZRANK k c"], [":1", ":2"]),
        ("SADD k a b", "SREM k b", ["SREM k a", "EXISTS k"], [":1", ":0"]),
        ("SADD k a", "EXPIRE k 100", ["SADD k b", "TTL k"], [":1", ":100"]),
        ("SET k a", "EXPIRE k 100", ["TTL k", "SET k b"], [":100", "+OK"]),
    ],
)
async def test_a_transaction_runs_again_if_its_key_has_changed(before, between, lines, answer):
    redis = Gateway()
    await redis(before)
    redis.before_write = between
    assert await redis.transaction(*lines) == answer


async def test_an_increment_of_a_hyperloglog_fails_as_it_does_alone():
    redis = Gateway()
    assert (await redis.transaction("PFADD k a", "INCR k"))[1:] == await redis("INCR k")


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


@pytest.mark.parametrize(
    ("write", "read", "last"),
    [("ZINCRBY k 1 {}", "ZSCORE k 0", "101"), ("HINCRBY k {} 1", "HGET k 0", "101"), ("INCR k", "GET k", "301")],
)
async def test_many_increments_are_one_write(write, read, last):
    redis = Gateway()
    redis.before_write = write.format(0)
    first, *_, final = await redis.transaction(read, *map(write.format, 100 * [0, 1, 2]), read)
    assert (first, final, await redis(read)) == ("1", last, [last])


@pytest.mark.parametrize(
    ("fill", "lines", "answer"),
    [
        ("HSET k {} v", ["HGET k a", "HSET k a w", "EXPIRE k 100"], ["v", ":0", ":1"]),
        ("SADD k {}", ["SREM k a", "EXISTS k"], [":1", ":1"]),
        ("ZADD k 1 {}", ["ZINCRBY k 1 a", "ZREVRANK k a", "ZPOPMIN k", "ZRANGE k 0 0"], ["2", ":0", "b", "1", "c"]),
    ],
)
async def test_a_transaction_reads_and_guards_only_what_it_uses(fill, lines, answer):
    async def noted(request):
        requests.append(type(request))
        reply = await ask(request)
        assert "unused" not in repr(reply)
        return reply

    redis, requests = Gateway(), []
    for name in ("a", "b", "c", "unused"):
        await redis(fill.format(name))
    ask, redis._ask, redis.before_write = redis._ask, noted, fill.format("other")
    assert (await redis.transaction(*lines), requests.count(MutateRequest)) == (answer, 1)


@pytest.mark.parametrize("plan", [b"", b"\xff", 1, [], [0, 1], [0, []], [0, ["rank"]], [0, ["delete"]], [0, [[], b""]]])
async def test_a_malformed_excerpt_or_malformed_terms_are_refused(plan):
    keys = Gateway()._connection._database().keys
    with pytest.raises(InvalidRequest):
        await keys.ask("board", b"k", "excerpt", plan if type(plan) is bytes else cbor.encode(plan))
    with pytest.raises(InvalidRequest):
        await keys.write("board", b"k", ["delete"], [TERMS, [plan, b"", False, "", False], b""])


async def test_blind_writes_get_through_although_the_key_keeps_changing(monkeypatch):
    monkeypatch.setattr("crdtkv.resp.connections.transactions._WASTED_MAX", 4)
    redis = Gateway()
    redis._interfere = lambda _: Gateway(redis.cluster)("HSET k a other")
    assert await redis.transaction("HSET k a v", "HSET k b v") == [":0", ":1"]


async def test_what_cannot_be_one_write_is_a_batch(monkeypatch):
    monkeypatch.setattr("crdtkv.resp.stored.draft.STEPS_MAX", 4)
    redis = Gateway()
    assert await redis.transaction(*2 * ["ZINCRBY k 1 m", "ZADD k 5 m"], "ZCARD k") == ["1", ":0", "6", ":0", ":1"]
    assert await redis.transaction("ZADD a 1 m", "ZUNIONSTORE b 1 a") == [":1", ":1"]
    redis.view.features = features_of(3)
    assert await redis.transaction("SET s 1", "GET s") == ["+OK", "1"]
