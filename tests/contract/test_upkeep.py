"""A store takes writes while a compaction or a checkpoint is held up for as long as the test likes."""

import asyncio
import contextlib
import fcntl
import signal
import sys
from random import Random

import pytest

from crdtkv.errors import StorageError
from crdtkv.storage import blob_policy, rocks_checkpoint
from crdtkv.storage.rocks import RocksStore
from crdtkv.storage.rocks_options import STALL_TABLES
from tests.contract.test_blob_files import ROWS, contents, write
from tests.integration.waiting import eventually

needs_leases = pytest.mark.skipif(sys.platform != "linux", reason="no file leases")


@pytest.fixture
def store(tmp_path):
    store = RocksStore(tmp_path / "db", write_buffer_mib=1)
    for part in range(3):
        write(store, [*ROWS.items()][part::3])
    yield store
    with contextlib.suppress(StorageError):  # the test has closed it
        store.close()


async def until(condition):
    await eventually(lambda: asyncio.to_thread(condition), bool)


@contextlib.asynccontextmanager
async def held_up_at(path, work):
    """Run the block while `work` waits to open a file."""
    with path.open("rb") as file:
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)  # which is ignored
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        working = asyncio.ensure_future(asyncio.to_thread(work))
        try:
            await until(lambda: fcntl.fcntl(file, fcntl.F_GETLEASE) != fcntl.F_WRLCK)
            yield
            assert not working.done()
        finally:
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK)
            await working


@needs_leases
async def test_level_0_is_merged_while_a_full_compaction_copies_blob_files(store):
    store.compact(0)
    store.close()
    store = RocksStore(store.directory, write_buffer_mib=1)  # has no blob file open
    with contextlib.closing(store):
        async with held_up_at(min(store.directory.glob("*.blob")), lambda: store.compact(0.5)):
            for number in range(STALL_TABLES + 8):
                write(store, [(b"0000", b"%d" % number), (b"filler", Random(number).randbytes(70_000))])
                await until(lambda: not store.is_stalled())


@pytest.mark.parametrize(
    ("file_mib", "last", "room_mib", "count"),
    [(1, 99, 1000, 100), (1, 9, 1000, 10), (1, 99, 10, 9), (1, 99, 0, 1), (10, 99, 9000, 50)],
)
def test_a_round_of_collection_fits_and_only_a_short_one_includes_the_newest_files(file_mib, last, room_mib, count):
    files = [blob_policy.BlobFile(number, file_mib << 20, 1) for number in range(100)]
    assert int(100 * blob_policy.share_to_collect(files, last, room_mib << 20)) == count


def test_replaced_files_are_deleted_in_the_background(store):
    assert "avoid_unnecessary_blocking_io: 1" in (store.directory / "LOG").read_text()


@needs_leases
async def test_a_store_is_written_and_compacted_during_its_checkpoint(store, tmp_path):
    store.put(b"unflushed", b"1")
    store.commit()
    async with held_up_at(store.directory / "CURRENT", lambda: store.checkpoint(tmp_path / "copy")):
        write(store, [(b"later", b"2")])
        store.compact(1.0)
    assert contents(tmp_path / "copy") == ROWS | {b"unflushed": b"1", b"later": b"2"}


def test_a_checkpoint_leaves_out_and_reads_rows_of_the_copy_only(store, tmp_path):
    store.put(b"unflushed", b"")
    store.commit()
    read = store.checkpoint(tmp_path / "copy", without=[b"0000"], read=[b"0000", b"0001", b"unflushed"])
    assert read == [(b"0001", ROWS[b"0001"]), (b"unflushed", b"")]
    assert contents(tmp_path / "copy").keys() == {*ROWS, b"unflushed"} - {b"0000"}
    assert store.get(b"0000") == ROWS[b"0000"]
    assert {path.name for path in tmp_path.iterdir()} == {"db", "copy"}


@pytest.mark.parametrize("replaces_manifest", [False, True])
def test_files_that_are_replaced_before_they_are_linked_cause_another_pass(
    store, tmp_path, monkeypatch, replaces_manifest
):
    link = rocks_checkpoint._link_new_files

    def link_too_late(*arguments):
        monkeypatch.undo()
        if replaces_manifest:
            store.close()
            with contextlib.closing(RocksStore(store.directory)) as reopened:
                reopened.compact(1.0)
        else:
            store.compact(1.0)
        link(*arguments)

    monkeypatch.setattr(rocks_checkpoint, "_link_new_files", link_too_late)
    rocks_checkpoint.copy_store(store.directory, tmp_path / "copy", [], [])
    assert contents(tmp_path / "copy") == ROWS


def test_files_that_the_store_is_still_writing_are_neither_copied_nor_changed(store, tmp_path):
    last = max(int(path.stem) for path in store.directory.glob("0*"))
    unfinished = [store.directory / f"{last + ahead:06}.{kind}" for ahead in range(1, 20) for kind in ("sst", "blob")]
    for path in unfinished:
        path.write_bytes(b"unfinished")
    rocks_checkpoint.copy_store(store.directory, tmp_path / "copy", [b"0000"], [])
    assert {(path.read_bytes(), path.stat().st_nlink) for path in unfinished} == {(b"unfinished", 1)}


def test_a_checkpoint_of_a_store_that_lacks_a_file_fails_and_leaves_nothing(store, tmp_path):
    min(store.directory.glob("*.blob")).unlink()
    with pytest.raises(StorageError, match=r"copying the store failed: .*\.blob"):
        store.checkpoint(tmp_path / "copy")
    assert [path.name for path in tmp_path.iterdir()] == ["db"]


@pytest.mark.interpreted
def test_a_checkpoint_whose_process_hangs_fails_and_leaves_nothing(store, tmp_path, monkeypatch):
    (tmp_path / "hang.py").write_text("import signal; signal.pause()")
    monkeypatch.setattr(rocks_checkpoint, "__file__", str(tmp_path / "hang.py"))
    monkeypatch.setattr("crdtkv.storage.rocks.COPY_TIMEOUT_S", 0.1)
    with pytest.raises(StorageError, match="timed out"):
        store.checkpoint(tmp_path / "copy")
    assert {path.name for path in tmp_path.iterdir()} == {"db", "hang.py"}
