"""The store on RocksDB; no other module imports rocksdict, except for `rocks_options` and `rocks_checkpoint`.

Rules that follow from measurements (each is pinned by a test in `tests/contract/test_rocks_traps.py`):
- A batch is written unsynced on the loop, then `flush_wal(True)` in a worker thread makes it durable: rocksdict's
  `write` holds the GIL, also while it waits for the disk, `flush_wal` does not.
- Scans use the raw iterator and check its `status()` at the end: the convenient iterators stop silently at damage.
- Only an upper bound is ever set on an iterator: rocksdict's lower bound sets the upper one.
- WAL recovery tolerates a torn tail only. Damage in the middle refuses to open instead of dropping the following
  records. RocksDB takes a zero-filled tail for damage, so that is cut off first (`wal_tail`).
- The options are also passed for the default column family: otherwise an existing database ignores them.
- Every open rewrites a file, so a read-only store is opened through a temporary directory of links.
- Making a checkpoint and opening it hold the GIL, for seconds in a large store. So another process does that.
- Only a `get` of a list releases the GIL. `key_may_exist` reads nothing from the disk, and is trusted only as a hint.
- A compaction that finds damage raises nothing. Every later write fails with its error instead.
- A write that RocksDB stalls holds the GIL. So its limits are set far out, and `is_stalled` reports nearer ones.
"""

import contextlib
import json
import os
import re
import resource
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from time import monotonic
from typing import Any, cast

from rocksdict import (
    AccessType,
    BottommostLevelCompaction,
    CompactOptions,
    DBRecoveryMode,
    Options,
    Rdict,
    ReadOptions,
    WriteBatch,
    WriteOptions,
)

from crdtkv.errors import StorageError
from crdtkv.storage import blob_policy, rocks_checkpoint
from crdtkv.storage.files import sync_directory
from crdtkv.storage.read_pace import SLOW_S, ReadPace
from crdtkv.storage.rocks_errors import in_one_line, is_damage, opening_failed, operation_failed
from crdtkv.storage.rocks_options import OPEN_FILES_MIN, STALL_BYTES, STALL_MEMTABLES, STALL_TABLES, options_of
from crdtkv.storage.rows import is_data
from crdtkv.storage.store import SCAN_BYTES, Reached, Row, overlaid, overlaid_keys
from crdtkv.storage.wal_tail import cut_off, zeroed_tail

_MIB = 1024 * 1024
#: A process that copies the store is killed after this long; 32,000 files take about 10 s.
COPY_TIMEOUT_S = 300.0
#: Where threads are not counted separately, the sleeps of others count too.
_THREAD: int = getattr(resource, "RUSAGE_THREAD", resource.RUSAGE_SELF)
#: Failed flushes and compactions since the store was opened, including those that RocksDB has recovered from.
_ERRORS = "rocksdb.background-errors"
#: The lines of the property `rocksdb.sstables`.
_TABLE = re.compile(r"^ (\d+):\d+\[", re.MULTILINE)
_BLOB_FILE = re.compile(r"^blob_file_number: (\d+) .*total_blob_bytes: (\d+) .*garbage_blob_bytes: (\d+)", re.MULTILINE)
_DATA_FILE = re.compile(r"(\d+)\.(sst|blob|log)")


