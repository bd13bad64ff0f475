"""`undelete` gives keys of every type their earlier content beside other writers, or lists them."""

import asyncio
import itertools
import random
import tempfile
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

import crdtkv
from crdtkv.backup import undeleting
from crdtkv.backup.listed_keys import UnfinishedKeys
from crdtkv.backup.undeleting import Undelete
from crdtkv.backup.undo_commit import GuardedCommit
from crdtkv.backup.undo_index import temporary_index
from crdtkv.backup.undo_target import Target
from crdtkv.client.expiring import cutoff_s_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.crdt.registry import TYPES
from crdtkv.ids import identity_of
from crdtkv.transfer import cluster_time
from crdtkv.transfer.record_commit import Commit
from crdtkv.transfer.records import record_of
from crdtkv.transfer.tally import Tally
from tests.integration.waiting import eventually

pytestmark = pytest.mark.crdtkv(nodes=1)


class Operator:
    """Takes the place of the command, and of its backups."""

    def __init__(self, **clients):
        self.state = tempfile.TemporaryDirectory()
        self.clients, self.kv, self.known, self.lines = clients, next(iter(clients.values())), set(), []

    async def save(self):
        async for key, entry in self.kv.keys_of(None).scan():
            self.known.add(identity_of("default", entry.state.type_tag, key))
        held = [(key, one) for key in sorted(self.known) for one in (await self.kv.inspect(key)).values()]
        return [(key, Entry.from_bytes(one.encoded)) for key, one in held]

    async def undo(self, method, *arguments, is_dry=False, overwrites=False):
        tally, self.lines, self.for_next = Tally(), [], []
        target = Target(self.clients, await self.kv.describe_bucket("default"))
        await target.probe(b"")
        cluster = SimpleNamespace(cluster="test", nodes=[])
        with closing(UnfinishedKeys(Path(self.state.name), cluster, "undo")) as unfinished:
            work = Undelete(target, tally, unfinished, self.lines.append, is_dry, overwrites, self.for_next.append)
            await getattr(work, method)(*arguments)
            if not is_dry:
                unfinished.forget()
        assert not tally.failures
        self.lines.sort()
        return {outcome: count for outcome, count in tally.counts.items() if count}

    async def revert(self, good, bad, after_good=None, after_bad=None, later=()):
        with temporary_index() as index:
            for position, entries in enumerate([good, after_good or good, bad, after_bad or bad]):
                index.add(position, entries)
            index.add_later((identity, entry.to_bytes()) for identity, entry in later)
            return await self.undo("revert", index.changed(), time.time())

    @property
    def listed(self):
        return [line.split(": ")[1].removeprefix("default/") for line in self.lines]


@pytest.fixture(autouse=True)
def _settle_at_once(monkeypatch):
    monkeypatch.setattr(undeleting, "SETTLE_S", 0)


@pytest.fixture
async def kv():
    async with crdtkv.embedded() as kv:
        yield kv


@pytest.fixture
def operator(kv):
    return Operator(**{kv.datacenter: kv})


@pytest.fixture
async def sides(crdtkv_cluster):
    async with crdtkv.connect(crdtkv_cluster.url("eu")) as eu, crdtkv.connect(crdtkv_cluster.url("us")) as us:
        yield eu, us, Operator(eu=eu, us=us)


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


async def write_all_types(kv, key, number):
    await kv.put(key, number)
    await kv.lww().put(key, number)
    await kv.bcounter(key).increment(number)
    await kv.flag(key).enable()
    await kv.dwflag(key).enable()
    for holder in (kv, kv.map(key)):
        for members in (holder.set(key), holder.rwset(key), holder.gset(key), holder.hll(key)):
            await members.add(number)
        await holder.counter(key).increment(number)
        await holder.maxreg(key).set(number)
        await holder.minreg(key).set(-number)
        await holder.board(key).set(number, number)


async def records(kv):
    found = [(key, entry.state) async for key, entry in kv.keys_of(None).scan() if entry.value]
    return {identity_of("default", state.type_tag, key): record_of(key, state) for key, state in found}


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
        assert (await undo, await records(kv), operator.lines) == (counts, good, [])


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
    assert operator.for_next == ["uncertain: default/set/revoked: undone, but may have changed outside the period"]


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
            # The first run sets the expiry repeatedly, which the second cannot tell from removes.
            lines = [line for line in operator.lines if not (has_window and "brought back" in line)]
            lines = [line for line in lines if not (was_killed and " interrupt" in line)]
            assert (after.value, lines) == (before.value, []), (kind, writes)
            assert await cutoff_s_of(handle, after) == pytest.approx(time.time() + 9000, abs=600), kind
            if not was_killed:
                break
    await handle.persist()
    saved = [one for one in await operator.save() if one[1].type_tag == kind]
    await handle.expire(9000)  # by a user, so it stays
    assert await operator.undo("run", saved) == {"kept": 1}
