"""`undelete` brings back the expiries of keys and their parts, or lists the keys."""

import json
import time
from types import SimpleNamespace

import pytest

import crdtkv
from crdtkv.backup.undo_content import content_at
from crdtkv.transfer import cluster_time
from crdtkv.transfer.exporting import export_entries
from crdtkv.transfer.record_writer import write_record
from tests.integration.waiting import eventually

from .operators import Operator

pytestmark = pytest.mark.crdtkv(nodes=1)


async def test_a_later_remove_is_not_hidden_by_a_put_or_a_lost_expiry(kv, operator):
    await kv.map("profile").update(put={"name": "Ada", "card": "4111"})
    await kv.set("session").add("admin", "user")
    await kv.set("session").expire(9000)
    good = await operator.save()
    await kv.map("profile").update(delete=["card"])
    await kv.set("session").remove("admin")
    bad = await operator.save()
    await kv.map("profile").update(put={"closed": True}, delete=["card"])
    await kv.set("session").delete()
    await kv.set("session").add("guest")
    await operator.revert(good, bad)
    assert operator.listed == ["map/profile", "set/session"]


@pytest.mark.parametrize("form", ["plain", "overwrite", "until", "until, renewed"])
async def test_a_part_comes_back_with_its_own_expiry_although_the_key_ends_earlier(kv, operator, form):
    roles, profile = kv.set("k"), kv.map("k")
    await roles.add("user")
    await roles.add("admin", ttl=3000)
    await profile.update(put={"user": 1})
    await profile.update(put={"admin": 1}, increment={"uses": 2}, ttl=3000)
    for key in (roles, profile):
        await key.expire(1000)
    good = await operator.save()
    await (roles.delete() if form == "plain" else roles.remove("admin"))
    await (profile.delete() if form == "plain" else profile.update(delete=["admin", "uses"]))
    bad = await operator.save()
    for key in (roles, profile) if "renewed" in form else ():
        await key.expire(9000)
    await (operator.revert(good, bad) if "until" in form else operator.undo("run", good, overwrites=form != "plain"))
    assert not operator.lines or "renewed" in form
    for key in (roles, profile):
        assert await key.ttl() == pytest.approx(9000 if "renewed" in form else 1000, abs=300)
        await key.expire(9000)
    await roles.remove("user")
    await profile.update(delete=["user"])
    assert [await key.ttl() for key in (roles, profile)] == pytest.approx([3000, 3000], abs=300)


@pytest.mark.parametrize("has_time", [False, True])
@pytest.mark.parametrize(("was_s", "became_s"), [(3000, 6000), (3000, 0), (0, 6000)])
async def test_an_overwrite_resets_an_expiry_that_the_key_hides(kv, operator, has_time, was_s, became_s):
    async def write(ttl_s):
        await kv.set("k").add("admin", ttl=ttl_s)
        await kv.gset("k").add("admin", ttl=ttl_s)
        await kv.board("k").set("admin", 1, ttl=ttl_s)
        await kv.map("k").update(put={"admin": 1}, delete=["uses"], increment={"uses": 2}, ttl=ttl_s)

    keys = [kv.of_type(kind, "k") for kind in ("set", "gset", "board", "map")]
    await write(was_s)
    for key in keys:
        await key.expire(1000)
    good, values = await operator.save(), [await key.value() for key in keys]
    await write(became_s)
    undo = operator.undo("roll_back", good, b"") if has_time else operator.undo("run", good, overwrites=True)
    assert (await undo, operator.lines, [await key.value() for key in keys]) == ({"overwritten": 4}, [], values)
    for key in keys:
        assert await key.ttl() == pytest.approx(1000, abs=300)
        await key.expire(9000)
    assert [await key.ttl() for key in keys] == pytest.approx([was_s or 9000] * 4, abs=300)


async def test_a_number_whose_writes_expire_at_different_times_is_listed(crdtkv_cluster, sides):
    eu, us, operator = sides
    for kv, ttl_s in ((eu, 0), (us, 3000)):
        await kv.counter("k").increment(5, ttl=ttl_s)
        await kv.board("k").increment("a", 5, ttl=ttl_s)
        await kv.map("k").counter("uses").increment(5, ttl=ttl_s)
        await kv.counter("even").increment(5)
    crdtkv_cluster.settle()
    good = await operator.save()
    for key in (eu.counter("k"), eu.board("k"), eu.map("k"), eu.counter("even")):
        await key.delete()
    assert await operator.undo("run", good) == {"written": 4}
    assert operator.listed == ["board/k", "counter/k", "map/k"]


