"""An embedded store has no peers and no supervisor: it copes with sleep, copies and failing disks by itself."""

import shutil
import sys
import time

import pytest

import crdtkv
from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.register import Register
from crdtkv.ids import actor_name, identity_of
from crdtkv.inprocess import stores
from crdtkv.node.replica.write_actor import SOLE_ACTORS_MAX
from crdtkv.server.run_marker import RUNTIME_DIR
from crdtkv.storage.rocks import RocksStore


@pytest.fixture
def path(tmp_path):
    return tmp_path / "data"


def copy_in_place(path):
    shutil.copytree(path.rename(path.with_name("original")), path)
    shutil.rmtree(path.with_name("original"))


@pytest.mark.skipif(sys.platform != "linux", reason="needs CLOCK_BOOTTIME")
async def test_a_window_has_ended_when_the_host_wakes(monkeypatch):
    wall, clock = time.time, time.clock_gettime

    def sleep():
        monkeypatch.setattr(time, "time", lambda: wall() + 9000)
        monkeypatch.setattr(time, "clock_gettime", lambda one: clock(one) + 9000 * (one == time.CLOCK_BOOTTIME))

    async with crdtkv.embedded() as kv:
        await kv.counter("requests").increment(100, ttl=60)
        kv._host._network._used.cluster.driver.run(sleep)
        assert await kv.counter("requests").increment(ttl=60) == 1


@pytest.mark.parametrize("is_copied", [False, True])
async def test_starts_in_fresh_containers_do_not_wear_a_key_out(path, monkeypatch, is_copied):
    actors = SOLE_ACTORS_MAX + 1
    for start in range(1, actors + 3):
        monkeypatch.setenv(RUNTIME_DIR, str(path.with_name(f"run-{start}")))
        async with crdtkv.embedded(path) as kv:
            await kv.update("runs", lambda runs: (runs or 0) + 1)
            assert await kv.get("runs") == await kv.counter("runs").increment() == start
            context = (await kv.entry("runs")).context
        if is_copied:
            copy_in_place(path)
    assert len([*context.seen.actors()]) == actors


async def test_a_key_that_an_earlier_release_has_worn_out_can_be_updated():
    context = CausalContext(cloud=[Dot(actor_name("local-1", 7, start << 32), 1) for start in range(2000)])
    async with crdtkv.embedded() as kv:
        await kv.put("runs", 1)
        await kv.restore(identity_of("default", "register", "runs"), Entry(Register(), context).to_bytes())
        await kv.update("runs", lambda runs: runs + 1)
        assert (await kv.entry("runs")).siblings == [2]


async def test_an_older_copy_keeps_the_rights_of_a_bounded_counter(path):
    async with crdtkv.embedded(path) as kv:
        await kv.bcounter("seats").increment(5)
    copy = shutil.copytree(path, path.with_name("copy"))
    for _ in range(2):
        async with crdtkv.embedded(path) as kv:
            await kv.bcounter("seats").decrement(5)
        shutil.rmtree(path)
        shutil.copytree(copy, path)


@pytest.mark.interpreted
@pytest.mark.parametrize("failing", ["commit", "sync"])
async def test_the_store_serves_again_after_a_disk_error(path, monkeypatch, failing):
    def fail_once(_):
        monkeypatch.undo()
        raise crdtkv.StorageError("no space left")

    async with crdtkv.embedded(path, timeout=30) as kv:
        await kv.counter("n").increment(1)
        monkeypatch.setattr(RocksStore, failing, fail_once)
        await kv.counter("n").increment(10)
        assert await kv.counter("n").value() == 11


@pytest.mark.parametrize("deleted", ["", "db"])
async def test_no_write_into_a_deleted_directory_is_acknowledged(path, monkeypatch, deleted):
    monkeypatch.setattr(stores, "WATCH_EVERY_S", 3600, raising=False)
    async with crdtkv.embedded(path) as kv:
        shutil.rmtree(path / deleted)
        with pytest.raises(crdtkv.CrdtkvError):
            await kv.put("k", 1, timeout=0.5)


async def test_a_new_client_of_a_deleted_directory_gets_a_new_store(path):
    async with crdtkv.embedded(path) as old:
        await old.put("old", 1)
        shutil.rmtree(path)
        async with crdtkv.embedded(path) as new:
            await new.put("new", 2)
    async with crdtkv.embedded(path) as kv:
        assert (await kv.get("old"), await kv.get("new")) == (None, 2)


async def test_a_store_leaves_alone_the_copy_that_has_replaced_it(path, monkeypatch):
    monkeypatch.setattr(stores, "WATCH_EVERY_S", 3600, raising=False)
    async with crdtkv.embedded(path) as kv:
        await kv.put("k", "copied")
    copy = shutil.copytree(path, path.with_name("copy"))
    async with crdtkv.embedded(path) as kv:
        await kv.put("k", "later")
        path.rename(path.with_name("aside"))
        copy.rename(path)
    async with crdtkv.embedded(shutil.copytree(path, copy)) as kv:
        assert await kv.get("k") == "copied"
    with pytest.raises(crdtkv.StorageError, match="restart the process"):
        await crdtkv.embedded(path)
    shutil.rmtree(path)
    await (await crdtkv.embedded(path)).close()
