"""Large values in blob files: damage, copies, rollback, garbage collection, and the bounds on memory and space."""

import asyncio
import shutil
from random import Random

import pytest
from rocksdict import Options, Rdict

from crdtkv.config.model import StorageConfig
from crdtkv.errors import DamagedStore
from crdtkv.server.node_disk import NodeDisk
from crdtkv.storage.identity import Owner
from crdtkv.storage.rocks import RocksStore
from crdtkv.storage.store import scan_all
from tests.contract.test_rocks_traps import damage, only

ROWS = {b"%04d" % number: Random(number).randbytes(2000) for number in range(400)}


def write(store, rows):
    for row, value in rows:
        store.put(row, value)
    store.commit()
    store._db.flush()


def contents(directory, **options):
    store = RocksStore(directory, **options)
    try:
        return dict(scan_all(store, b"", b"\xff"))
    finally:
        store.close()


@pytest.fixture
def db(tmp_path):
    store = RocksStore(tmp_path / "db")
    write(store, ROWS.items())
    assert store.figures()["blob_bytes"] > 20 * store.figures()["sst_bytes"]
    store.close()
    return store.directory


@pytest.mark.parametrize(
    "harm",
    [
        lambda path: damage(path, 0.5),
        lambda path: path.write_bytes(path.read_bytes()[:9000]),
        lambda path: path.unlink(),
    ],
    ids=["flipped", "truncated", "missing"],
)
def test_a_damaged_blob_file_is_reported_as_damage(db, harm):
    harm(only(db, "*.blob"))
    with pytest.raises(DamagedStore):
        contents(db)


def test_a_checkpoint_includes_blob_files(db, tmp_path):
    store = RocksStore(db)
    store.checkpoint(tmp_path / "copy")
    store.close()
    shutil.rmtree(db)
    assert contents(tmp_path / "copy", is_read_only=True) == ROWS


def test_the_options_of_earlier_releases_read_and_compact_blob_files(db):
    earlier = Rdict(str(db), Options(raw_mode=True))
    earlier[b"0000"] = b"changed"
    earlier.compact_range(None, None)
    assert earlier[b"0001"] == ROWS[b"0001"]
    earlier.close()
    assert contents(db) == ROWS | {b"0000": b"changed"}


def test_collection_frees_the_space_of_overwritten_values(tmp_path):
    store, rows = RocksStore(tmp_path), [*ROWS.items()]
    for part in range(8):
        write(store, rows[part::8])
    small = {row: b"tombstone" for row, _ in rows[40:]}

    def compacted():
        store.regulate_collection()
        write(store, small.items())
        store._db.compact_range(None, None)
        return store.figures()["blob_bytes"]

    assert compacted() > 800_000
    assert compacted() < 700_000
    store.close()
    assert contents(tmp_path) == ROWS | small


def disk_at(db, **settings):
    return NodeDisk(db.parent, StorageConfig(**settings), Owner("test", "eu", "eu-1"))


@pytest.mark.parametrize(("memory_mib", "cache_mib", "memtable_mib"), [(412, 84, 28), (9160, 5616, 128)])
def test_one_setting_sizes_the_caches_and_covers_indexes_and_filters(db, memory_mib, cache_mib, memtable_mib):
    asyncio.run(disk_at(db, memory_mib=memory_mib).close(is_sound=True))
    log = (db / "LOG").read_text()
    assert f"capacity : {cache_mib << 20}" in log
    assert f"write_buffer_size: {memtable_mib << 20}" in log
    assert "cache_index_and_filter_blocks: 1" in log


@pytest.mark.parametrize(("above_floor", "is_sufficient"), [(100_000, False), (300_000, True)])
def test_the_free_space_floor_leaves_room_for_a_compaction(db, monkeypatch, above_floor, is_sufficient):
    usage = shutil.disk_usage(db)._replace(total=2 << 30, used=1 << 30, free=(1 << 20) + above_floor)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)

    async def first_report():
        disk, reports = disk_at(db, free_space_floor_mib=1), asyncio.Queue()
        watching = asyncio.create_task(disk.watch_space(reports.put_nowait))
        report = await reports.get()
        watching.cancel()
        await disk.close(is_sound=True)
        return report

    assert asyncio.run(first_report()).is_sufficient == is_sufficient
