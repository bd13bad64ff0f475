"""What keeps the event loop off the disk, on the real store: cold rows, reads in threads, stalls, full compactions."""

import asyncio
from random import Random

import pytest

from crdtkv.errors import DamagedStore
from crdtkv.server.read_threads import ReadThreads
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.patching import PatchingStore, read_warming_patches
from crdtkv.storage.rocks import RocksStore
from crdtkv.storage.rocks_options import STALL_TABLES
from tests.contract.test_blob_files import write
from tests.contract.test_rocks_traps import only

MIB = 1 << 20


def values(count, size):
    random = Random(1)
    return {rows.data_row(random.randbytes(12)): random.randbytes(size) for _ in range(count)}


@pytest.fixture
def store(tmp_path):
    store = RocksStore(tmp_path, write_buffer_mib=4)
    store._pace.trial_at_s = float("inf")
    yield store
    store.close()


def test_a_row_is_cold_if_only_a_file_can_answer_for_it(store):
    write(store, [(b"blob", bytes(1000)), (b"small", b"1")])
    store.put(b"memtable", b"")
    store.commit()
    store.put(b"buffer", b"1")
    assert [store.is_cold(row) for row in (b"blob", b"small", b"memtable", b"buffer")] == [True, True, False, False]
    assert store.read_many([b"blob", b"new", b"small"]) == [bytes(1000), None, b"1"]
    assert [store.is_cold(row) for row in (b"blob", b"new", b"small")] == [True, False, False]


async def read_in_threads(store, wanted):
    results = asyncio.Queue()
    threads = ReadThreads(store.read_many, results.put_nowait)
    threads.begin(wanted)
    found = {}
    try:
        while len(found) < len(wanted):
            result = await results.get()
            if isinstance(result, Exception):
                raise result
            found.update(zip(result.rows, result.values, strict=True))
    finally:
        threads.stop()
    return found


async def test_threads_report_every_row(store):
    stored = values(700, 600)
    write(store, stored.items())
    assert await read_in_threads(store, [*stored, b"none"]) == stored | {b"none": None}


@pytest.mark.parametrize(("size", "at_once"), [(500_000, range(1, 5)), (100, range(100, 2001))])
async def test_large_rows_are_read_a_few_at_a_time_and_small_ones_many(size, at_once):
    wanted, value, found, begun = [b"%d" % number for number in range(2000)], bytes(size), [], []
    results = asyncio.Queue()

    def ended(result):
        begun.append(threads._rows_begun)
        results.put_nowait(result)

    threads = ReadThreads(lambda rows: [value] * len(rows), ended, bytes_max=2_000_000)
    threads.begin(wanted)
    while len(found) < len(wanted):
        found += (await results.get()).rows
    threads.stop()
    assert max(begun) in at_once
    assert sorted(found) == sorted(wanted)


async def test_a_background_read_reports_damage_instead_of_an_absent_row(tmp_path):
    stored, store = values(10, 600), RocksStore(tmp_path)
    write(store, stored.items())
    store.close()
    only(tmp_path, "*.blob").unlink()
    store = RocksStore(tmp_path)
    with pytest.raises(DamagedStore):
        await read_in_threads(store, [*stored])
    store.close()


def test_reading_a_base_row_also_reads_its_patches():
    disk, read = MemoryStore(), []
    patching, pieces = PatchingStore(disk, 100), [bytes([number]) * 100 for number in range(50)]
    for number in range(6):
        pieces = [*pieces[:number], b"changed", *pieces[number + 1 :]]
        patching.put_entry(b"key", pieces, sum(map(len, pieces)), True)
    row = rows.data_row(b"key")
    assert read_warming_patches(lambda some: read.extend(some) or [*map(disk.get, some)], [row]) == [disk.get(row)]
    patches = {patch for patch, _ in disk.scan(*rows.PATCH_RANGE, 100)}
    assert len(patches) == 5
    assert patches <= set(read)


def test_a_backlog_is_reported_before_rocksdb_would_block_a_write(store):
    store._db.set_options({"level0_file_num_compaction_trigger": str(2 * STALL_TABLES)})
    store._unsynced.no_slowdown = True  # a write that would block fails
    for number in range(STALL_TABLES + 8):
        assert store.is_stalled() == (number >= STALL_TABLES)
        write(store, [(b"row", bytes(MIB // 4))])
    store.compact(0)
    assert not store.is_stalled()
