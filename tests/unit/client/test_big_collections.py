"""Sets, maps and boards that span keys, on nodes in this process."""

import asyncio
import json
from datetime import date

import pytest

import crdtkv
from crdtkv.client.big.fan_out import IN_FLIGHT, fan_out
from crdtkv.client.big.layout import INDEXES, index_of
from crdtkv.encoding.cbor import encode_value
from crdtkv.testing import Cluster
from crdtkv.transfer.exporting import export_bucket
from crdtkv.transfer.record_writer import write_record

#: A stored format: data is lost to its readers if one of these changes.
PLACES = [
    ("ada", "95"),
    (b"ada", "16"),
    (1, "7a"),
    (1.0, "e7"),
    (True, "7e"),
    (None, "d0"),
    (-0.0, "12"),
    (2**70, "d6"),
    (("é", 0.1), "d5"),
    (frozenset("abcdef"), "c1"),
    (date(2020, 1, 2), "e5"),
]


@pytest.fixture
def cluster():
    with Cluster(["eu"], 1, {"other": {}, "brief": {"ttl_s": 1000}}) as started:
        yield started


@pytest.fixture
def kv(cluster):
    return cluster.connect()


def numbers_in_key(index, count):
    return [number for number in range(count * 1000) if index_of(encode_value(number)) == index][:count]


def test_members_and_fields_are_stored_in_their_recorded_keys(kv):
    for member, place in PLACES:
        kv.big_set("s").add(member)
        kv.big_rwset("s").add(member)
        kv.big_board("s").increment(member)
        key = f"s#big:{place}"
        assert (kv.set(key).contains(member), kv.rwset(key).contains(member), kv.board(key).score(member)) == (1, 1, 1)
    kv.big_map("s").counter("é").increment()
    kv.big_map(b"s").update(increment={"é".encode(): 1})
    assert kv.map("s#big:c9").value() == {"é": 2}


def test_a_set_holds_more_than_one_key_can(kv):
    members = [f"{number:01000}" for number in range(600)]
    kv.set("s").add(*members[:300])
    with pytest.raises(crdtkv.ValueTooLarge, match="big_set, big_map and big_board"):
        kv.set("s").add(*members[300:])
    big = kv.big_set("s", of=crdtkv.TEXT)
    big.add(*members)
    big.remove(*members[:10])
    assert (big.size(), big.contains(members[9]), big.contains(members[10])) == (590, False, True)
    paged, cursor = [], 0
    while cursor is not None:
        page, cursor = big.page(cursor)
        paged += page
    assert sorted(paged) == sorted(big.scan()) == sorted(big.value()) == members[10:]
    big.delete()
    assert (big.size(), kv.set("s").size()) == (0, 300)


def test_a_map_answers_as_an_ordinary_one(kv):
    def answers(one):
        one.update(put={"n": 1, "n:counter": 2, "old": 3, b"\xff": 4}, increment={"n": 5}, add={"tags": ["a", "b"]})
        one.update(delete=["old", b"\xff"], put={b"\xff": 6}, remove={"tags": ["a"]})
        one.map("inner").lww("x").put(7)
        one.lww("y").put(8)
        one.hll("mon").add(1, 2)
        one.hll("tue").add(2, 3)
        unions = one.hll("mon").count_union("tue"), one.of_type("hll", "mon").count_union("tue", one.hll("wed"))
        present = one.contains("n"), one.contains("n", of_type="set"), one.contains("old")
        return one.items(), one.keys(), one.size(), one.select("n", "n:counter", "old"), one.select(), unions, present

    assert answers(kv.big_map("m")) == answers(kv.map("m"))
    kv.big_map("m").counter("n").delete()
    assert dict(kv.big_map("m").scan()) == kv.big_map("m").value()


@pytest.mark.parametrize("spread", [1, 1000])
def test_ranks_agree_with_the_whole_board_despite_ties_and_leaders_in_one_key(kv, spread):
    scores = {f"p{number}": number * 7919 % spread for number in range(200)}
    scores |= {member: 2000.5 + member for member in numbers_in_key(7, 20)}
    scores |= dict.fromkeys(numbers_in_key(9, 20), -1)
    board = kv.big_board("b")
    board.set_many(scores | {"gone": 1, "too": 2})
    board.remove("gone", "too")
    whole = board.ranking()
    assert dict(whole) == dict(board.scan()) == scores
    assert [score for _, score in whole] == sorted(scores.values(), reverse=True)
    for start, stop in [(0, 0), (0, 1), (10, 60), (0, 10**400), (-30, None), (-30, -5), (5, -5), (-30, 230)]:
        assert board.ranking(start, stop) == whole[start:stop]
    assert [board.rank(member) for member, _ in whole[::58]] == [*range(0, 240, 58)]
    assert (board.rank("gone"), board.score("gone")) == (None, None)
    assert board.between(0, 500) == [pair for pair in whole if 0 <= pair[1] <= 500]


