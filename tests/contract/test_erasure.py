"""Deleted values leave the files of a real store: by their deadline, on request, and with little free space."""

import asyncio
import contextlib
import os
import shutil
import threading

import pytest

import crdtkv
from crdtkv.config.model import StorageConfig
from crdtkv.inprocess import directory_disk, stores
from crdtkv.inprocess.cluster import InProcessCluster
from crdtkv.operations import erasure as command
from crdtkv.server import erasure, set_aside
from crdtkv.server.compacting import Compacting
from crdtkv.storage import blob_policy, rows
from crdtkv.storage.rocks import RocksStore
from crdtkv.storage.space import Space
from crdtkv.testing.base import config_of
from tests.contract.test_blob_files import contents, write
from tests.files import holding, secret
from tests.integration.waiting import PATIENCE_S, eventually, put_all

DAY_S, MIB = 86_400, 1 << 20
GONE, KEPT = secret("gone"), secret("kept")


@pytest.fixture(autouse=True)
def short_polls(monkeypatch):
    monkeypatch.setattr(erasure, "CHECK_S", 0.02)
    monkeypatch.setattr(command, "LOOK_EVERY_S", 0.02)


@contextlib.asynccontextmanager
async def opened(path, **storage):
    cluster = InProcessCluster(config_of(["eu"], 1, ()).model_copy(update={"storage": StorageConfig(**storage)}), path)
    stores.offer("erasure", cluster)
    try:
        async with crdtkv.connect("crdtkv://embedded?name=erasure", timeout=PATIENCE_S) as kv:
            yield cluster, kv
    finally:
        stores.withdraw("erasure")


async def backlog(kv):
    return (await kv.status(PATIENCE_S))["eu-1"]["erasure"]


async def worked_off(kv):
    await eventually(lambda: backlog(kv), lambda told: told["oldest_age_s"] is None)


async def erase(kv, ignores_expired=False):
    erasing = command.Erasing(PATIENCE_S, ignores_expired, print)
    await erasing.of_embedded(kv)
    return erasing.left


def change_rows(path, changes):
    with contextlib.closing(RocksStore(path / "db")) as store:
        for row, value in changes.items():
            store.delete(row) if value is None else store.put(row, value)
        store.commit()


def without_passes(monkeypatch):
    monkeypatch.setattr(erasure.Erasure, "run", lambda _: asyncio.Event().wait())


def with_free_bytes(monkeypatch, path, free):
    usage = shutil.disk_usage(path)._replace(free=free)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)


@pytest.mark.parametrize("is_small", [False, True])
@pytest.mark.parametrize("is_flushed", [False, True])
async def test_every_kind_of_removed_value_leaves_the_files(tmp_path, monkeypatch, is_flushed, is_small):
    if not is_small:
        monkeypatch.setattr(blob_policy, "AT_ONCE_BYTES_MAX", 0)
    sizes = {"small": 60, "blob": 1000, "overwritten": 1000, "patched": 90_000, "member": 60, "dropped": 60}
    gone = {name: secret(name, size) for name, size in sizes.items()}
    members = {secret(number, 60) for number in range(200)}
    async with opened(tmp_path) as (cluster, kv):
        await put_all(kv, {name: gone[name] for name in ("small", "blob", "overwritten", "patched")} | {"kept": KEPT})
        await kv.set("s").add(gone["member"], *members)
        await kv.create_bucket("old")
        await kv.bucket("old").put("k", gone["dropped"])
        if is_flushed:
            cluster.nodes["eu-1"].disk.store.compact(0)
        await asyncio.gather(kv.delete("small"), kv.delete("blob"), kv.set("s").remove(gone["member"]))
        await put_all(kv, {"overwritten": 1, "patched": bytes(20_000)})
        await kv.drop_bucket("old")
        assert all(holding(tmp_path, value) for value in gone.values())
        assert await erase(kv) == []
        assert [name for name, value in gone.items() if holding(tmp_path, value)] == []
        await kv.set("s").add(b"later")
    async with opened(tmp_path) as (_, kv):
        assert (await kv.get("kept"), await kv.get("patched")) == (KEPT, bytes(20_000))
        assert set(await kv.set("s").members()) == members | {b"later"}


