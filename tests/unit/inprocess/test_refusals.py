"""The clients of a store that cannot serve get the reason."""

import asyncio
import shutil

import pytest

import crdtkv
from crdtkv.storage.rocks import RocksStore
from tests.integration.waiting import eventually


async def reads(kv):
    return await asyncio.gather(kv.get("k"), kv.get("other"), return_exceptions=True)


@pytest.mark.interpreted
async def test_requests_raise_the_error_of_the_disk_while_it_lasts(tmp_path, monkeypatch):
    def fail(_):
        raise crdtkv.StorageError("no space left")

    async with crdtkv.embedded(tmp_path, timeout=30) as kv:
        await kv.put("k", 1)
        monkeypatch.setattr(RocksStore, "sync", fail)
        with pytest.raises(crdtkv.CrdtkvError) as raised:
            await kv.counter("n").increment()
        assert [str(error) for error in await reads(kv)] == ["no space left"] * 2
        with pytest.raises(crdtkv.StorageError, match="no space left"):
            await crdtkv.embedded(tmp_path)
        monkeypatch.undo()
        await eventually(lambda: reads(kv), lambda found: found == [1, None])
        assert raised.value.maybe_applied or not await kv.counter("n").value()


async def test_requests_say_that_the_directory_was_deleted(tmp_path):
    async with crdtkv.embedded(tmp_path / "data") as kv:
        shutil.rmtree(tmp_path / "data")
        await eventually(lambda: reads(kv), lambda found: "was deleted" in str(found[1]))
        with pytest.raises(crdtkv.StorageError, match="was deleted"):
            await kv.put("k", 1)