def test_collections_begun_on_both_sides_of_a_partition_merge_and_sessions_follow():
    with Cluster(nodes=1) as cluster:
        eu, us = cluster.connect("eu").session(), cluster.connect("us")
        cluster.cut("eu", "us")
        for side, member in ((eu, "ada"), (us, "bob")):
            side.big_set("s").add(member, "both")
            side.big_rwset("s").add(member, "both")
            side.big_board("b").increment("both", 2)
        eu.big_set("s").remove("both")
        eu.big_rwset("s").remove("both")
        moved = us.session(token=eu.token)
        with pytest.raises((crdtkv.StaleReplica, crdtkv.ReadTimeout)):
            moved.big_board("b").size(timeout=1)
        cluster.heal()
        cluster.settle()
        for side in (eu, moved):
            assert side.big_set("s").members() == {"ada", "bob", "both"}
            assert side.big_rwset("s").members() == {"ada", "bob"}
            assert side.big_board("b").ranking(0, 5) == [("both", 4)]


def test_members_expire_on_their_own_whatever_the_ttl_of_the_bucket(cluster, kv):
    bucket = kv.bucket("brief")
    members, board, fields = bucket.big_set("c"), bucket.big_board("c"), bucket.big_map("c")
    for name, ttl in (("short", 500), ("default", None), ("lasting", 0)):
        members.add(name, ttl=ttl)
        board.set_many({name: 1}, ttl=ttl)
        fields.update(put={name: 1}, ttl=ttl)
    for left in (2, 1):
        cluster.advance(600)
        assert members.size() == len(board.ranking(0, 5)) == len([*fields.scan()]) == left


def test_a_handle_outlives_a_drop_of_its_bucket_and_sees_what_is_restored(cluster, kv):
    old = kv.bucket("other").big_set("s")
    old.add("restored", "too")
    backup = [row for partition in range(kv.topology.partitions) for row in kv.entries_in(partition, "other")]
    kv.drop_bucket("other")
    kv.create_bucket("other")
    new = cluster.connect().bucket("other").big_set("s")
    new.add("new")
    old.add("old")
    assert old.members() == {"new", "old"}
    for row in backup:
        kv.restore(*row)
    assert old.members() == new.members() == {"new", "old", "restored", "too"}


async def test_members_are_found_after_an_export_and_an_import(cluster, tmp_path):
    members = [member for member, _ in PLACES]
    async with crdtkv.connect(cluster.url()) as kv:
        await kv.big_set("s").add(*members)
        await export_bucket(kv, b"s#big:", tmp_path / "export", lambda _: None)
        for line in (tmp_path / "export").read_text().splitlines():
            await write_record(kv.bucket("other"), json.loads(line))
        copy = kv.bucket("other").big_set("s")
        assert all([await copy.contains(member) for member in members])
        assert await copy.size() == len(members)


def test_a_write_that_one_key_refuses_says_whether_others_were_written(kv):
    big = kv.big_map("m")
    big.lww("full").put(bytes(400_000))
    for others in ({}, {"small": 1}):
        with pytest.raises(crdtkv.ValueTooLarge) as refused:
            big.update(put={"full": bytes(400_000), **others})
        assert refused.value.maybe_applied == big.contains("small") == bool(others)


async def test_a_refusal_ends_a_write_but_does_not_hide_an_unknown_outcome():
    begun = []

    async def write(index):
        begun.append(index)
        await asyncio.sleep(0)
        raise crdtkv.WriteTimeout(1, 2) if index else crdtkv.Unavailable(2, 1)

    with pytest.raises(crdtkv.Unavailable) as refused:
        await fan_out(INDEXES, write, writes=True)
    assert (refused.value.maybe_applied, len(begun)) == (True, IN_FLIGHT)


async def test_a_canceled_write_leaves_no_task_and_can_be_repeated(cluster):
    async with crdtkv.connect(cluster.url()) as kv:
        big, before = kv.big_set("s"), asyncio.all_tasks()
        adding = asyncio.create_task(big.add(*range(200)))
        for _ in range(3):
            await asyncio.sleep(0)
        adding.cancel()
        with pytest.raises(asyncio.CancelledError):
            await adding
        assert asyncio.all_tasks() <= before
        assert await big.size() < 200
        await big.add(*range(200))
        assert await big.size() == 200


def test_a_wrong_argument_writes_nothing(kv):
    for call in (
        lambda: kv.big_set(""),
        lambda: kv.big_set("x" * 1018),
        lambda: kv.big_set("s", of=str),
        kv.big_set("s").add,
        lambda: kv.big_set("s").add(1, 2, []),
        lambda: kv.big_set("s").add(*range(10_001)),
        lambda: kv.big_set("s").add(1, 2, ttl=-1),
        lambda: kv.big_set("s").page(None),
        lambda: kv.big_set("s").page(256),
        lambda: kv.big_set("s").delete(consistency="most"),
        lambda: kv.big_set("s").size(timeout="long"),
        lambda: kv.big_board("b").set_many({1: 1, 2: "high"}),
        lambda: kv.big_board("b").set_many([1]),
        lambda: kv.big_board("b").ranking("top"),
        lambda: kv.big_board("b").between("low", 1),
        lambda: kv.big_map("m").update(put={"a": 1}, increment={"b": 0.5}),
        lambda: kv.big_map("m").update(put={"a": 1, b"a": 2, "b": 3}),
    ):
        with pytest.raises((crdtkv.InvalidRequest, crdtkv.InvalidKey)) as refused:
            call()
        assert not refused.value.maybe_applied
    assert not [*kv.keys_of(None).scan()]