async def test_a_pass_ends_only_when_the_files_that_a_read_was_using_are_gone(tmp_path):
    async with opened(tmp_path) as (_, kv):
        await kv.put("gone", GONE)
    async with opened(tmp_path) as (cluster, kv):
        store = cluster.nodes["eu-1"].disk.store
        oldest = store.blob_files()[:1]
        reading = store._iterator(*rows.DATA_RANGE, False)
        await kv.delete("gone")
        erasing = asyncio.create_task(erase(kv))
        await eventually(lambda: asyncio.to_thread(store.blob_files), lambda files: files[:1] != oldest)
        logs = {*store.directory.glob("*.log")}
        await eventually(
            lambda: asyncio.to_thread(set, store.directory.glob("*.log")), lambda now: now - logs
        )  # flushed
        assert (erasing.done(), len(holding(tmp_path, GONE))) == (False, 1)
        del reading
        assert (await erasing, holding(tmp_path, GONE)) == ([], [])


async def test_a_quiet_store_meets_the_default_deadline_across_restarts(tmp_path):
    async with opened(tmp_path) as (_, kv):
        await put_all(kv, {"gone": GONE, "kept": KEPT})
        assert (await backlog(kv))["oldest_age_s"] is None
    async with opened(tmp_path) as (_, kv):
        await kv.delete("gone")
        assert (await backlog(kv))["pending_bytes"] >= len(GONE)
    change_rows(tmp_path, {rows.dead_letter_row(1): GONE})
    async with opened(tmp_path) as (cluster, kv):
        cluster.advance(6 * DAY_S)
        assert (await backlog(kv))["oldest_age_s"] >= 6 * DAY_S
        assert holding(tmp_path, GONE)
        cluster.advance(DAY_S)
        await worked_off(kv)
        assert (holding(tmp_path, GONE), (await backlog(kv))["pending_bytes"], await kv.get("kept")) == ([], 0, KEPT)


async def test_a_store_that_is_only_opened_and_closed_erases_what_is_due(tmp_path, monkeypatch):
    monkeypatch.setattr(directory_disk, "LINGER_S", PATIENCE_S)
    async with opened(tmp_path) as (_, kv):
        await put_all(kv, {"gone": GONE, "kept": KEPT})
    async with opened(tmp_path) as (_, kv):
        await kv.delete("gone")
    change_rows(tmp_path, {rows.REMNANTS_SINCE: (1).to_bytes(8, "big")})
    InProcessCluster(config_of(["eu"], 1, ()), tmp_path).close()
    assert holding(tmp_path, GONE) == []


async def test_the_store_of_an_earlier_release_is_taken_to_have_deleted_values(tmp_path):
    async with opened(tmp_path) as (_, kv):
        await kv.put("kept", KEPT)
    change_rows(tmp_path, {rows.ERASURE: None})
    async with opened(tmp_path) as (_, kv):
        await eventually(lambda: backlog(kv), lambda told: told["oldest_age_s"] is not None)


async def test_many_deletes_free_their_space_also_across_a_restart(tmp_path, monkeypatch):
    async with opened(tmp_path) as (_, kv):
        await put_all(kv, {str(number): secret(number, 400_000) for number in range(30)})
    with monkeypatch.context() as patch:
        without_passes(patch)
        async with opened(tmp_path) as (_, kv):
            await asyncio.gather(*(kv.delete(str(number)) for number in range(15)))
    async with opened(tmp_path) as (cluster, kv):
        await asyncio.gather(*(kv.delete(str(number)) for number in range(15, 27)))
        store = cluster.nodes["eu-1"].disk.store
        await eventually(lambda: asyncio.to_thread(store.figures), lambda sizes: sizes["blob_bytes"] < 4 * MIB)


@pytest.mark.parametrize("is_flushed", [False, True])
async def test_large_values_that_are_in_no_blob_file_make_no_pass_due(tmp_path, monkeypatch, is_flushed):
    without_passes(monkeypatch)
    values = {str(number): secret(number, 400_000) for number in range(25)}
    async with opened(tmp_path) as (cluster, kv):
        node = cluster.nodes["eu-1"]
        await put_all(kv, values)
        if is_flushed:
            node.disk.store.flush()
        await asyncio.gather(*map(kv.delete, values))
        assert await node.disk._erasure.compacting.compact_if_due() == is_flushed


