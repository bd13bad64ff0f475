"""`create_bucket` at the start of an application, of which several processes may run."""

import asyncio

import pytest

import crdtkv


async def test_with_exist_ok_every_caller_gets_the_one_bucket():
    async with crdtkv.embedded() as kv:
        raced = await asyncio.gather(*(kv.create_bucket("b", exist_ok=True, ttl_s=ttl_s) for ttl_s in (1, 2, 3)))
        later = await kv.create_bucket("b", exist_ok=True, ttl_s=4)
        assert {bucket.ttl_s for bucket in raced} == {later.ttl_s}
        with pytest.raises(crdtkv.InvalidRequest, match="already exists"):
            await kv.create_bucket("b")
