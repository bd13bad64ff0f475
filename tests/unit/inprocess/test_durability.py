"""A durable embedded store acknowledges a write only after RocksDB has synced its log."""

import asyncio

import pytest
from rocksdict import Rdict

import crdtkv
from crdtkv.storage import rocks
from tests.integration.waiting import eventually

DOOMED = "the fsync of this value fails"


@pytest.mark.interpreted
@pytest.mark.parametrize("operation", ["put", "put_if_absent"])
async def test_a_write_whose_fsync_fails_is_not_acknowledged(operation, tmp_path, monkeypatch, caplog):
    class FailingDisk:
        def __init__(self, *arguments):
            self._db = Rdict(*arguments)

        def __getattr__(self, name):
            return getattr(self._db, name)

        def flush_wal(self, sync):
            self._db.flush_wal(sync)
            if sync and any(DOOMED.encode() in log.read_bytes() for log in tmp_path.rglob("*.log")):
                raise OSError("Input/output error")

    async def is_over():
        return doomed.done() or "fsync failed" in caplog.text

    monkeypatch.setattr(rocks, "Rdict", FailingDisk)
    async with crdtkv.embedded(tmp_path) as kv:
        write = getattr(kv, operation)
        assert await write("first", "synced")
        doomed = asyncio.ensure_future(write("second", DOOMED))
        await eventually(is_over, bool)
    with pytest.raises(crdtkv.CrdtkvError) as raised:
        await doomed
    assert raised.value.maybe_applied
    assert "fsync failed" in caplog.text