@pytest.mark.parametrize(("at_once_bytes_max", "shares"), [(256 * MIB, [1.0]), (0, [0.0, 1.0])])
async def test_a_small_store_is_rewritten_in_one_round(tmp_path, monkeypatch, at_once_bytes_max, shares):
    async with opened(tmp_path) as (_, kv):
        await put_all(kv, {"gone": GONE, "kept": KEPT})
    rounds, one_round = [], Compacting._round
    monkeypatch.setattr(blob_policy, "AT_ONCE_BYTES_MAX", at_once_bytes_max)
    monkeypatch.setattr(Compacting, "_round", lambda self, share: rounds.append(share) or one_round(self, share))
    async with opened(tmp_path) as (_, kv):
        await kv.delete("gone")
        assert (await erase(kv), holding(tmp_path, GONE), await kv.get("kept")) == ([], [], KEPT)
    assert rounds == shares


async def test_a_pass_without_room_says_so_and_a_restart_resumes_it(tmp_path, monkeypatch):
    async with opened(tmp_path) as (_, kv):
        await put_all(kv, {"gone": GONE, "kept": secret("large", 400_000)})
    with monkeypatch.context() as patch:
        with_free_bytes(patch, tmp_path, 200_000)
        async with opened(tmp_path, free_space_floor_mib=0) as (_, kv):
            await kv.delete("gone")
            assert await erase(kv) == ["eu-1: the disk has no room to rewrite a blob file: free some space"]
    assert holding(tmp_path, GONE)
    async with opened(tmp_path) as (_, kv):
        await worked_off(kv)
        assert holding(tmp_path, GONE) == []


async def test_a_resumed_pass_leaves_later_deletes_to_the_next(tmp_path, monkeypatch):
    async with opened(tmp_path) as (_, kv):
        await put_all(kv, {"gone": GONE} | {str(number): secret(number, 400_000) for number in range(25)})
    without_passes(monkeypatch)
    async with opened(tmp_path, free_space_floor_mib=0) as (cluster, kv):
        await kv.delete("gone")
        with monkeypatch.context() as patch:
            with_free_bytes(patch, tmp_path, 2 * MIB)
            await cluster.nodes["eu-1"].disk._erasure.compacting.compact()
        assert "no room to rewrite a blob file" in (await backlog(kv))["problem"]
        await asyncio.gather(*(kv.delete(str(number)) for number in range(25)))
    async with opened(tmp_path) as (cluster, kv):
        assert await cluster.nodes["eu-1"].disk._erasure.compacting.compact_if_due()
        assert (await backlog(kv))["pending_bytes"] > 8 * MIB