class RocksStore:
    """A `Store` in a directory of its own, and its `Gauge`."""

    def __init__(
        self,
        directory: Path,
        block_cache_mib: int = 64,
        write_buffer_mib: int = 32,
        is_read_only: bool = False,
        salvages: bool = False,
        open_files: int = OPEN_FILES_MIN,
    ) -> None:
        """Open the store, creating it if there is none; with `is_read_only` nothing in the directory is changed.

        If it `salvages`, a damaged write-ahead log is replayed up to the damage, which may drop synced commits.

        Raises:
            DamagedStore: it holds a damaged database, or another kind of database.
            StorageError: the directory is unwritable, in use, or cannot be read; that says nothing about damage.
        """
        self.directory = directory
        self._buffer: dict[bytes, bytes | None] = {}
        if not is_read_only:
            try:
                _check_writable(directory)
            except OSError as error:
                raise StorageError(
                    f"{directory}: not writable ({error.strerror}): choose another --data directory"
                ) from None
        options = options_of(block_cache_mib, write_buffer_mib, open_files)
        if salvages:
            options.set_wal_recovery_mode(DBRecoveryMode.point_in_time())
        self._links: tempfile.TemporaryDirectory[str] | None = None
        try:
            if is_read_only:
                self._links = tempfile.TemporaryDirectory(prefix="crdtkv-")
                self._db = _open_read_only(directory, Path(self._links.name), options)
            else:
                self._db = _open(directory, options)
        except Exception as error:
            if self._links is not None:
                self._links.cleanup()
            raise opening_failed(directory, error) from None
        self._unsynced = WriteOptions()
        self._is_collecting = False
        self._is_compacting = self._is_cancelled = False
        self._pace = ReadPace()
        if self._number("rocksdb.total-sst-files-size"):
            self._pace.missed(monotonic())  # until trials show that the page cache has the files
        self._is_stalled = False
        self._errors_before_backlog = 0
        #: The backlog is looked at whenever this many bytes have been written, and at once after a start.
        self._look_every_bytes = self._unseen_bytes = write_buffer_mib * _MIB // 16

    def get(self, row: bytes) -> bytes | None:
        """Return a value, buffered or committed, None if there is none."""
        if row in self._buffer:
            return self._buffer[row]
        is_suspect = self._pace.suspects > 0
        sleeps = _sleeps() if is_suspect else 0
        began_s = monotonic()
        value = self._read(row)
        took_s = monotonic() - began_s
        if is_suspect or took_s >= SLOW_S:
            self._pace.read(took_s, is_suspect and took_s >= SLOW_S and _sleeps() > sleeps, began_s)
        return value

    def read_many(self, rows: list[bytes]) -> list[bytes | None]:
        """Return committed values; allowed from any thread, and other threads run meanwhile.

        Raises:
            StorageError: the disk could not be read.
        """
        keys: list[Any] = rows
        try:
            return cast(list[bytes | None], self._db.get(keys))
        except Exception as error:
            raise operation_failed(f"{self.directory}: reading failed", error) from None

    @property
    def is_slow(self) -> bool:
        """See `Gauge.is_slow`."""
        pace = self._pace
        if pace.slow_until_s and monotonic() >= pace.slow_until_s:
            pace.slow_until_s = 0.0
        return pace.slow_until_s > 0

    def is_cold(self, row: bytes) -> bool:
        """See `Gauge.is_cold`."""
        if row in self._buffer:
            return False
        found: Any = self._db.key_may_exist(row, True)
        if not found[0] or found[1] is not None:
            return False
        began_s = monotonic()
        self._pace.missed(began_s)
        if began_s < self._pace.trial_at_s:
            return True
        sleeps = _sleeps()
        self._read(row)
        return self._pace.tried(monotonic() - began_s, _sleeps() > sleeps, began_s)

    def page_rows(self, limit: int) -> int:
        """See `Gauge.page_rows`."""
        return self._pace.page_rows(limit)

    def is_stalled(self) -> bool:
        """See `Gauge.is_stalled`."""
        if self._is_stalled or self._unseen_bytes >= self._look_every_bytes:
            self._unseen_bytes = 0
            is_behind = (
                self._number("rocksdb.num-immutable-mem-table") >= STALL_MEMTABLES
                or self._number("rocksdb.num-files-at-level0") >= STALL_TABLES
                or self._number("rocksdb.estimate-pending-compaction-bytes") >= STALL_BYTES
            )
            if not is_behind:
                self._errors_before_backlog = self._number(_ERRORS)
            # A backlog that cannot be written never shrinks: let the next write report the error.
            self._is_stalled = is_behind and self._number(_ERRORS) == self._errors_before_backlog
        return self._is_stalled

    def scan(self, start: bytes, stop: bytes, limit: int, limit_bytes: int = SCAN_BYTES) -> list[Row]:
        """Return rows with `start <= row < stop` in order, up to one of the limits, buffered writes included."""
        buffered = {row: value for row, value in self._buffer.items() if start <= row < stop}
        found: list[Row] = []
        size, began_s, disk = 0, monotonic(), self._scan_disk(start, stop)
        for pair in overlaid(disk, sorted(buffered.items())) if buffered else disk:
            found.append(pair)
            size += len(pair[1])
            if len(found) == limit or size >= limit_bytes:
                break
        if is_data(start):
            self._pace.scanned(len(found), monotonic() - began_s)
        return found

    def scan_keys(self, start: bytes, stop: bytes, limit: int, reverse: bool = False) -> list[bytes]:
        """See `Store.scan_keys`."""
        if start >= stop:
            return []
        buffered = {row: value for row, value in self._buffer.items() if start <= row < stop}
        found: list[bytes] = []
        try:
            iterator = self._iterator(start, stop, reverse)
            advance, key = iterator.prev if reverse else iterator.next, iterator.key
            for _ in range(limit + len(buffered)):
                row: bytes | None = key()  # None at the end, and at damage
                if row is None or (reverse and row < start):
                    break
                found.append(row)
                advance()
            iterator.status()
        except Exception as error:
            raise operation_failed(f"{self.directory}: a scan is incomplete", error) from None
        return overlaid_keys(found, buffered, reverse)[:limit] if buffered else found

    def first_above(self, start: bytes, stop: bytes, bound: bytes, limit: int, reverse: bool) -> Reached:
        """See `Store.first_above`."""
        if start >= stop:
            return None, 0, b""
        found, passed, greatest = [*self._buffer], 0, b""
        try:
            iterator = self._iterator(start, stop, reverse)
            advance, is_valid, read = iterator.prev if reverse else iterator.next, iterator.valid, iterator.value
            while is_valid() and passed < limit and b"" < (value := read()) <= bound:
                if reverse and iterator.key() < start:
                    break
                passed, greatest = passed + 1, max(greatest, value)
                advance()
            if is_valid():
                found.append(iterator.key())
            iterator.status()
        except Exception as error:
            raise operation_failed(f"{self.directory}: a scan is incomplete", error) from None
        found = [row for row in found if start <= row < stop]
        return (max(found) if reverse else min(found)) if found else None, passed, greatest

    def put(self, row: bytes, value: bytes) -> None:
        """Buffer a write."""
        self._buffer[row] = value

    def delete(self, row: bytes) -> None:
        """Buffer a deletion."""
        self._buffer[row] = None

    @property
    def has_writes(self) -> bool:
        """Whether any write is buffered."""
        return bool(self._buffer)

    def commit(self) -> None:
        """Write the buffer as one atomic batch, not durable yet."""
        if not self._buffer:
            return
        batch = WriteBatch(raw_mode=True)
        # The memtable takes the rows of a large batch a third faster in order.
        for row in sorted(self._buffer) if len(self._buffer) > 256 else self._buffer:
            value = self._buffer[row]
            if value is None:
                batch.delete(row)
            else:
                batch.put(row, value)
        self._unseen_bytes += batch.size_in_bytes()
        try:
            self._db.write(batch, self._unsynced)
        except Exception as error:
            raise operation_failed(f"{self.directory}: writing failed", error) from None
        self._buffer = {}

    def sync(self) -> None:
        """Make all commits so far durable."""
        try:
            self._db.flush_wal(True)
        except Exception as error:
            raise operation_failed(f"{self.directory}: fsync failed", error) from None

    def checkpoint(self, directory: Path, without: Sequence[bytes] = (), read: Sequence[bytes] = ()) -> list[Row]:
        """Copy all commits so far, `without` some rows; blocks, allowed from any thread, and other threads run.

        The directory must be new, and on the store's file system. It shares the files of this store by hard links, so
        it takes little space until this store replaces them. Returns those of the rows to `read` that the copy has.

        Raises:
            StorageError: the copy failed.
        """
        try:
            self._db.flush()
            # Under a name of its own, because the process may outlive a node that is killed.
            with tempfile.TemporaryDirectory(dir=directory.parent) as work:
                copy = Path(work) / "copy"
                found = _copy_in_a_process(self.directory, copy, without, read)
                copy.rename(directory)
            sync_directory(directory.parent)
        except Exception as error:
            raise StorageError(f"{directory}: copying the store failed: {in_one_line(error)}") from None
        return found

    def close(self) -> None:
        """Release the disk; buffered writes are dropped.

        Raises:
            StorageError: the last flush failed.
        """
        self._buffer = {}
        try:
            self._db.close()
        except Exception as error:
            if self._links is None and not self._is_cancelled:
                raise StorageError(f"{self.directory}: closing the store failed: {in_one_line(error)}") from None
        finally:
            if self._links is not None:
                self._links.cleanup()

    def regulate_collection(self, has_room: bool = True) -> None:
        """Turn garbage collection of blob files on or off (`blob_policy`); call it regularly.

        Raises:
            StorageError: RocksDB could not store its options. Data is not affected.
        """
        wanted = has_room and blob_policy.should_collect(self.figures(), self._is_collecting)
        if wanted != self._is_collecting and not self._is_compacting:
            self._collect(wanted, blob_policy.COLLECTED_SHARE)

    def compact(self, collected_share: float) -> None:
        """Rewrite all tables, and this share of the blob files; blocks, allowed from one other thread.

        Raises:
            StorageError: a flush or a compaction has failed, or RocksDB could not store its options.
        """
        errors = self._number(_ERRORS)
        options = CompactOptions()
        options.set_exclusive_manual_compaction(False)
        options.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
        self._is_compacting = True
        try:
            self.flush()  # while an earlier error stops RocksDB, `compact_range` silently does nothing
            self._collect(collected_share > 0, collected_share)
            self._db.compact_range(None, None, options)
        finally:
            self._is_compacting = False
        if not self._is_cancelled:
            self._collect(False, blob_policy.COLLECTED_SHARE)
            if self._number(_ERRORS) > errors:
                raise StorageError(f"{self.directory}: a compaction has failed: check the free space and the file LOG")

    def flush(self) -> None:
        """Write the memtable to a table; blocks, allowed from any thread. Raises `StorageError`."""
        try:
            self._db.flush()
        except Exception as error:
            raise operation_failed(f"{self.directory}: flushing failed", error) from None

    @property
    def is_compacting(self) -> bool:
        """Whether `compact` is running."""
        return self._is_compacting

    def blob_files(self) -> list[blob_policy.BlobFile]:
        """Return the blob files in use, the oldest first. Raises `StorageError`."""
        listing = self._db.property_value("rocksdb.sstables") or ""
        found = [map(int, fields) for fields in _BLOB_FILE.findall(listing)]
        if not found and "blob" in listing:
            raise StorageError("this version of RocksDB lists its blob files in an unknown form")
        return sorted(blob_policy.BlobFile(number, size - garbage, garbage) for number, size, garbage in found)

    def unused_files(self) -> set[str]:
        """Return the tables, blob files and logs that are replaced, or not in use yet. Raises `OSError`."""
        files = [found for name in os.listdir(self.directory) if (found := _DATA_FILE.fullmatch(name))]
        listing = self._db.property_value("rocksdb.sstables") or ""
        used = {*map(int, _TABLE.findall(listing)), *(int(fields[0]) for fields in _BLOB_FILE.findall(listing))}
        first_log = self._number("rocksdb.min-log-number-to-keep")
        used.update(int(file[1]) for file in files if file[2] == "log" and int(file[1]) >= first_log)
        return {file[0] for file in files if int(file[1]) not in used}

    def shared_bytes(self, suffixes: tuple[str, ...]) -> int:
        """Return the size of the files of some kinds that checkpoints have too; allowed from any thread."""
        size = 0
        for name in os.listdir(self.directory):
            with contextlib.suppress(FileNotFoundError):
                if name.endswith(suffixes) and (found := (self.directory / name).stat()).st_nlink > 1:
                    size += found.st_size
        return size

    def cancel_compactions(self) -> None:
        """Make `compact` return soon. The store can then only be written to its log, synced and closed."""
        self._is_cancelled = True
        self._db.cancel_all_background(False)

    def figures(self) -> dict[str, int]:
        """Return sizes and counts for metrics: bytes on disk, estimated rows, memtable and cache bytes."""
        names = {
            "sst_bytes": "rocksdb.total-sst-files-size",
            "blob_bytes": "rocksdb.live-blob-file-size",
            "blob_garbage_bytes": "rocksdb.live-blob-file-garbage-size",
            "estimated_rows": "rocksdb.estimate-num-keys",
            "memtable_bytes": "rocksdb.cur-size-all-mem-tables",
            "block_cache_bytes": "rocksdb.block-cache-usage",
            "pending_compaction_bytes": "rocksdb.estimate-pending-compaction-bytes",
        }
        return {name: self._db.property_int_value(rocks_name) or 0 for name, rocks_name in names.items()}

    def _collect(self, is_on: bool, share: float) -> None:
        wanted = {
            "enable_blob_garbage_collection": "true" if is_on else "false",
            "blob_garbage_collection_age_cutoff": str(share),
        }
        try:
            self._db.set_options(wanted)
        except Exception as error:
            raise StorageError(f"{self.directory}: changing options failed: {in_one_line(error)}") from None
        self._is_collecting = is_on

    def _number(self, name: str) -> int:
        return int(self._db.property_value(name) or 0)

    def _read(self, row: bytes) -> bytes | None:
        try:
            return self._db.get(row)
        except Exception as error:
            raise operation_failed(f"{self.directory}: reading failed", error) from None

    def _scan_disk(self, start: bytes, stop: bytes) -> Iterator[Row]:
        """Yield the rows on disk.

        Raises:
            StorageError: the scan is incomplete; `DamagedStore` if the reason is damage.
        """
        try:
            iterator = self._iterator(start, stop, False)
            while iterator.valid():
                yield iterator.key(), iterator.value()
                iterator.next()
            iterator.status()
        except Exception as error:
            raise operation_failed(f"{self.directory}: a scan is incomplete", error) from None

    def _iterator(self, start: bytes, stop: bytes, reverse: bool) -> Any:
        """Return an iterator at one end of a range. It may pass `start`: rocksdict cannot set a lower bound."""
        options = ReadOptions()
        options.set_iterate_upper_bound(stop)
        iterator = self._db.iter(options)
        if reverse:
            iterator.seek_for_prev(stop)
        else:
            iterator.seek(start)
        return iterator


