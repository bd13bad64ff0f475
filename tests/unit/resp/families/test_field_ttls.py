"""Fields with a TTL of their own, as an import from Redis writes them."""

import pytest

from tests.unit.resp.in_memory import Gateway


@pytest.mark.interpreted
@pytest.mark.parametrize("lines", ["{}", "MULTI; {0}; {0}; EXPIRE h 500; EXEC", "EXPIRE h 500; {}"])
async def test_an_increment_keeps_the_ttl_of_its_field_but_does_not_adopt_that_of_its_key(lines):
    redis = Gateway()
    own, plain = (redis.kv.map("h").register(name) for name in ("own", "plain"))
    await own.put("1", ttl=1000)
    end_s = (await own.entry()).expires_at_s
    increments = lines.format("HINCRBY h own 1; HINCRBY h plain 1").split(";")
    for line in ("HSET h plain 1", "EXPIRE h 2000", *increments, "PERSIST h"):
        assert not any(part.startswith("-") for part in await redis(line))
    assert (await own.entry()).expires_at_s == pytest.approx(end_s, abs=100)
    assert (await plain.entry()).expires_at_s is None