async def test_patches_are_folded_in_several_turns_if_room_is_short(tmp_path, monkeypatch):
    with_free_bytes(monkeypatch, tmp_path, 3 * MIB // 2)
    async with opened(tmp_path, free_space_floor_mib=0) as (cluster, kv):
        for number in range(5):
            await kv.put(str(number), GONE + secret(number, 400_000))
            await kv.put(str(number), secret(-number - 1, 300_000))
            cluster.nodes["eu-1"].disk.store.compact(0)
        assert (await erase(kv), holding(tmp_path, GONE)) == ([], [])


async def test_no_pass_fills_the_disk_with_copies_of_files_that_a_backup_keeps(tmp_path, monkeypatch):
    with_free_bytes(monkeypatch, tmp_path, 600_000)
    async with opened(tmp_path, free_space_floor_mib=0) as (_, kv):
        await put_all(kv, {"gone": GONE, "kept": secret("large", 400_000)})
        await kv.backups("create", "monday")
        await kv.delete("gone")
        assert "local backups share" in (await erase(kv))[0]


async def test_small_expired_values_and_removed_members_are_erased(tmp_path):
    async with opened(tmp_path) as (cluster, kv):
        await kv.put("small", GONE[:60], ttl=100)
        await kv.put("later", 1, ttl=1000)
        await kv.rwset("s").add(1, GONE[:60])
        await kv.rwset("s").remove(GONE[:60])
        cluster.advance(200)
        assert await erase(kv, ignores_expired=True) == []
        assert holding(tmp_path, GONE)
        assert (await erase(kv), holding(tmp_path, GONE)) == ([], [])
        assert (await kv.get("later"), [*await kv.rwset("s").members()]) == (1, [1])
        with pytest.raises(crdtkv.InvalidRequest, match="must begin with a time"):
            await kv.backups(erasure.REMOVE, "now")


async def test_expired_values_that_stay_are_reported(tmp_path):
    async with opened(tmp_path) as (cluster, kv):
        cluster.nodes["eu-1"].core.parts.replica.entries.expiring.margin_ms = 1000 * DAY_S  # keeps upkeep away
        await kv.put("small", GONE[:60], ttl=100)
        cluster.advance(200)
        erasing = command.Erasing(1, False, print)
        await erasing.of_embedded(kv)
        assert "eu-1 may keep expired values or removed members: it has not finished in time" in erasing.left


async def test_a_backup_is_reported_until_its_deadline_and_the_only_replica_keeps_what_it_set_aside(tmp_path):
    async with opened(tmp_path, backup_max_age_s=DAY_S) as (cluster, kv):
        await kv.put("gone", GONE)
        await kv.backups("create", "monday")
        await kv.delete("gone")
        assert await erase(kv) == ["eu-1 keeps a copy of its store in backups/monday"]
        (tmp_path / "aside").mkdir()
        (tmp_path / "aside" / set_aside.MARK).write_text("1")
        (tmp_path / "aside").rename(tmp_path / "db.damaged-1")
        cluster.advance(DAY_S + 1)
        await eventually(lambda: backlog(kv), lambda told: told["copies"] == ["db.damaged-1"])
        assert holding(tmp_path, GONE) == []


def test_a_store_that_was_set_aside_ages_from_the_rebuild_and_only_if_it_is_marked(tmp_path):
    for name in ("db.damaged-1", "db.fenced-1"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "1.blob").write_bytes(GONE)
    set_aside.mark(tmp_path / "db.fenced-1")
    for now_s, max_age_s in ((9000, 100), (1000, 100), (1099, 100), (5000, 0)):  # the first clock is wrong
        set_aside.expire(tmp_path, now_s, max_age_s)
    assert len(holding(tmp_path, GONE)) == 2
    set_aside.expire(tmp_path, 1100, 100)
    assert os.listdir(tmp_path) == ["db.damaged-1"]
    (tmp_path / "db.damaged-2").mkdir()
    set_aside.mark(tmp_path / "db.damaged-2")
    set_aside.make_room(tmp_path)
    assert os.listdir(tmp_path) == ["db.damaged-1"]


@pytest.mark.parametrize(("free_mib", "allowed"), [(530, 4), (520, 3), (330, 2), (140, 1), (70, 0)])
def test_writes_stop_first_then_tombstones_then_removals_then_compactions(tmp_path, monkeypatch, free_mib, allowed):
    with_free_bytes(monkeypatch, tmp_path, free_mib * MIB)
    space = Space(tmp_path, 256, {"sst_bytes": 20 * MIB, "blob_bytes": 1100 * MIB, "blob_garbage_bytes": 100 * MIB})
    rooms = [space.for_copies, space.for_removals, space.for_tombstones, space.for_writes]
    assert [room >= 0 for room in rooms] == [True] * allowed + [False] * (4 - allowed)


def round_of(store):
    return asyncio.create_task(Compacting(store, StorageConfig(), lambda work: work(None))._round(0))


async def test_a_store_can_be_closed_whole_after_its_compaction_is_cancelled(tmp_path):
    stored, store = {b"%d" % number: secret(number, 40_000) for number in range(100)}, RocksStore(tmp_path)
    write(store, stored.items())
    compacting = round_of(store)
    await asyncio.sleep(0)
    compacting.cancel()
    await asyncio.gather(compacting, return_exceptions=True)
    store.put(b"last", b"write")
    store.commit()
    store.sync()
    store.close()
    assert contents(tmp_path) == stored | {b"last": b"write"}


@pytest.mark.interpreted
async def test_a_compaction_that_is_cancelled_twice_still_ends_before_its_task(tmp_path):
    may_end = threading.Event()

    class SlowStore(RocksStore):
        def compact(self, share):
            may_end.wait()

    store = SlowStore(tmp_path)
    compacting = round_of(store)
    for _ in range(5):
        await asyncio.sleep(0)
        compacting.cancel()
    was_done = compacting.done()
    may_end.set()
    await asyncio.gather(compacting, return_exceptions=True)
    store.close()
    assert (was_done, compacting.cancelled()) == (False, True)


async def test_an_erasure_that_cannot_run_is_behind_before_its_deadline(tmp_path, monkeypatch):
    async with opened(tmp_path, free_space_floor_mib=0) as (cluster, kv):
        await kv.put("gone", GONE)
        await kv.delete("gone")
        cluster.nodes["eu-1"].disk.store.flush()
        with_free_bytes(monkeypatch, tmp_path, 0)
        for days, is_behind in ((10, False), (1, True)):
            cluster.advance(days * DAY_S)
            told = (await kv.status(PATIENCE_S))["eu-1"]["backlogs"]["erasure"]
            assert (told["items"] >= len(GONE), told["is_behind"]) == (True, is_behind)
