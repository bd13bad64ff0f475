"""After writes between a loss and its restore, each key equals its twin, which has lost nothing, or is listed."""

import random

import pytest

import crdtkv
from crdtkv.backup.later_writes import MAY_BE_COPY, BucketsSince
from crdtkv.backup.restoring import Restore
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.ring.shards import Placement
from crdtkv.transfer.tally import Tally
from tests.randomness import IS_NIGHT

KEYS = 800 if IS_NIGHT else 100
ENDS = [("delete",), ("expire", 9000), ("expire", 1000), ("persist",)]
ADDS = [("add", "a"), ("add", "b"), ("add", "c", {"ttl": 3000})]
UPDATES = [{"put": {"a": 1}}, {"put": {"a": 2}}, {"increment": {"n": 4}}, {"delete": ["a"]}, {"delete": ["n"]}]
#: A call is a method and its arguments; a last dict has keywords.
CALLS = {
    **{kind: [*ADDS, ("remove", "a"), *ENDS] for kind in ("set", "rwset")},
    **{kind: [*ADDS, *ENDS] for kind in ("gset", "hll")},
    **{kind: [("set", 1), ("set", 2), ("set", 3), *ENDS] for kind in ("maxreg", "minreg")},
    **{kind: [("enable",), ("disable",), *ENDS] for kind in ("flag", "dwflag")},
    **{kind: [("put", 1), ("put", 2), ("put", 3, {"ttl": 3000}), *ENDS] for kind in ("register", "lww")},
    "counter": [("increment", 1), ("increment", 70), ("increment", -1), *ENDS],
    "bcounter": [("increment", 2), ("increment", 4)],
    "board": [("set", "a", 5), ("set", "a", 9), ("increment", "a"), ("increment", "b"), ("remove", "a"), *ENDS],
    "map": [*(("update", one) for one in UPDATES), ("update", {"put": {"b": 1}, "delete": ["a"]}), *ENDS],
}


async def play(kv, kind, key, calls):
    """Return whether each call had an effect."""
    handle, effects = kv.of_type(kind, key), []
    for name, *arguments in calls:
        keywords = arguments.pop() if arguments and isinstance(arguments[-1], dict) else {}
        effects.append(await getattr(handle, name)(*arguments, **keywords) is not False)
    return all(effects)


async def stored(kv, kind, key):
    identity = identity_of("default", kind, key)
    return [(identity, Entry.from_bytes(one.encoded)) for one in (await kv.inspect(identity)).values() if one.encoded]


async def shown(kv, kind, key):
    handle = kv.of_type(kind, key)
    entry = await handle.entry()
    ttl = await handle.ttl() if kind != "bcounter" else None
    return entry.exists and (entry.value, ttl and round(ttl, -3))


@pytest.mark.long
@pytest.mark.parametrize("kind", CALLS)
@pytest.mark.parametrize("loss", ["all", "since a snapshot"])
async def test_a_key_equals_its_twin_or_is_listed(kind, loss):
    draw, histories, saved, listed = random.Random(kind), {}, [], set()
    async with crdtkv.embedded() as twin, crdtkv.embedded() as kv:
        for key in map(str, range(KEYS)):
            history = early, lost, newer = [draw.choices(CALLS[kind], k=draw.randint(least, 3)) for least in (1, 1, 0)]
            await play(twin, kind, key, early)
            for identity, entry in await stored(twin, kind, key) if loss != "all" else ():
                await kv.restore(identity, entry.to_bytes())
            await play(twin, kind, key, lost)
            saved += await stored(twin, kind, key)
            if await play(twin, kind, key, newer) & await play(kv, kind, key, newer):  # the manual excepts the others
                histories[key] = history

        def note(key, reason=""):
            listed.update([key.key.decode()] if reason != MAY_BE_COPY else [])

        since = BucketsSince(frozenset(["default"] if loss == "all" else []), may_have_forked=False)
        await Restore({"local": kv}, {"default": Placement()}, Tally(), 1024, False, note, since, note).run(saved)
        unlisted = histories.keys() - listed
        wrong = [key for key in unlisted if await shown(kv, kind, key) != await shown(twin, kind, key)]
        assert not [(histories[key], await shown(kv, kind, key), await shown(twin, kind, key)) for key in wrong]
        assert len(unlisted) > KEYS / 10 or (kind == "bcounter" and loss != "all")  # an older one is never merged
