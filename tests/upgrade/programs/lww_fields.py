"""Write, delete and read `lww` fields of one map, whose stored form depends on the cluster version.

Arguments: the name of this round, then those of the earlier ones.
"""

import asyncio
import sys

import crdtkv


async def main(name, *earlier):
    async with crdtkv.connect("datacenters.yaml", datacenter="eu", failover=False) as kv:
        fields = kv.map("lww fields")
        for field in (name, "overwritten", f"deleted {name}"):
            await fields.lww(field).put(name)
        await fields.lww(f"deleted {name}").delete()
        await fields.map("inner").lww(name).put(name)
        written = {one: one for one in (name, *earlier)}
        expected = {**written, "overwritten": name, "inner": written}
        assert await fields.value() == expected
        assert await fields.lww("overwritten").get() == name
        assert [entry.value async for _, entry in kv.keys_of("map").scan("lww fields")] == [expected]


asyncio.run(main(*sys.argv[1:]))
