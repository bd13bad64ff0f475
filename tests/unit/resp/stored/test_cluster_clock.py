"""Unix times in commands are those of the nodes, whatever the gateway's clock says."""

import asyncio
from types import SimpleNamespace

import pytest
import pytest_asyncio

from crdtkv.errors import Forbidden, Unavailable
from crdtkv.resp.stored import cluster_clock
from tests.unit.resp.in_memory import Gateway

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]


@pytest_asyncio.fixture(params=[-300, 300], ids=["behind", "ahead"])
async def redis(request, monkeypatch):
    redis = Gateway()
    await Gateway(redis.cluster)("SET k v EX 50")
    redis.now_s = int((await redis.kv.entry("k")).expires_at_s) - 50
    redis.wall_s = redis.now_s + request.param
    monkeypatch.setattr(cluster_clock, "time", SimpleNamespace(time=lambda: redis.wall_s, monotonic=lambda: 0.0))
    yield redis
    await redis.scripts.close()


@pytest.mark.parametrize(
    "command",
    [
        "EXPIREAT k {}",
        "PEXPIREAT k {}000 GT",
        "SET k v EXAT {}",
        "SET k v XX PXAT {}000",
        "GETEX k EXAT {}",
        "EVAL return(redis.call('expireat',KEYS[1],{})) 1 k",
    ],
)
async def test_a_key_expires_at_the_given_time(redis, command):
    end_s = redis.now_s + 100
    await redis(command.format(end_s))
    assert (await redis.kv.entry("k")).expires_at_s == end_s
    assert await redis("PEXPIRETIME k") == [f":{end_s}000"]


@pytest.mark.parametrize(
    "command", ["TIME", "EVAL return(redis.call('time')) 0", "EVAL return(redis.call('time')) 1 k"]
)
@pytest.mark.parametrize("jump_s", [-300, 300])
async def test_the_time_ignores_a_jump_of_the_gateways_clock(redis, command, jump_s):
    before = await redis(command)
    redis.wall_s += jump_s
    assert (int(before[0]), await redis(command)) == (redis.now_s, before)


async def test_commands_without_a_key_do_not_wait_for_silent_nodes(redis):
    asked = []

    async def hang(*_):
        asked.append(cluster_clock.time.monotonic())
        await asyncio.Future()

    redis.query = hang
    for now_s in (0, 1, cluster_clock.PAUSE_S):
        cluster_clock.time.monotonic = lambda now_s=now_s: now_s
        assert (int((await redis("TIME"))[0]), await redis("EVAL return(1) 0")) == (redis.wall_s, [":1"])
    assert asked == [0, cluster_clock.PAUSE_S]


async def test_the_time_is_read_again_after_a_suspension(redis):
    await redis("TIME")
    redis.wall_s += 2
    redis.cluster.now_s += 2
    assert int((await redis("TIME"))[0]) == redis.now_s + 2


@pytest.mark.parametrize(
    ("error", "answer"), [(Forbidden("read", "default"), "+OK"), (Unavailable(2, 0), "-UNAVAILABLE")]
)
async def test_the_gateways_clock_sets_an_expiry_only_for_a_user_who_cannot_ask(redis, error, answer):
    async def refuse(*_):
        raise error

    redis.query = refuse
    assert int((await redis("TIME"))[0]) == redis.wall_s
    assert (await redis(f"SET k v EXAT {redis.wall_s + 100}"))[0].split()[0] == answer
