"""An embedded store: who shares it, how long it lasts, and what is refused."""

import asyncio
import contextlib
import json
import shutil
import threading

import pytest

import crdtkv
import crdtkv.sync
from crdtkv import InvalidKey, InvalidRequest, StorageError
from crdtkv.inprocess import stores
from crdtkv.node.replica.commits import Commits
from crdtkv.storage.directory_lock import holder_of


async def test_stores_in_memory_are_separate_and_end_with_their_clients():
    before = {*stores._open}
    async with crdtkv.embedded() as one, crdtkv.embedded() as other:
        await one.put("k", 1)
        assert (await one.get("k"), await other.get("k")) == (1, None)
    assert {*stores._open} == before
    with pytest.raises(crdtkv.ClosedError):
        await one.get("k")


async def test_a_url_names_one_store_for_all_clients_and_ignores_the_options_of_a_cluster(request):
    url = "crdtkv://embedded?name=shared&buckets=cache,sessions"
    request.addfinalizer(lambda: stores.withdraw("shared"))
    with crdtkv.sync.connect(url, datacenter="eu", failover=["us"], certificates="absent", user="web") as kv:
        kv.bucket("cache").put("k", 1)
    async with crdtkv.connect(url) as kv:
        assert (kv.buckets, await kv.bucket("cache").get("k")) == (["cache", "default", "sessions"], 1)


@pytest.mark.parametrize("level", ["ANY", "ONE", "LOCAL_ALL", "LINEARIZABLE", "EACH_QUORUM", "ALL", "REMOTE_QUORUM"])
async def test_every_named_level_works(level):
    async with crdtkv.embedded(consistency=level) as kv:
        await kv.put("k", 1)
        assert await kv.get("k") == 1


async def test_a_dropped_bucket_comes_back_empty():
    async with crdtkv.embedded(buckets=["b"]) as kv:
        await kv.bucket("b").put("k", 1)
        await kv.drop_bucket("b")
        await kv.create_bucket("b", ttl_s=50)
        assert await kv.bucket("b").get("k") is None


def test_clients_in_several_threads_count_exactly(tmp_path):
    def count():
        with crdtkv.sync.embedded(tmp_path) as own:
            for _ in range(20):
                own.counter("n").increment()

    with crdtkv.sync.embedded(tmp_path) as kv:
        threads = [threading.Thread(target=count) for _ in range(3)]
        [thread.start() for thread in threads]
        [thread.join() for thread in threads]
        assert kv.counter("n").value() == 60


@pytest.mark.parametrize("history", ["closed", "copied", "power loss", "identity lost"])
async def test_a_directory_opens_with_its_buckets_and_values(tmp_path, history):
    path = tmp_path / "data"
    async with crdtkv.embedded(path, buckets=["b"]) as kv:
        await kv.bucket("b").counter("n").increment(3)
        revision = (await kv.put_if_absent("claim", 1)).revision
    if history == "copied":
        shutil.copytree(path, tmp_path / "copy")
        async with crdtkv.embedded(path) as kv:
            await kv.bucket("b").counter("n").increment(100)
        shutil.rmtree(path)
        (tmp_path / "copy").rename(path)
    elif history == "power loss":
        identity = json.loads((path / "identity.json").read_text())
        (path / "identity.json").write_text(json.dumps({**identity, "boot": "an earlier one"}))
    elif history == "identity lost":
        (path / "identity.json").unlink()
    async with crdtkv.connect(f"crdtkv://embedded?path={path}") as kv:
        assert await kv.bucket("b").counter("n").increment() == 4
        assert not await kv.put_if_absent("claim", 2)
        assert (await kv.put_if_absent("another", 2)).revision > revision


async def test_a_damaged_directory_is_an_error_and_stays_as_it_is(tmp_path):
    async with crdtkv.embedded(tmp_path) as kv:
        await kv.put("k", 1)
    [manifest] = (tmp_path / "db").glob("MANIFEST-*")
    whole = manifest.read_bytes()
    manifest.write_bytes(bytes(10) + whole[10:])
    with pytest.raises(StorageError):
        await crdtkv.embedded(tmp_path)
    manifest.write_bytes(whole)
    async with crdtkv.embedded(tmp_path) as kv:
        assert await kv.get("k") == 1