def _copy_in_a_process(store: Path, copy: Path, without: Sequence[bytes], read: Sequence[bytes]) -> list[Row]:
    task = json.dumps([str(store), str(copy), [row.hex() for row in without], [row.hex() for row in read]])
    command = [sys.executable, "-P", rocks_checkpoint.__file__]
    done = subprocess.run(  # noqa: S603 - our program
        command, input=task, capture_output=True, text=True, check=False, timeout=COPY_TIMEOUT_S
    )
    if done.returncode:
        raise OSError(done.stderr or f"its process ended with status {done.returncode}")
    values = json.loads(done.stdout)
    return [(row, bytes.fromhex(value)) for row, value in zip(read, values, strict=True) if value is not None]


def _sleeps() -> int:
    """Return how often this thread has given up the CPU to wait."""
    return resource.getrusage(_THREAD).ru_nvcsw


def _open(directory: Path, options: Options) -> Rdict:
    """Open a database for writing, without the zero-filled tail of its log if that is the only damage."""
    try:
        return Rdict(str(directory), options, {"default": options})
    except Exception as error:
        tail = zeroed_tail(directory) if is_damage(str(error)) else None
        if tail is None:
            raise
    with cut_off(tail):
        return Rdict(str(directory), options, {"default": options})


def _open_read_only(directory: Path, links: Path, options: Options) -> Rdict:
    for path in directory.absolute().iterdir():
        if not path.name.startswith(("rocksdict-config", "LOG", "LOCK")):
            (links / path.name).symlink_to(path)
    options.create_if_missing(False)
    return Rdict(str(links), options, {"default": options}, AccessType.read_only())


def _check_writable(directory: Path) -> None:
    """Create the directory, for its owner only, then write and remove a small file: permissions are not enough."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    path = directory / ".writable"
    path.write_bytes(b"")
    path.unlink()
