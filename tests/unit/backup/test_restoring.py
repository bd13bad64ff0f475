"""A restore into two data centers that have not yet exchanged their latest writes."""

import time
from contextlib import closing
from types import SimpleNamespace

import pytest

import crdtkv
from crdtkv.backup.later_writes import MAY_BE_COPY, BucketsSince
from crdtkv.backup.leftovers import leftovers_in
from crdtkv.backup.listed_keys import UncheckedPages
from crdtkv.backup.restore_progress import RestoreProgress
from crdtkv.backup.restoring import Restore
from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt.bounded_counter import BoundedCounter, Share
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.ring.shards import Placement
from crdtkv.ring.token import storage_key_of
from crdtkv.testing import Cluster
from crdtkv.transfer.tally import Tally
from tests.unit.backup.test_key_lives import EU, RENEWED, US, after, every_kind, life
from tests.unit.backup.test_later_writes import written


async def backup_of(*keys):
    async with crdtkv.embedded() as lost:
        for key in keys:
            await lost.put(key, "old")
            identity = identity_of("default", "register", key)
            (held,) = (await lost.inspect(identity)).values()
            yield identity, Entry.from_bytes(held.encoded)


@pytest.mark.parametrize("datacenter", ["eu", "us"])
async def test_a_restore_keeps_newer_writes_that_only_one_datacenter_has(datacenter):
    expected = {"replaced": ["new"], "deleted": [], "untouched": ["old"]}
    saved, tally = [found async for found in backup_of(*expected)], Tally()
    with Cluster(nodes=1) as cluster:
        async with crdtkv.connect(cluster.url("eu")) as eu, crdtkv.connect(cluster.url("us")) as us:
            clients = {"eu": eu, "us": us}
            cluster.cut("eu", "us")
            await clients[datacenter].put_many({"replaced": "new", "deleted": "new"})
            await clients[datacenter].delete("deleted")
            await Restore(clients, {"default": Placement()}, tally, mib_per_s=1024).run(saved)
            cluster.heal()
            cluster.settle()
            for kv in clients.values():
                assert {key: (await kv.entry(key)).siblings for key in expected} == expected
    assert (tally.counts["written"], tally.counts["superseded"]) == (1, 2)


@pytest.mark.parametrize("is_interrupted", [False, True])
async def test_a_key_that_is_written_between_its_comparison_and_its_merge_is_listed(tmp_path, is_interrupted):
    saved = sorted([one async for one in backup_of("raced", "quiet")], key=lambda one: storage_key_of(one[0]))
    doubted, cluster = [], SimpleNamespace(cluster="test", nodes=[])

    class Raced(Restore):
        async def _outcomes(self, entries):
            if any(identity.endswith(b"raced") for identity, _ in entries):
                await kv.put("raced", "new")
            return await super()._outcomes(entries)

        async def _list_races(self, merged, before):
            if is_interrupted and any(identity.endswith(b"raced") for identity, _ in merged):
                raise crdtkv.Unavailable(1, 0)
            await super()._list_races(merged, before)

    async def run(kind):
        clients, placements = {kv.datacenter: kv}, {"default": Placement()}
        work = kind(clients, placements, Tally(), 1024, doubts=lambda key, _: doubted.append(key.key))
        with closing(UncheckedPages(tmp_path, cluster, "task")) as unchecked:
            await work.resume(lambda _: saved, RestoreProgress(tmp_path, "task", print), {}, unchecked)

    async with crdtkv.embedded() as kv:
        try:
            await run(Raced)
        except* crdtkv.Unavailable:
            await run(Restore)
        assert (sorted((await kv.entry("raced")).siblings), doubted) == (["new", "old"], [b"raced"])


async def test_a_field_that_one_update_has_deleted_beside_a_put_does_not_come_back_unlisted():
    identities, doubted = [identity_of("default", "map", key) for key in ("closed", "extended")], []
    async with crdtkv.embedded() as lost:
        for key in ("closed", "extended"):
            await lost.map(key).update(put={"card": "4111"})
        saved = [
            (one, Entry.from_bytes(held.encoded)) for one in identities for held in (await lost.inspect(one)).values()
        ]
    async with crdtkv.embedded() as kv:
        await kv.map("closed").update(put={"closed": True}, delete=["card"])
        await kv.map("extended").update(put={"name": "Ada", "age": 36})
        clients, placements = {kv.datacenter: kv}, {"default": Placement()}
        await Restore(clients, placements, Tally(), 1024, doubts=lambda *one: doubted.append(one)).run(saved)
    assert {key.key: reason == MAY_BE_COPY for key, reason in doubted} == {b"closed": False, b"extended": True}


