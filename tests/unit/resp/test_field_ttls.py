"""Fields with a TTL of their own, as an import from Redis writes them."""

import pytest

from tests.unit.resp.in_memory import Gateway


@pytest.mark.interpreted
async def test_an_increment_keeps_the_ttl_of_its_field_but_does_not_adopt_that_of_its_key():
    redis = Gateway()
    own, plain = (redis.kv.map("h").register(name) for name in ("own", "plain"))
    await own.put("1", ttl=1000)
    end_s = (await own.entry()).expires_at_s
    for line in ("HSET h plain 1", "EXPIRE h 2000", "HINCRBY h own 1", "HINCRBY h plain 1", "PERSIST h"):
        assert await redis(line) in ([":1"], [":2"])
    assert (await own.entry()).expires_at_s == pytest.approx(end_s, abs=100)
    assert (await plain.entry()).expires_at_s is None
