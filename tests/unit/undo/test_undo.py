"""`undelete` gives keys of every type their earlier content, or lists them."""

import itertools
import random

import pytest

import crdtkv
from crdtkv.crdt.registry import TYPES

from .operators import Operator, records, write_all_types

pytestmark = pytest.mark.crdtkv(nodes=1)


@pytest.mark.parametrize("has_window", [False, True])
async def test_changed_keys_return_and_newer_ones_go(kv, operator, has_window):
    await write_all_types(kv, "user:old", 1)
    saved = await operator.save()
    good = await records(kv)
    await write_all_types(kv, "user:old", 7)
    await write_all_types(kv, "user:new", 7)
    await kv.flag("user:old").disable()
    await kv.dwflag("user:old").disable()
    damaged, bad, types = await operator.save(), await records(kv), len(TYPES)
    undone = {"written": 2, "overwritten": types - 2, "removed": types}
    assert await operator.undo("roll_back", saved, b"user:", is_dry=True) == undone
    assert await records(kv) == bad
    await write_all_types(kv, "other", 3)
    good |= {key: record for key, record in (await records(kv)).items() if key not in bad}
    for counts in (undone, {"unchanged": types * (1 + has_window)}):
        undo = operator.revert(saved, damaged) if has_window else operator.undo("roll_back", saved, b"user:")
        assert (await undo, await records(kv)) == (counts, good)
        is_repeat = has_window and counts != undone
        assert operator.listed == [f"{kind}/user:old" for kind in ("bcounter", "counter", "map") if is_repeat]


async def test_a_count_that_later_increments_have_brought_back_is_listed(kv, operator):
    async def add(amount):
        await kv.counter("k").increment(amount)
        await kv.map("k").update(increment={"stock": amount})
        await kv.board("k").increment("ada", amount)
        await (kv.bcounter("k").increment(amount) if amount > 0 else kv.bcounter("k").decrement(-amount))
        return await operator.save()

    good, bad, _ = await add(10), await add(-1), await add(1)
    assert await operator.revert(good, bad) == {"unchanged": 4}
    assert operator.listed == ["bcounter/k", "board/k", "counter/k", "map/k"]


async def test_an_overwritten_key_has_lost_its_damage_even_if_it_only_grows(kv, operator):
    await write_all_types(kv, "k", 1)
    saved, good = await operator.save(), await records(kv)
    await write_all_types(kv, "k", 7)
    assert (await operator.undo("run", saved))["kept"] == len(operator.lines) == len(TYPES) - 2
    await operator.undo("run", saved, overwrites=True)
    assert await records(kv) == good


