"""`undelete` holds beside other writers and across interruptions, or lists the keys."""

import asyncio
import itertools
import re
import time
from unittest import mock

import pytest

from crdtkv.backup import undeleting
from crdtkv.backup.undeleting import Undelete
from crdtkv.backup.undo_commit import GuardedCommit
from crdtkv.client.expiring import cutoff_s_of
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.crdt.registry import TYPES
from crdtkv.transfer.record_commit import Commit

from .operators import Operator, records, write_all_types

pytestmark = pytest.mark.crdtkv(nodes=1)


@pytest.fixture
def meanwhile(monkeypatch):
    """A list of calls, of which one is made between each read and write of an undo."""
    calls = []

    async def send(commit):
        if calls:
            await calls.pop()()
        return await Commit.send(commit)

    monkeypatch.setattr(GuardedCommit, "send", send)
    return calls


@pytest.mark.parametrize("has_window", [False, True])
async def test_no_key_is_contested_by_the_several_writes_of_its_own_undo(kv, operator, has_window):
    await write_all_types(kv, "k", 5)
    for members in (kv.set("k"), kv.rwset("k"), kv.gset("k"), kv.map("k").set("k")):
        await members.add("earlier", "too", ttl=3000)
    await kv.board("k").set_many({"huge": MAX_WHOLE, "other": 1}, ttl=3000)
    await kv.board("k").increment("huge", 5, ttl=3000)
    handles = [kv.of_type(kind, "k") for kind in sorted(set(TYPES) - {"bcounter"})]
    for handle in handles:
        await handle.expire(9000)
    good = await operator.save()
    for handle in handles:
        await handle.delete()
    counts = await (operator.revert(good, await operator.save()) if has_window else operator.undo("run", good))
    assert (counts["written"], operator.lines) == (len(handles), [])


async def test_two_runs_at_once_from_two_data_centers_add_nothing_twice(crdtkv_cluster, sides):
    eu, us, operator = sides
    await write_all_types(eu, "k", 5)
    await eu.map("several writes").counter("a").increment(5, ttl=5000)
    await eu.map("several writes").counter("b").increment(5)
    saved, good = await operator.save(), await records(eu)
    await eu.keys_of(None).delete_prefix("k")
    await eu.map("several writes").delete()
    await eu.bcounter("k").decrement(5)
    crdtkv_cluster.settle()
    crdtkv_cluster.hold()
    await asyncio.gather(operator.undo("run", saved), Operator(us=us, eu=eu).undo("run", saved))
    assert await records(eu) == await records(us) == good


@pytest.mark.parametrize("conflicts", [1, undeleting.ATTEMPTS])
async def test_an_overwrite_holds_beside_modify_in_another_data_center(crdtkv_cluster, sides, meanwhile, conflicts):
    eu, us, operator = sides
    await eu.put("k", {"price": 9}, consistency="EACH_QUORUM")
    saved = await operator.save()
    crdtkv_cluster.hold()
    await us.modify("k", lambda _: {"price": 0})
    meanwhile += [lambda: us.modify("k", lambda product: product | {"sold": 1})] * conflicts
    assert await operator.undo("run", saved, overwrites=True) == {"overwritten": 1}
    assert (await eu.entry("k")).siblings == (await us.entry("k")).siblings == [{"price": 9}]


@pytest.mark.parametrize(("kind", "operation"), [("register", "put"), ("lww", "put"), ("maxreg", "set")])
async def test_a_key_with_a_concurrent_write_elsewhere_is_contested(crdtkv_cluster, sides, meanwhile, kind, operation):
    eu, us, operator = sides
    await getattr(eu.of_type(kind, "k"), operation)(1)
    saved = await operator.save()
    await getattr(eu.of_type(kind, "k"), operation)(7, consistency="EACH_QUORUM")
    crdtkv_cluster.hold()
    meanwhile.append(lambda: getattr(us.of_type(kind, "k"), operation)(7))
    assert await operator.undo("run", saved, overwrites=True) == {"contested": 1}
    assert operator.listed == [f"{kind}/k"]


#: The type, the good writes, the damage, and a write that loses to the undo.
RACES = {
    "remove": ("set", [("add", "admin", "user")], ("remove", "admin"), ("remove", "admin")),
    "add": ("rwset", [("add", "user")], ("add", "x"), ("add", "x")),
    "score": ("board", [("set", "a", 9)], ("set", "a", 0), ("set", "a", 5)),
    "disable": ("flag", [("enable",)], ("disable",), ("disable",)),
    "expire": ("set", [("add", "a"), ("expire", 5000)], ("expire", 9000), ("expire", 2000)),
}


async def before_a_race(race, cluster, operator, handle, meanwhile):
    """Return the good and the damaged entries; a write of `handle` then precedes that of the undo unseen."""
    _, good_writes, damage, rival = RACES[race]
    saved = []
    for writes in (good_writes, [damage]):
        for name, *arguments in writes:
            await getattr(handle, name)(*arguments, consistency="EACH_QUORUM")
        saved.append(await operator.save())
    cluster.hold()
    meanwhile.append(lambda: getattr(handle, rival[0])(*rival[1:]))
    return saved


