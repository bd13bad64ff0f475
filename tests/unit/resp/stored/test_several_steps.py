"""A command of several steps that fails has changed nothing, and none erases a write that it has not seen."""

import asyncio
import contextlib

import pytest

from crdtkv.errors import Forbidden
from crdtkv.features import features_of
from crdtkv.ids import parse_identity
from crdtkv.resp.stored import turns
from tests.unit.node.several_nodes import Cluster, config
from tests.unit.resp.in_memory import Gateway

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]
REFUSAL = str(Forbidden("write", "default"))
#: By type: a write that counts once each time, and a read of the count.
COUNTS = {
    "counter": ("INCR {}", "GET {}"),
    "string": ("SETNX {0} 0; INCR {0}", "GET {}"),
    "hash": ("HINCRBY {} f 1", "HGET {} f"),
    "zset": ("ZINCRBY {} 1 m", "ZSCORE {} m"),
}


async def run(redis, lines):
    return [(await redis(line))[0] for line in lines.split(";")][-1]


def refusing(redis, key):
    """Refuse the writes of a gateway to one key."""
    ask = redis._ask

    async def checked(request):
        is_write = getattr(request, "operation", "get") != "get"
        if is_write and parse_identity(request.identity).key == key:
            raise Forbidden("write", "default")
        return await ask(request)

    redis._ask = checked


@pytest.mark.parametrize("version", [3, 4])
@pytest.mark.parametrize(
    ("add", "store"), [("SADD {} {}", "SUNIONSTORE a a b"), ("ZADD {} 1 {}", "ZUNIONSTORE a 2 a b")]
)
async def test_a_result_that_is_too_large_leaves_the_destination(add, store, version):
    redis = Gateway()
    redis.view.cluster_version, redis.view.features = version, features_of(version)
    for key, letter in ("a1", "a2", "b3", "b4"):
        await redis(add.format(key, letter * 400_000))
    assert (await redis(store))[0].startswith("-VALUE_TOO_LARGE")
    assert await redis(f"{add[0]}CARD a") == [":2"]


async def test_a_store_into_one_of_its_sources_keeps_a_concurrent_add():
    redis = Gateway()
    await run(redis, "SADD a 1; EXPIRE a 100; SADD b 2")
    redis.before_write = "SADD a 3"
    assert await redis("SUNIONSTORE a a b") == [":3"]
    assert (await redis("SMEMBERS a"), await redis("TTL a")) == (["1", "2", "3"], [":-1"])


@pytest.mark.parametrize("kind", COUNTS)
async def test_each_write_beside_a_rename_counts_in_one_of_the_keys(kind):
    (write, read), redis = COUNTS[kind], Gateway(Cluster(config(1)))
    other, ask, writes = Gateway(redis.cluster), redis._ask, iter(range(24))
    await run(redis, write.format("old"))

    async def disturbed(request):
        if next(writes, None) is not None:
            await run(other, write.format("old"))
        return await ask(request)

    redis._ask = disturbed
    assert await redis("RENAME old new") == ["+OK"]
    counts = [await run(other, read.format(key)) for key in ("old", "new")]
    assert sum(int(count) for count in counts if count != "$-1") == 25 - len([*writes])


class Died(BaseException):
    pass


@pytest.mark.parametrize("kind", COUNTS)
async def test_a_gateway_that_dies_at_any_write_of_a_rename_loses_no_write(kind):
    (write, read), other = COUNTS[kind], Gateway(Cluster(config(1)))
    for last in range(1, 10):
        await run(other, f"DEL old new; {write.format('old')}")
        redis, writes = Gateway(other.cluster), []

        async def dying(request, ask=redis._ask, writes=writes, last=last):
            if getattr(request, "operation", "get") != "get":
                writes.append(request)
                if len(writes) == 1:
                    await run(other, write.format("old"))
                if len(writes) > last:
                    raise Died
            return await ask(request)

        redis._ask = dying
        with contextlib.suppress(Died):
            await redis("RENAME old new")
        assert "2" in [await run(other, read.format(key)) for key in ("old", "new")], last
        if len(writes) <= last:
            break