@pytest.mark.parametrize("seed", range(2))
async def test_each_part_returns_unless_it_has_changed_again(kv, operator, seed):
    draw, numbers, model = random.Random(seed), itertools.count(1), {}
    holders = [kv, kv.map("m"), kv.map("m").map("inner")]
    places = [*itertools.product(range(3), ("set", "rwset", "gset", "board", "counter", "lww", "maxreg"), "abc")]
    for holder, kind in itertools.product(holders, ("set", "rwset", "gset")):
        await getattr(holder, kind)("k").add("stays")
    await kv.board("k").set("stays", 0)
    await kv.map("m").expire(9000)

    def handle_of(depth, kind, name):
        key = "k" if kind.endswith(("set", "board")) else name
        return getattr(holders[depth], kind)(key) if depth else kv.of_type(kind, key)

    async def value_of(depth, kind, name):
        entry = await handle_of(depth, kind, name).entry()
        if kind.endswith("set"):
            return (entry.exists and name in entry.value) or None
        return None if not entry.exists else entry.value.get(name) if kind == "board" else entry.value

    async def change_half():
        for place in draw.sample(places, len(places) // 2):
            (_, kind, name), handle, ttl = place, handle_of(*place), draw.choice([0, 5000 * (seed % 2)])
            if model.get(place) and (kind.endswith("set") or draw.random() < 0.4):
                if kind != "gset":
                    await (handle.remove(name) if kind.endswith(("set", "board")) else handle.delete())
            elif kind.endswith("set"):
                await handle.add(name, ttl=5000 * (seed % 2) * (name == "a"))
            else:
                write = getattr(handle, {"lww": "put", "maxreg": "set"}.get(kind, "increment"))
                await write(*[name] * (kind == "board"), next(numbers), ttl=ttl)
            model[place] = await value_of(*place)
        return {place: model.get(place) for place in places}, await operator.save()

    (good, saved), (bad, damaged), (now, _) = [await change_half() for _ in range(3)]
    for _ in range(2):
        await operator.revert(saved, damaged)
        for place in places:
            assert await value_of(*place) == (good if now[place] == bad[place] else now)[place], place
        assert "".join(operator.lines).count("became") == sum(len({good[p], bad[p], now[p]}) == 3 for p in places)
        assert await kv.map("m").ttl() == pytest.approx(9000, abs=600)


async def test_what_has_changed_again_is_listed_with_its_three_values(kv, operator):
    await kv.board("b").set_many({"ada": 1, "bob": 1})
    good = await operator.save()
    await kv.board("b").set_many({"ada": 0, "bob": 0})
    bad = await operator.save()
    await kv.board("b").set_many({"ada": 5, "eve": 5})
    assert await operator.revert(good, bad) == {"partly_kept": 1}
    assert operator.lines == ["kept: default/board/b: member 'ada': was 1, became 0, now 5"]
    assert await kv.board("b").value() == {"ada": 5, "bob": 1, "eve": 5}


async def test_a_repeat_does_not_bring_back_what_was_removed_again(kv, operator):
    async def remove():
        await kv.set("roles").remove("admin")
        await kv.map("user").delete()

    await kv.set("roles").add("admin", "guest")
    await kv.map("user").lww("name").put("Ada")
    good = await operator.save()
    await remove()
    bad = await operator.save()
    assert await operator.revert(good, bad, later=good) == {"overwritten": 1, "written": 1}  # from a stale replica
    undone = await operator.save()
    await remove()
    assert await operator.revert(good, bad, later=undone) == {"kept": 2}
    assert (await kv.set("roles").members(), await kv.map("user").keys()) == ({"guest"}, [])


async def test_what_comes_back_is_listed_if_a_later_remove_may_have_named_it(kv, operator):
    revoked, extended = kv.set("revoked"), kv.set("extended")
    for roles in (revoked, extended):
        await roles.add("admin", "guest")
    good = await operator.save()
    for roles in (revoked, extended):
        await roles.remove("admin")
    bad = await operator.save()
    await revoked.remove("admin")
    await extended.add("editor", "author")
    await operator.revert(good, bad)
    assert operator.lines == [
        "uncertain: default/set/revoked: member 'admin': brought back, but may have been removed again"
    ]
    assert operator.for_next == ["uncertain: default/set/revoked: undone, but could not be fully checked"]


async def test_a_second_delete_counts_in_a_cluster_without_its_tombstone(kv, operator):
    saved = []
    for is_deleted in (False, True, True):
        await kv.put("k", 1)
        await kv.set("k").add(1)
        if is_deleted:
            await kv.delete("k")
            await kv.set("k").delete()
        saved.append(await operator.save())
    good, bad, again = saved
    async with crdtkv.embedded() as rebuilt:
        assert await Operator(local=rebuilt).revert(good, bad, later=again) == {"kept": 2}
        assert await Operator(local=rebuilt).revert(good, bad, later=bad) == {"written": 2}


async def test_no_old_member_joins_a_later_life_of_its_key_in_silence(kv, operator):
    for key in ("reduced", "emptied"):
        await kv.set(key).add("admin", "user")
    good = await operator.save()
    await kv.set("reduced").remove("admin")
    await kv.set("emptied").delete()
    bad = await operator.save()
    await kv.set("emptied").delete()
    later = await operator.save()
    async with crdtkv.embedded() as collected:
        for key in ("reduced", "emptied"):
            await collected.set(key).add("guest")
        operator = Operator(local=collected)
        await operator.revert(good, bad, later=later)
        assert (operator.listed, await collected.set("reduced").members()) == (
            ["set/reduced", "set/emptied"],
            {"guest"},
        )


async def test_a_repeat_keeps_later_writes_that_look_like_the_damage(kv, operator):
    await kv.put("k", 1)
    await kv.set("k").add(1, 2)
    good = await operator.save()
    await kv.delete("k")
    await kv.counter("k").increment()
    await kv.set("k").remove(2)
    bad = await operator.save()
    await operator.revert(good, bad)
    await kv.delete("k")
    await kv.counter("k").increment()
    await kv.set("k").delete()
    assert await operator.revert(good, bad) == {"kept": 3}


async def test_changes_that_the_data_at_either_time_may_lack_are_listed(kv, operator):
    saves = []
    for key in ("before", "early", "damage", "late"):
        await kv.put(key, 1)
        saves.append(await operator.save())
    await operator.revert(saves[0], saves[2], saves[1], saves[3])
    assert operator.lines == [
        "uncertain: default/register/early: value: was absent, became 1 close to --at",
        "uncertain: default/register/late: value: was absent, became 1 close to --until",
    ]


@pytest.mark.parametrize("overwrites", [False, True])
async def test_a_big_board_comes_back_whole_around_its_new_members(kv, operator, overwrites):
    board, old, new = kv.big_board("b"), {f"old{n}": n for n in range(60)}, {f"new{n}": 1 for n in range(60)}
    await board.set_many(old)
    saved = await operator.save()
    await board.delete()
    await board.set_many(new | {"old7": 1})
    await operator.undo("run", saved, overwrites=overwrites)
    assert await board.value() == old | new | {"old7": 7 if overwrites else 1}
    assert overwrites or [line.split(": ", 2)[2] for line in operator.lines] == ["member 'old7': was 7, now 1"]


async def test_damage_that_has_not_been_replicated_is_undone_everywhere(crdtkv_cluster, sides):
    eu, us, operator = sides
    await write_all_types(eu, "k", 1)
    saved, good = await operator.save(), await records(eu)
    crdtkv_cluster.settle()
    crdtkv_cluster.hold()
    await us.put_many({"k": 7, "new": 7})
    await us.counter("k").increment(7)
    assert await records(eu) == good
    await operator.undo("roll_back", saved, b"")
    assert (await records(eu), await records(us), operator.lines) == (good, good, [])


async def test_without_another_data_center_all_keys_are_listed(crdtkv_cluster):
    async with crdtkv.connect(crdtkv_cluster.url("eu"), timeout=1) as eu:
        await eu.put_many({"a": 1, "b": 1})
        saved = await (operator := Operator(eu=eu)).save()
        crdtkv_cluster.cut("eu", "us")
        await eu.delete("a")
        assert await operator.undo("run", saved) == {"written": 1, "unchanged": 1}
        assert operator.listed == ["register/a", "register/b"]


async def test_a_key_that_only_looks_partly_brought_back_is_kept_and_listed(kv, operator):
    await kv.set("roles").add("admin", "user")
    await kv.map("profile").update(put={"name": "Ada", "card": "4111"})
    await kv.set("lasting").add("a")
    await kv.set("lasting").expire(9000)
    unseen = (await kv.entry("siblings")).context
    for value in "AB":
        await kv.put("siblings", value, context=unseen)
    good = await operator.save()
    await kv.set("roles").remove("admin")
    await kv.set("roles").add("user")
    await kv.map("profile").update(put={"name": "Ada"}, delete=["card"])
    await kv.set("lasting").delete()
    await kv.set("lasting").add("a")
    await kv.put("siblings", "A")
    assert await operator.undo("run", good) == {"kept": 4}
    assert operator.listed == ["map/profile", "register/siblings", "set/lasting", "set/roles"]
    assert await kv.set("roles").members() == {"user"}