@pytest.mark.parametrize(("kind", "operation"), [("counter", "increment"), ("gset", "add"), ("maxreg", "set")])
async def test_a_key_that_has_expired_in_the_new_cluster_does_not_get_its_backup_unlisted(kind, operation):
    keys, doubted = ["ended", "reused", "lasting"], []
    identities = [identity_of("default", kind, key) for key in keys]
    async with crdtkv.embedded() as lost:
        for key in keys:
            await getattr(lost.of_type(kind, key), operation)(700)
        held = [(one, copy) for one in identities for copy in (await lost.inspect(one)).values()]
    with Cluster(nodes=1) as cluster:
        async with crdtkv.connect(cluster.url("eu")) as kv:
            for key in keys:
                await getattr(kv.of_type(kind, key), operation)(1)
            for key in keys[:2]:
                await kv.of_type(kind, key).expire(50)
            cluster.advance(100)
            for key in keys[1 : 3 if kind == "counter" else 2]:
                await getattr(kv.of_type(kind, key), operation)(2)
            work = Restore({"eu": kv}, {"default": Placement()}, Tally(), 1024, doubts=lambda *one: doubted.append(one))
            await work.run([(one, Entry.from_bytes(copy.encoded)) for one, copy in held])
    assert sorted(key.key for key, reason in doubted if reason != MAY_BE_COPY) == [b"ended", b"reused"]


async def test_a_difference_that_an_undo_wrote_does_not_outlive_a_later_delete_unlisted():
    identity, doubted = identity_of("default", "counter", "k"), []
    damaged = written(Entry.empty("counter"), "lost-1.01", "increment", 1000)
    async with crdtkv.embedded() as kv:
        work = Restore({"local": kv}, {"default": Placement()}, Tally(), 1024, doubts=lambda *one: doubted.append(one))
        await work.run([(identity, damaged)])
        await kv.counter("k").decrement(900)
        await work.run([(identity, written(damaged, "lost-1.01", "delete"))])
    assert [(key.key, reason) for key, reason in doubted] == [(b"k", "changed from an older version, and merged")]


@pytest.mark.parametrize(("made_ago_s", "is_doubted"), [(200, True), (50, False)])
async def test_a_key_whose_backup_has_expired_since_is_doubted(made_ago_s, is_doubted):
    _, saved = in_life("set", EU, -100, 1)
    async with crdtkv.embedded() as kv:
        await kv.set("k").add("admin")
        made_ms = int(1000 * (time.time() - made_ago_s))
        doubted = await doubts_of_restore(kv, [(identity_of("default", "set", "k"), saved)], made_ms=made_ms)
    assert doubted == ["k"] * is_doubted


async def test_changes_to_parts_merge_and_each_replaced_key_is_listed():
    async def write(kv, number):
        await kv.set("k").add(number)
        await kv.counter("k").increment(number)
        await kv.map("k").register(f"f{number}").put(number)
        await kv.bcounter("k").increment(number)
        await kv.put_if_absent("k", number)
        await kv.rwset("k").add(number)

    async with crdtkv.embedded() as lost:
        await write(lost, 700)
        keys = [
            identity_of("default", kind, "k") for kind in ("set", "counter", "map", "bcounter", "register", "rwset")
        ]
        saved = [(key, Entry.from_bytes(held.encoded)) for key in keys for held in (await lost.inspect(key)).values()]
    async with crdtkv.embedded() as kv:
        await write(kv, 1)
        await kv.rwset("k").delete()
        for _ in range(2):
            listed, since = [], BucketsSince(anew=frozenset(["default"]))
            await Restore({"local": kv}, {"default": Placement()}, Tally(), 1024, False, listed.append, since).run(
                saved
            )
            assert sorted(key.type_tag for key in listed) == ["register", "rwset"]
            assert await kv.bcounter("k").value() == 701
            assert (await kv.set("k").size(), await kv.counter("k").value(), await kv.map("k").size()) == (2, 701, 2)
            assert (await kv.get("k"), await kv.rwset("k").size()) == (1, 0)
        assert await kv.bcounter("k").decrement(701) == 0


ADD, DELETE = ("add", 1), ("delete",)


@pytest.mark.parametrize("was_deleted", [False, True])
@pytest.mark.parametrize(
    ("calls", "members", "is_listed"),
    [
        ([("remove", 7)], {7}, False),
        ([("expire", 60)], {7}, False),
        ([ADD, ("remove", 1)], {7}, False),
        ([ADD, DELETE], set(), True),
        ([DELETE, ADD], {1}, True),
    ],
)
async def test_only_the_delete_of_a_set_hides_its_backup(calls, members, is_listed, was_deleted):
    async with crdtkv.embedded() as lost:
        if was_deleted:
            await lost.set("k").delete()
        await lost.set("k").add(7)
        identity = identity_of("default", "set", "k")
        saved = [(identity, Entry.from_bytes(held.encoded)) for held in (await lost.inspect(identity)).values()]
    async with crdtkv.embedded() as kv:
        for name, *arguments in calls:
            await getattr(kv.set("k"), name)(*arguments)
        for _ in range(2):
            assert await set_aside_by_restore(kv, saved) == is_listed
            assert set(await kv.set("k").value()) == members


