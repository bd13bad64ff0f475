"""A durable embedded store acknowledges a write only after RocksDB has synced its log."""

import pytest
from rocksdict import Rdict

import crdtkv
from crdtkv.storage import rocks

DOOMED = "the fsync of this value fails"


def is_in_log(directory):
    return any(DOOMED.encode() in log.read_bytes() for log in directory.rglob("*.log"))


def fail_syncs(monkeypatch, directory, for_good):
    """Fail each sync of a log that has `DOOMED`, and all later ones if it is `for_good`."""

    class FailingDisk:
        is_broken = False

        def __init__(self, *arguments):
            self._db = Rdict(*arguments)

        def __getattr__(self, name):
            return getattr(self._db, name)

        def flush_wal(self, sync):
            self._db.flush_wal(sync)
            if sync and (FailingDisk.is_broken or is_in_log(directory)):
                FailingDisk.is_broken = for_good
                raise OSError("Input/output error")

    monkeypatch.setattr(rocks, "Rdict", FailingDisk)


@pytest.mark.interpreted
@pytest.mark.parametrize("operation", ["put", "put_if_absent"])
async def test_a_write_whose_fsync_fails_is_not_acknowledged(operation, tmp_path, monkeypatch, caplog):
    fail_syncs(monkeypatch, tmp_path, for_good=True)
    async with crdtkv.embedded(tmp_path) as kv:
        write = getattr(kv, operation)
        assert await write("first", "synced")
        with pytest.raises(crdtkv.CrdtkvError) as raised:
            await write("second", DOOMED)
    assert raised.value.maybe_applied
    assert "fsync failed" in caplog.text


@pytest.mark.interpreted
async def test_its_retry_is_acknowledged_once_recovery_has_written_it_to_a_table(tmp_path, monkeypatch, caplog):
    fail_syncs(monkeypatch, tmp_path, for_good=False)
    async with crdtkv.embedded(tmp_path, timeout=30) as kv:
        await kv.put("key", DOOMED)
        assert "fsync failed" in caplog.text
        assert (await kv.get("key"), is_in_log(tmp_path)) == (DOOMED, False)