@pytest.mark.parametrize("beside", [False, True])
async def test_a_rename_that_never_finds_its_source_unchanged_erases_nothing(beside, monkeypatch):
    monkeypatch.setattr(turns, "ATTEMPTS_MAX", 2)
    redis = Gateway(Cluster(config(1)))
    other, ask, added = Gateway(redis.cluster), redis._ask, []
    await run(redis, "SADD old 0; SADD new kept")

    async def disturbed(request):
        if hasattr(request, "operation") and parse_identity(request.identity).key == b"old":
            added.append(str(len(added) + 1))
            await run(other, f"SADD old {added[-1]}" + "; SADD new more" * (beside and len(added) == 1))
        return await ask(request)

    redis._ask = disturbed
    assert (await redis("RENAME old new"))[0].startswith("-INCOMPLETE" if beside else "-TRYAGAIN")
    assert await other("SMEMBERS old") == ["0", *added]
    assert sorted(await other("SMEMBERS new")) == (["0", "more"] if beside else ["kept"])


@pytest.mark.parametrize("held", ["PING", "SET new x EX 100", "SADD new x"])
@pytest.mark.parametrize("kind", COUNTS)
async def test_a_rename_that_cannot_take_its_source_restores_the_destination(kind, held, monkeypatch):
    monkeypatch.setattr("crdtkv.resp.stored.stored_keys.StoredKeys.now_ms", property(lambda _: now_ms))
    (write, read), redis = COUNTS[kind], Gateway(Cluster(config(1)))
    now_ms, *_ = await redis.kv._scope.ref("register", "old").query("expiry", (), None, None)  # it stands still
    await run(redis, f"{write.format('old')}; {held}")
    reads = read.format("old"), "TYPE new", "TTL new", "GET new", "SMEMBERS new"
    before = [await redis(line) for line in reads]
    refusing(redis, b"old")
    assert await redis("RENAME old new") == [f"-NOPERM {REFUSAL}"]
    assert [await redis(line) for line in reads] == before


@pytest.mark.parametrize("kind", COUNTS)
async def test_a_rename_that_fails_keeps_one_write_to_its_copy(kind):
    (write, read), redis = COUNTS[kind], Gateway(Cluster(config(1)))
    other = Gateway(redis.cluster)
    await run(redis, write.format("old"))
    refusing(redis, b"old")
    ask = redis._ask

    async def overtaken(request):
        if getattr(request, "operation", "get") != "get" and parse_identity(request.identity).key == b"old":
            await run(other, write.format("new"))
        return await ask(request)

    redis._ask = overtaken
    assert (await redis("RENAME old new"))[0].startswith("-INCOMPLETE")
    assert [await run(other, read.format(key)) for key in ("old", "new")] == ["1", "2"]


@pytest.mark.parametrize("second", ["a", "b"])
@pytest.mark.parametrize(
    ("before", "command"),
    [("SADD k m", "RENAME k {}"), ("INCR k", "RENAME k {}"), ("SET k v", "RENAME k {}"), ("SADD k m", "SMOVE k {} m")],
)
async def test_of_two_moves_at_any_distance_the_value_ends_in_one_key(before, command, second):
    redis = Gateway(Cluster(config(1)))
    for passing in range(40):
        await run(redis, f"DEL k a b; {before}")
        slow, waits = Gateway(redis.cluster), iter(range(passing))
        ask, other = slow._ask, []

        async def overtaken(request, ask=ask, waits=waits, other=other):
            if next(waits, None) is None and not other:
                other.append(asyncio.ensure_future(redis(command.format(second))))
            await asyncio.gather(*other)
            return await ask(request)

        slow._ask = overtaken
        await slow(command.format("a"))
        assert (await redis("EXISTS a b"), await redis("EXISTS k")) == ([":1"], [":0"]), passing
        if not other:
            break


@pytest.mark.parametrize(("key", "command"), [(b"a", "SMOVE a b m"), (b"b", "SMOVE a b m"), (b"d", "MSETNX c 1 d 2")])
async def test_a_refused_second_write_undoes_the_first(key, command):
    redis = Gateway()
    await redis("SADD a m")
    refusing(redis, key)
    assert await redis(command) == [f"-NOPERM {REFUSAL}"]
    assert (await redis("SMEMBERS a"), await redis("EXISTS b c d")) == (["m"], [":0"])


async def test_a_command_that_has_written_some_of_its_keys_says_so():
    redis = Gateway()
    refusing(redis, b"b")
    assert await redis("MSET a 1 b 2") == [f"-INCOMPLETE only 1 of 2 keys were written: {REFUSAL}"]