async def test_renewals_of_an_absent_value_hide_nothing_unless_it_was_deleted_too():
    expected = {"renewed": "old", "deleted first": None, "deleted last": None}
    saved = [found async for found in backup_of(*expected)]
    async with crdtkv.embedded() as kv:
        await kv.delete("deleted first")
        for key in [*expected] * 2:
            await kv.expire(key, 60)
        await kv.delete("deleted last")
        assert await set_aside_by_restore(kv, saved) == 2
        assert await kv.get_many(expected) == expected


async def set_aside_by_restore(kv, saved):
    restore = Restore({"local": kv}, {"default": Placement()}, Tally(), 1024)
    await restore.run(saved)
    return restore.set_aside


async def doubts_of_restore(kv, saved, **since):
    found = {}
    await Restore(
        {"local": kv}, {"default": Placement()}, Tally(), 1024, since=BucketsSince(**since), doubts=found.__setitem__
    ).run(saved)
    return sorted(key.key.decode() for key, reason in found.items() if reason != MAY_BE_COPY)


async def saved_sets(*keys):
    async with crdtkv.embedded() as lost:
        for key in keys:
            await lost.set(key).add("admin")
        keys = [identity_of("default", "set", key) for key in keys]
        return [(key, Entry.from_bytes(held.encoded)) for key in keys for held in (await lost.inspect(key)).values()]


@pytest.mark.parametrize(
    ("bucket_is", "listed"),
    [
        ("anew", ["revoked"]),
        ("outdated", ["absent"]),  # the others are set aside
        ("restored", ["absent", "extended", "revoked"]),
        ("forgotten_ms", ["extended", "revoked"]),
    ],
)
async def test_each_key_that_may_show_something_deleted_is_listed_once(bucket_is, listed):
    saved = await saved_sets("absent", "extended", "revoked")
    since = {bucket_is: {"default": 1} if bucket_is == "forgotten_ms" else frozenset(["default"])}
    async with crdtkv.embedded() as kv:
        await kv.set("extended").add("guest")
        await kv.set("revoked").remove("admin")
        assert [await doubts_of_restore(kv, saved, **since) for _ in "12"] == [listed, []]


async def test_a_key_that_is_deleted_just_before_its_merge_is_listed(monkeypatch):
    saved, merge = await saved_sets("deleted", "untouched"), Restore._outcomes

    async def after_a_delete(restore, entries):
        if saved[0] in entries:
            await kv.set("deleted").delete()
        return await merge(restore, entries)

    monkeypatch.setattr(Restore, "_outcomes", after_a_delete)
    async with crdtkv.embedded() as kv:
        assert await doubts_of_restore(kv, saved) == ["deleted"]


async def test_a_counter_that_has_gone_on_from_an_earlier_version_is_listed():
    identity, versions = identity_of("default", "counter", "k"), []
    async with crdtkv.embedded() as lost:
        await lost.counter("k").delete()
        for _ in range(2):
            await lost.counter("k").increment()
            versions += [held.encoded for held in (await lost.inspect(identity)).values()]
    async with crdtkv.embedded() as kv:
        await kv.restore(identity, versions[0])
        await kv.counter("k").delete()
        await kv.counter("k").increment()
        assert await doubts_of_restore(kv, [(identity, Entry.from_bytes(versions[1]))], may_have_forked=False) == ["k"]


async def test_a_key_that_the_backup_lacks_is_a_leftover_unless_it_is_known_to_be_newer():
    saved = await saved_sets("a:saved")
    async with crdtkv.embedded() as kv:
        for key in ("a:saved", "a:set", "a:deleted", "b:unselected"):
            await kv.set(key).add(1)
        await kv.set("a:deleted").delete()
        await kv.put("a:value", 1)
        for horizon_s, expected in ((time.time() - 600, {b"a:set"}), (time.time() + 600, {b"a:set", b"a:value"})):
            found = leftovers_in({"local": kv}, {"default": Placement()}, {"default": 1000 * horizon_s}, b"a:", saved)
            assert {key.key async for key in found} == expected


def in_life(kind, actor, ends_in_s, number):
    """Return a key that was written an hour ago, before and after it got its expiry."""
    now_ms = int(1000 * time.time())
    return life(kind, actor, now_ms - 3_600_000, now_ms + 1000 * ends_in_s, number)