async def test_only_a_directory_has_backups(tmp_path):
    async with crdtkv.embedded(tmp_path) as durable, crdtkv.embedded() as in_memory:
        [[backup]] = (await durable.backups("create", "first")).values()
        assert backup["name"] == "first"
        with pytest.raises(InvalidRequest, match="give it a path"):
            await in_memory.backups("create", "first")


@pytest.mark.interpreted
@pytest.mark.parametrize("is_durable", [False, True])
async def test_a_step_that_is_cut_short_restarts_the_node_without_its_writes(tmp_path, monkeypatch, caplog, is_durable):
    def cut_short(*_):
        monkeypatch.undo()
        raise TimeoutError

    async with crdtkv.embedded(tmp_path if is_durable else None, buckets=["b"]) as kv:
        counter = kv.bucket("b").counter("n")
        await counter.increment(1)
        monkeypatch.setattr(Commits, "commit", cut_short)
        with contextlib.suppress(crdtkv.CrdtkvError):
            await counter.increment(10)
        assert await counter.increment(100) in (101, 111)
    assert "local-1 restarts after TimeoutError()" in caplog.text


@pytest.mark.parametrize("lost", ["db", "db/*.log"])
async def test_a_directory_that_lacks_files_is_refused_until_the_loss_is_accepted(tmp_path, lost):
    async with crdtkv.embedded(tmp_path / "data") as kv:
        await kv.put("k", 1)
        shutil.copytree(tmp_path / "data", tmp_path / "copy")
    for one in (tmp_path / "copy").glob(lost):
        shutil.rmtree(one) if one.is_dir() else one.unlink()
    for _ in range(2):
        with pytest.raises(StorageError, match="files are missing"):
            await crdtkv.embedded(tmp_path / "copy")
    (tmp_path / "copy" / "identity.json").unlink()
    async with crdtkv.embedded(tmp_path / "copy") as kv:
        assert await kv.get("k") is None


async def test_a_directory_with_other_files_is_left_alone(tmp_path):
    (tmp_path / "lock").write_text("mine")
    with pytest.raises(StorageError, match="has other files"):
        await crdtkv.embedded(tmp_path)
    assert [(one.name, one.read_text()) for one in tmp_path.iterdir()] == [("lock", "mine")]


async def test_its_data_centers_cannot_be_changed():
    async with crdtkv.embedded() as kv:
        with pytest.raises(InvalidRequest, match="cannot be changed"):
            await kv.change_datacenter("leave", "local")


def test_a_store_whose_event_loop_has_closed_is_released_by_the_next_opening():
    async def forget_to_close():
        await crdtkv.embedded()

    before = len(stores._open)
    for _ in range(3):
        asyncio.run(forget_to_close())
    crdtkv.sync.embedded().close()
    assert len(stores._open) <= before


async def test_a_canceled_opening_releases_the_directory(tmp_path):
    opening = asyncio.create_task(crdtkv.embedded(tmp_path, buckets=["b"]).open())
    await asyncio.sleep(0)
    opening.cancel()
    async with asyncio.timeout(30):
        while not (tmp_path / "identity.json").exists() or holder_of(tmp_path):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    assert opening.cancelled()


@pytest.mark.parametrize(
    ("opening", "told"),
    [
        (lambda: crdtkv.embedded(""), "must name a directory"),
        (lambda: crdtkv.embedded(":memory:"), "pass no path"),
        (lambda: crdtkv.embedded(7), "must name a directory"),
        (lambda: crdtkv.embedded("crdtkv://eu-1:7401"), "is a URL"),
        (lambda: crdtkv.embedded(buckets="cache"), "a list of names"),
        (lambda: crdtkv.embedded(buckets=["no good"]), "bucket"),
        (lambda: crdtkv.connect("crdtkv://embedded/var/data"), r"embedded\?path=DIRECTORY"),
        (lambda: crdtkv.connect("crdtkv://embedded?path="), "must name a directory"),
        (lambda: crdtkv.connect("crdtkv://embedded?path=a&name=b"), "not both"),
        (lambda: crdtkv.connect("crdtkv://embedded?pth=a"), "must be one of"),
        (lambda: crdtkv.connect("crdtkv://embedded", "eu-1:7401"), "the only target"),
    ],
)
def test_a_wrong_argument_is_refused_at_once(opening, told):
    with pytest.raises((InvalidRequest, InvalidKey), match=told):
        opening()


async def test_a_file_is_no_directory(tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(StorageError, match="choose another path"):
        await crdtkv.embedded(tmp_path / "file")
