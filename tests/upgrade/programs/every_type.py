"""An application that runs on any release and uses every data type. Each argument is `ACTION,ACTION:PREFIX`."""

import asyncio
import inspect
import json
import pickle
import sys
import time
from pathlib import Path

import crdtkv
from crdtkv.crdt.registry import TYPES

DOCUMENT = {"name": "Adá", "tags": [1, 2.5, None, True], "raw": b"\0\xff"}
LARGE = bytes(range(256)) * 400
MEMBERS = [f"member {number}" for number in range(600)]
TTL_S = 3600
EXPECTED = {
    "register": {"document": DOCUMENT, "large": LARGE, "siblings": "right", "expiring": 1},
    "lww": {"key": "second", "expiring": 1},
    "counter": {"key": 5},
    "bcounter": {"key": 7},
    "set": {"key": {"a"}, "large": set(MEMBERS[1:])},
    "rwset": {"key": {"a"}},
    "gset": {"key": {"a", 2}},
    "flag": {"key": True},
    "dwflag": {"key": True},
    "maxreg": {"key": 9},
    "minreg": {"key": 2.5},
    "hll": {"key": 3},
    "board": {"key": {"ada": 12.5}},
    "map": {"key": {"name": "Ada", "inner": {"visits": 2}}},
}


def connect(datacenter):
    nodes = json.loads(Path("datacenters.yaml").read_text())["datacenters"][datacenter]["nodes"]
    # A write that fails over is concurrent with the one before it. 0.1.0 only uses the data centers it is given.
    options = {"failover": False} if "failover" in inspect.signature(crdtkv.connect).parameters else {}
    return crdtkv.connect(*(f"127.0.0.1:{node['port']}" for node in nodes), timeout=30, **options)


async def write(kv, prefix):
    """Write `EXPECTED`, and save a context, a session token and a watch token for `resume`."""
    key = f"{prefix}key"
    session = kv.session()
    await session.put(f"{prefix}document", DOCUMENT)
    await kv.put_many({f"{prefix}large": LARGE, f"{prefix}deleted": 1, f"{prefix}siblings": "base"})
    await kv.delete(f"{prefix}deleted")
    base = await kv.entry(f"{prefix}siblings")
    for value in ("left", "right"):
        await kv.put(f"{prefix}siblings", value, context=base.context)
    await kv.put(f"{prefix}expiring", 1, ttl=TTL_S)
    await kv.lww().put(f"{prefix}expiring", 1, ttl=TTL_S)
    for value in ("first", "second"):
        await kv.lww().put(key, value)
    for counter, amount in ((kv.counter(key), 8), (kv.bcounter(key), 10)):
        await counter.increment(amount)
        await counter.decrement(3)
    for members in (kv.set(key), kv.rwset(key)):
        await members.add("a", "b")
        await members.remove("b")
    large = kv.set(f"{prefix}large")  # small changes to a large entry are stored as patches
    await large.add(*MEMBERS[:-1])
    await large.add(MEMBERS[-1])
    await large.remove(MEMBERS[0])
    await kv.gset(key).add("a", 2)
    for flag in (kv.flag(key), kv.dwflag(key)):
        await flag.disable()
        await flag.enable()
    for number in (9, 2.5, 4):
        await kv.maxreg(key).set(number)
        await kv.minreg(key).set(number)
    await kv.hll(key).add("a", "b", "c")
    await kv.board(key).set("ada", 10)
    await kv.board(key).increment("ada", 2.5)
    await kv.board(key).increment("bob", 1)
    await kv.board(key).remove("bob")
    await kv.map(key).register("name").put("Ada")
    await kv.map(key).map("inner").counter("visits").increment(2)
    async with kv.watch(f"{prefix}siblings") as watch:
        while await anext(watch) is not crdtkv.CAUGHT_UP:
            pass
        saved = (await kv.entry(f"{prefix}siblings")).context, session.token, watch.token
    await asyncio.to_thread(Path(f"{prefix}pickle").write_bytes, pickle.dumps(saved))


async def touch(kv, prefix):
    """Renew a TTL; needs 0.2.0."""
    assert await kv.lww().touch(f"{prefix}expiring", ttl=TTL_S)


async def check(bucket, prefix):
    """Compare values, siblings and expiries with `EXPECTED`."""
    assert set(EXPECTED) == set(TYPES)
    for type_tag, expected in EXPECTED.items():
        found = {key.removeprefix(prefix): entry async for key, entry in bucket.keys_of(type_tag).scan(prefix)}
        values = {key: entry.value for key, entry in found.items()}
        assert values == expected, f"{type_tag}: {values!r:.500}"
        for key, entry in found.items():
            if key == "expiring":
                assert TTL_S / 2 < entry.expires_at_s - time.time() < TTL_S + 60
            else:
                assert entry.expires_at_s is None
    assert (await bucket.entry(f"{prefix}siblings")).siblings == ["right", "left"]


async def remote(_, prefix):
    """Compare the other data center with `EXPECTED`."""
    async with connect("us") as us:
        assert us.datacenter == "us"
        await check(us, prefix)


async def resume(kv, prefix):
    """Continue from what `write` saved, and update its keys."""
    context, session_token, watch_token = pickle.loads(await asyncio.to_thread(Path(f"{prefix}pickle").read_bytes))
    assert await kv.session(session_token).get(f"{prefix}document") == DOCUMENT
    await kv.put(f"{prefix}siblings", "merged", context=context)
    assert (await kv.entry(f"{prefix}siblings")).siblings == ["merged"]
    async with kv.watch(f"{prefix}siblings", token=watch_token) as watch:
        while (change := await anext(watch)) is crdtkv.CAUGHT_UP or change.entry.value != "merged":
            pass
    key = f"{prefix}key"
    await kv.counter(key).increment(1)
    await kv.bcounter(key).decrement(7)
    await kv.board(key).increment("ada", 1)
    await kv.set(key).remove("a")
    assert await kv.counter(key).value() == 6
    assert await kv.bcounter(key).value() == 0
    assert await kv.board(key).score("ada") == 13.5
    assert await kv.set(key).members() == set()


async def main():
    actions = {action.__name__: action for action in (write, touch, check, remote, resume)}
    async with connect("eu") as kv:
        for step in sys.argv[1:]:
            names, prefix = step.split(":")
            for name in names.split(","):
                await actions[name](kv, f"{prefix}.")


asyncio.run(main())
