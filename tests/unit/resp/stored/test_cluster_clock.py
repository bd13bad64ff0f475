"""Unix times in commands are those of the nodes, whatever the gateway's clock says."""

import pytest
import pytest_asyncio

from crdtkv.errors import Forbidden
from tests.unit.resp.in_memory import Gateway

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]


@pytest_asyncio.fixture
async def redis():
    redis = Gateway()
    await Gateway(redis.cluster)("SET k v EX 50")
    redis.now_s = int((await redis.kv.entry("k")).expires_at_s) - 50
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
async def test_the_time_is_that_of_the_nodes(redis, command):
    assert int((await redis(command))[0]) == redis.now_s


async def test_a_user_who_may_only_write_gets_the_same_time(redis):
    async def refuse(*_):
        raise Forbidden("read", "default")

    redis.query = refuse
    assert await redis(f"SET k v EXAT {redis.now_s + 100}") == ["+OK"]
    assert (await redis.kv.entry("k")).expires_at_s == redis.now_s + 100