async def restored_over(present, saved, **since):
    """Return whether a restore has changed a key, and whether it has listed it."""
    identity = identity_of("default", saved.type_tag, "k")
    async with crdtkv.embedded() as kv:
        await kv.restore(identity, present.to_bytes())
        restore = Restore({"local": kv}, {"default": Placement()}, Tally(), 1024, since=BucketsSince(**since))
        before = await kv.inspect(identity)
        await restore.run([(identity, saved)])
        return await kv.inspect(identity) != before, bool(restore.set_aside)


@every_kind
async def test_a_backup_from_before_the_horizon_is_not_merged_into_a_later_life(kind):
    present = in_life(kind, RENEWED, 600, 1)[1]
    for saved in in_life(kind, EU, 900, 100):
        assert await restored_over(present, saved, outdated=frozenset(["default"])) == (False, True)


@every_kind
async def test_the_expiry_of_one_side_brings_back_nothing_that_has_expired_on_the_other(kind):
    expired, (lasting, live) = in_life(kind, EU, -60, 100)[1], in_life(kind, US, 600, 1)
    assert await restored_over(expired, live) == (False, True)
    assert await restored_over(live, expired) == (False, False)
    other = in_life(kind, RENEWED, 600, 2)[1]
    assert await restored_over(other, expired.merge(lasting)) == (False, True)


async def test_a_restore_does_not_prolong_a_key_that_was_given_an_expiry_since():
    assert await restored_over(in_life("set", EU, 600, 1)[1], in_life("set", US, 900, 2)[1]) == (False, True)


async def test_a_restore_merges_live_keys_and_a_renewal_that_the_cluster_has_lost():
    one, other = in_life("set", EU, 600, 1)[1], in_life("set", US, 900, 2)[1]
    assert await restored_over(other, one) == (True, False)
    written, expired = in_life("set", EU, -60, 1)
    renewed = after(written, US, 1, "set_expiry")
    assert await restored_over(expired, renewed, outdated=frozenset(["default"])) == (True, False)


async def versions_of(kind, *calls):
    """Return a key after each call, as backups."""
    identity, found = identity_of("default", kind, "k"), []
    async with crdtkv.embedded() as kv:
        for name, *arguments in calls:
            await getattr(kv.of_type(kind, "k"), name)(*arguments)
            found += [[(identity, Entry.from_bytes(held.encoded))] for held in (await kv.inspect(identity)).values()]
    return found


@pytest.mark.parametrize(
    ("kind", "write", "end"),
    [
        ("register", ("put", 7), DELETE),
        ("counter", ("increment", 7), DELETE),
        ("flag", ("enable",), ("disable",)),
        ("set", ADD, ("remove", 1)),
        ("rwset", ADD, DELETE),
    ],
)
async def test_a_delete_of_the_backup_is_sent_only_to_an_earlier_version(kind, write, end):
    earlier, later = await versions_of(kind, write, end)
    async with crdtkv.embedded() as kv:
        for saved, is_there in ((later, False), (earlier, True), (later, False)):
            assert await set_aside_by_restore(kv, saved) == 0
            assert bool((await kv.of_type(kind, "k").entry()).value) == is_there


@pytest.mark.parametrize(("call", "members", "listed"), [(("add", 2), {2}, 0), (("expire", 600), {1}, 1)])
async def test_a_delete_of_the_backup_keeps_what_was_written_since(call, members, listed):
    earlier, later = await versions_of("set", ADD, DELETE)
    async with crdtkv.embedded() as kv:
        await set_aside_by_restore(kv, earlier)
        await getattr(kv.set("k"), call[0])(call[1])
        assert await set_aside_by_restore(kv, later) == listed
        assert set(await kv.set("k").value()) == members


@every_kind
async def test_an_expiry_of_the_backup_ends_an_earlier_version_unless_that_was_written_since(kind):
    lasting, expired = in_life(kind, EU, -60, 100)
    assert await restored_over(lasting, expired) == (True, False)
    assert await restored_over(lasting.merge(in_life(kind, US, 600, 1)[0]), expired) == (False, True)


@pytest.mark.parametrize("spent", [3, 7])
async def test_a_bounded_counter_that_lacks_a_decrement_is_listed(spent):
    earlier, later = await versions_of("bcounter", ("increment", 7), ("decrement", spent))
    async with crdtkv.embedded() as kv:
        assert [await set_aside_by_restore(kv, saved) for saved in (earlier, later)] == [0, 1]


async def test_a_bounded_counter_with_a_debt_is_listed_and_stays_at_zero():
    actor = "eu-1.00000000000000aa+1"
    owing = Entry(BoundedCounter({actor: Share(Dot(actor, 1), 0, 2, {})}), CausalContext(cloud=[Dot(actor, 1)]))
    async with crdtkv.embedded() as kv:
        assert await doubts_of_restore(kv, [(identity_of("default", "bcounter", "k"), owing)]) == ["k"]
        assert await kv.bcounter("k").value() == 0