@pytest.mark.parametrize(("race", "side"), [*((race, "us") for race in RACES), ("remove", "eu"), ("expire", "eu")])
async def test_a_write_that_loses_to_the_undo_is_listed(crdtkv_cluster, sides, meanwhile, race, side):
    operator, kind = sides[2], RACES[race][0]
    handle = operator.clients[side].of_type(kind, "k")
    await operator.revert(*await before_a_race(race, crdtkv_cluster, operator, handle, meanwhile))
    assert operator.listed == [f"{kind}/k"]


async def test_a_concurrent_write_of_another_member_is_no_reason_for_doubt(sides, meanwhile):
    eu, us, operator = sides
    await eu.set("roles").add("admin", "user", consistency="EACH_QUORUM")
    good = await operator.save()
    await eu.set("roles").remove("admin", consistency="EACH_QUORUM")
    meanwhile.append(lambda: us.set("roles").add("guest"))
    assert (await operator.revert(good, await operator.save()), operator.lines) == ({"overwritten": 1}, [])


async def test_a_race_that_an_interrupted_run_did_not_see_is_listed(crdtkv_cluster, sides, meanwhile, monkeypatch):
    eu, us, operator = sides
    await eu.put("quiet", 1)
    good, _ = await before_a_race("remove", crdtkv_cluster, operator, us.set("k"), rivals := [])
    await eu.delete("quiet")
    bad = await operator.save()

    async def send(commit):
        if commit._ref.type_tag == "set":
            await rivals.pop()()
        return await Commit.send(commit)

    with monkeypatch.context() as patched:
        patched.setattr(GuardedCommit, "send", send)
        patched.setattr(undeleting, "SETTLE_S", 1000)
        patched.setattr(Undelete, "_settle_all", mock.AsyncMock(side_effect=Killed))
        with pytest.raises(Killed):
            await operator.revert(good, bad)
    assert (await operator.revert(good, bad), operator.listed) == ({"unchanged": 2}, ["set/k"])


@pytest.mark.parametrize("is_field", [False, True])
async def test_a_busy_member_stays_and_does_not_hold_up_the_others(kv, operator, meanwhile, is_field):
    board = (kv.map("m") if is_field else kv).board("b")
    await board.set_many({"busy": 50, "quiet": 50})
    good = await operator.save()
    await board.set_many({"busy": 0, "quiet": 0})
    meanwhile += [lambda: board.increment("busy")] * undeleting.ATTEMPTS
    assert await operator.revert(good, await operator.save()) == {"partly_kept": 1}
    assert await board.value() == {"busy": 2, "quiet": 50}


class Killed(Exception):
    pass


@pytest.mark.long
@pytest.mark.parametrize("has_window", [False, True])
async def test_an_interrupted_key_expires_and_a_second_run_completes_it(kv, operator, monkeypatch, has_window):
    def until_killed(send):
        def sending(*arguments):
            nonlocal writes_left
            writes_left -= 1
            if writes_left == -1:
                raise Killed
            return send(*arguments)

        return sending

    writes_left = -1
    for method in ("_send_step", "_send_alone"):
        monkeypatch.setattr(Commit, method, until_killed(getattr(Commit, method)))
    await write_all_types(kv, "k", 5)
    for members in (kv.set("k"), kv.rwset("k"), kv.map("k").set("k")):
        await members.add("earlier", ttl=3000)
    await kv.board("k").set("huge", MAX_WHOLE)
    await kv.board("k").increment("huge", 5)
    for kind in sorted(set(TYPES) - {"bcounter", "register", "lww"}):
        handle = kv.of_type(kind, "k")
        await handle.expire(9000)
        before = await handle.entry()
        saved = [one for one in await operator.save() if one[1].type_tag == kind]
        for writes in itertools.count(1):
            await handle.delete()
            bad = [one for one in await operator.save() if one[1].type_tag == kind]
            writes_left = writes
            try:
                await (operator.revert(saved, bad) if has_window else operator.undo("run", saved))
            except* Killed:
                assert await handle.ttl() is not None, (kind, writes)
            was_killed, writes_left = writes_left < 0, -1
            await (operator.revert(saved, bad) if has_window else operator.undo("run", saved))
            after = await handle.entry()
            # The first run sets the expiry repeatedly, which the second cannot tell from removes, and its
            # increments look like an application's.
            lines = [
                line for line in operator.lines if not (has_window and re.search("brought back|already undone", line))
            ]
            lines = [line for line in lines if not (was_killed and " interrupt" in line)]
            assert (after.value, lines) == (before.value, []), (kind, writes)
            assert await cutoff_s_of(handle, after) == pytest.approx(time.time() + 9000, abs=600), kind
            if not was_killed:
                break
    await handle.persist()
    saved = [one for one in await operator.save() if one[1].type_tag == kind]
    await handle.expire(9000)  # by a user, so it stays
    assert await operator.undo("run", saved) == {"kept": 1}
