"""What type checkers know of the public client. `test_types.py` verifies it; none of this runs."""

from typing import Any, assert_type

import crdtkv
import crdtkv.sync


async def of_the_asynchronous_client(kv: crdtkv.Client) -> None:
    await kv.bucket("carts").put("user:1", {"name": "Ada"})
    await kv.register("user:1").put(7)
    texts = kv.bucket("carts", of=crdtkv.TEXT)
    assert_type(texts, crdtkv.Bucket[str])
    assert_type(await kv.set("tags", of=crdtkv.TEXT).members(), set[str])
    assert_type(await kv.set("tags").members(), set[Any])
    assert_type(await kv.counter("views").increment(), int)
    assert_type(await texts.get("a"), str | None)
    assert_type(await texts.get("a", ""), str)
    assert_type(await texts.get("a", default=0), str | int)
    assert_type(await texts.get_many(["a"]), dict[str, str | crdtkv.CrdtkvError | None])
    assert_type(await texts.modify("a", lambda text: text + "!", default=""), str)
    assert_type(await kv.bucket("lists", of=crdtkv.model(list[int])).get("a", []), list[int])
    await kv.modify("visits", lambda count: count + 1, default=0)
    print((await kv.get("user:1", {}))["name"])
    await kv.create_bucket("copy", **(await kv.describe_bucket("carts")).options)
    await kv.alter_bucket("carts", consistency=crdtkv.ONE, ttl_s=60, datacenters=None)
    async for key, entry in texts.scan("user:"):
        assert_type(key, str | bytes)
        assert_type(entry.siblings, list[str])
        await kv.get_many([key])


def of_the_synchronous_client(kv: crdtkv.sync.Client) -> None:
    kv.bucket("carts").put("user:1", {"name": "Ada"})
    assert_type(kv.set("tags", of=crdtkv.TEXT).members(), set[str])
    texts = kv.bucket("carts", of=crdtkv.TEXT)
    assert_type(texts.get("a"), str | None)
    assert_type(texts.get("a", ""), str)
    assert_type(texts.get_many(["a"]), dict[str, str | crdtkv.CrdtkvError | None])
    assert_type(kv.ping(), float)
    for _, entry in kv.bucket("carts", of=crdtkv.TEXT).scan():
        assert_type(entry.siblings, list[str])
