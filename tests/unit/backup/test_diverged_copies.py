"""Two copies of a sole node's directory are written separately; a restore merges each key whole, or lists it."""

import itertools
import shutil

import pytest

import crdtkv
from crdtkv.backup.later_writes import BucketsSince
from crdtkv.backup.restoring import Restore
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.node.replica.write_actor import SOLE_ACTORS_MAX
from crdtkv.ring.shards import Placement
from crdtkv.server.run_marker import RUNTIME_DIR
from crdtkv.transfer.tally import Tally

KINDS = ["bcounter", "counter", "register", "set"]


@pytest.fixture
def start(tmp_path, monkeypatch):
    boots = itertools.count()

    def in_a_new_container(name):
        monkeypatch.setenv(RUNTIME_DIR, str(tmp_path / f"run-{next(boots)}"))
        return crdtkv.embedded(tmp_path / name)

    return in_a_new_container


async def written(store, value):
    async with store as kv:
        await kv.put("k", value)
        await kv.set("k").add(value)
        await kv.counter("k").increment()
        await kv.bcounter("k").increment()
        keys = [identity_of("default", kind, "k") for kind in KINDS]
        return [(key, Entry.from_bytes(held.encoded)) for key in keys for held in (await kv.inspect(key)).values()]


async def set_aside(kv, saved, merges_all=False, since=None):
    listed = []
    await Restore({"local": kv}, {"default": Placement()}, Tally(), 1024, merges_all, listed.append, since).run(saved)
    return sorted(key.type_tag for key in listed)


async def test_keys_in_which_both_copies_have_used_one_actor_are_listed(tmp_path, start):
    for number in range(SOLE_ACTORS_MAX + 1):
        await written(start(str(number)), "common")
        shutil.copytree(tmp_path / str(number), tmp_path / str(number + 1))
    shutil.copytree(tmp_path / str(number), tmp_path / "old")
    latest, other = await written(start(str(number + 1)), "latest"), await written(start("old"), "other")
    async with start("old") as rolled_back, crdtkv.embedded() as cluster:
        assert await set_aside(cluster, other) == []
        assert await set_aside(rolled_back, other, since=BucketsSince(may_have_forked=False)) == []
        for kv, merges_all in itertools.product((rolled_back, cluster), (False, True)):
            assert await set_aside(kv, latest, merges_all) == KINDS
            assert (await kv.get("k"), set(await kv.set("k").members())) == ("other", {"common", "other"})


async def test_a_bounded_counter_is_listed_even_if_both_copies_have_the_same_value(tmp_path, start):
    await written(start("data"), "common")
    shutil.copytree(tmp_path / "data", tmp_path / "copy")
    latest, other = await written(start("data"), "latest"), await written(start("copy"), "other")
    async with crdtkv.embedded() as cluster:
        since = BucketsSince(frozenset(["default"]), is_sole=True)
        assert await set_aside(cluster, other, since=since) == []
        assert "bcounter" in await set_aside(cluster, latest, since=since)
    async with start("copy") as kv:
        assert "bcounter" in await set_aside(kv, latest)


async def test_a_snapshot_that_was_written_merges_with_a_later_backup(tmp_path, start):
    await written(start("data"), "common")
    shutil.copytree(tmp_path / "data", tmp_path / "snapshot")
    for _ in range(2 * SOLE_ACTORS_MAX):  # so that its actors are higher than those of the snapshot
        latest = await written(start("data"), "latest")
    await written(start("snapshot"), "other")
    async with crdtkv.embedded(tmp_path / "snapshot") as kv:
        assert await set_aside(kv, latest) == ["bcounter", "register"]
        assert set(await kv.set("k").members()) == {"common", "latest", "other"}
        assert await kv.counter("k").increment() == 2 * SOLE_ACTORS_MAX + 3
        assert await kv.bcounter("k").decrement(2) == 0


@pytest.mark.parametrize(("present", "restored"), ["ab", "ba"])
async def test_no_conditional_write_replaces_that_of_another_copy(tmp_path, start, present, restored):
    key, saved = identity_of("default", "register", "k"), {}
    async with start("a") as kv:
        await kv.put_if_absent("k", "old ")
    shutil.copytree(tmp_path / "a", tmp_path / "b")
    for name in "abb":
        async with start(name) as kv:
            await kv.modify("k", lambda value, name=name: value[:4] + name)
            saved[name] = [(key, Entry.from_bytes(held.encoded)) for held in (await kv.inspect(key)).values()]
    async with start(present) as kv:
        assert await set_aside(kv, saved[restored], since=BucketsSince(is_sole=True)) == ["register"]
        assert await kv.get("k") == f"old {present}"