@pytest.mark.parametrize("has_window", [False, True])
async def test_a_number_that_only_looks_unchanged_is_rewritten_or_listed(crdtkv_cluster, sides, has_window):
    eu, us, operator = sides
    await eu.counter("k").increment(5, consistency="EACH_QUORUM")
    good = await operator.save()
    await eu.counter("k").increment(-3, consistency="EACH_QUORUM")
    await us.counter("k").increment(3, ttl=100, consistency="EACH_QUORUM")
    await (operator.revert(good, await operator.save()) if has_window else operator.undo("roll_back", good, b""))
    crdtkv_cluster.advance(200)
    assert (await eu.counter("k").value(), operator.listed) == ((2, ["counter/k"]) if has_window else (5, []))


async def test_the_collected_delete_of_a_key_that_the_damage_had_expired_is_not_undone_in_silence(kv, operator):
    await kv.put("k", 1)
    good = await operator.save()
    await kv.put("k", 1, ttl=0.001)
    bad = await operator.save()
    await eventually(lambda: kv.get("k"), lambda value: value is None)
    await kv.delete("k")
    later = await operator.save()
    async with crdtkv.embedded() as collected:
        operator = Operator(local=collected)
        await operator.revert(good, bad, later=later)
        assert operator.listed == ["register/k"]


async def test_members_that_return_to_a_key_that_has_begun_anew_follow_its_renewals(crdtkv_cluster, sides):
    kv, _, operator = sides
    session = kv.set("session")
    await session.add("old")
    await session.expire(100)
    good = await operator.save()
    await session.delete()
    bad = await operator.save()
    await session.add("new")
    await session.expire(200)
    await operator.revert(good, bad)
    await session.expire(5000)
    crdtkv_cluster.advance(300)
    assert await session.members() == {"old", "new"}


async def test_an_expiry_that_passes_is_no_damage_but_one_that_was_changed_is(crdtkv_cluster, sides):
    kv, _, operator = sides
    await kv.put("brief", 1, ttl=100)
    await kv.put("shortened", 1)
    await kv.set("members").add("brief", ttl=100)
    for name, ttl in {"members": 0, "shortened": 0, "doomed": 0, "renewed": 5000, "in use": 100}.items():
        await kv.set(name).add("a", "b")
        if ttl:
            await kv.set(name).expire(ttl)
    good = await operator.save()
    await kv.delete("brief")
    await kv.expire("shortened", 100)
    await kv.set("members").remove("a")
    await kv.set("renewed").remove("a")
    for name, ttl in {"shortened": 100, "doomed": 5000, "in use": 5000}.items():
        await kv.set(name).expire(ttl)
    bad = await operator.save()
    await kv.set("renewed").expire(9000)
    await kv.set("in use").expire(9000)
    crdtkv_cluster.advance(200)
    with cluster_time.following(SimpleNamespace(now_s=lambda: time.time() + 200)):
        await operator.revert(good, bad)
    assert operator.listed == ["set/in use", "set/renewed"]  # a renewal looks like a remove
    assert [await kv.get("brief"), await kv.get("shortened")] == [None, 1]
    crdtkv_cluster.advance(6000)
    assert [sorted(entry.value) async for _, entry in kv.keys_of("set").scan()] == [["a", "b"]] * 5


async def test_an_export_of_a_backup_keeps_the_expiries_that_the_key_hides(kv, operator, tmp_path):
    roles, scores, profile = kv.set("k"), kv.board("k"), kv.map("k")
    for name, ttl in (("lasting", None), ("early", 500), ("late", 3000), ("later", 5000)):
        for members in (roles, profile.set("mixed"), profile.set("ending" if ttl else "endless")):
            await members.add(name, ttl=ttl)
        await scores.set(name, 1, ttl=ttl)
        await profile.update(put={name: 1}, increment={name: 1}, ttl=ttl)
    for key in (roles, scores, profile):
        await key.expire(1000)
    export_entries(await operator.save(), tmp_path / "saved")

    async def renewed():
        for key in (roles, scores, profile):
            await key.expire(9000)
        contents = [content_at(entry, time.time()) for _, entry in await operator.save()]
        return [{place: round(part.expiry - time.time(), -2) for place, part in one.parts.items()} for one in contents]

    wanted = await renewed()
    assert all(set(one.values()) == {500, 3000, 5000, 9000} for one in wanted)
    for key in (roles, scores, profile):
        await key.delete()
    for line in (tmp_path / "saved").read_text().splitlines():
        assert await write_record(kv, json.loads(line)) == "written"
    assert await renewed() == wanted
