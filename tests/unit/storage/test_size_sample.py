"""Estimates of a bucket's size: how close they are, and that they read a bounded number of rows."""

import pytest

from crdtkv.ids import identity_of
from crdtkv.ring.token import partition_at, storage_key_of
from crdtkv.server import size_sample
from crdtkv.server.size_sample import BYTES_MAX, KEYS, PAGE_ROWS, SCANNED_ROWS_MAX, Size, SizeSampler
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore


class Disk(MemoryStore):
    """A store with so many entries of each bucket, which counts what is read."""

    def __init__(self, partitions, is_indexed=True, entry_bytes=100, **counts):
        super().__init__()
        self.partitions, self.rows_read, self.bytes_read = partitions, 0, 0
        entry, written = b"e" * entry_bytes, {}
        for bucket, count in counts.items():
            for number in range(count):
                identity = identity_of(bucket, "register", str(number))
                written[rows.data_row(storage_key_of(identity))] = entry
                if is_indexed:
                    written[rows.partition_index(partition_at(identity, partitions)) + identity] = b""
        for row in sorted(written):
            self.put(row, written[row])
        if is_indexed:
            self.put(rows.INDEXED_UNTIL, rows.DATA_RANGE[1])
        self.commit()

    def get(self, row):
        value = super().get(row)
        self.rows_read += 1
        self.bytes_read += len(value or b"")
        return value

    def scan(self, *limits):
        rows_read, bytes_read = self.rows_read, self.bytes_read  # a scan may call `get`
        found = super().scan(*limits)
        self.rows_read, self.bytes_read = rows_read + len(found), bytes_read + sum(len(value) for _, value in found)
        return found

    def scan_keys(self, *limits):
        found = super().scan_keys(*limits)
        self.rows_read += len(found)
        return found

    async def size_of(self, bucket, partitions=None):
        async def pause():
            pass

        sampler = SizeSampler(self, self.partitions, pause)
        return await sampler.size_of(bucket.encode(), partitions or [*range(self.partitions)], 0)


@pytest.mark.parametrize("is_indexed", [True, False])
async def test_a_small_bucket_is_counted_exactly_and_apart_from_one_with_a_longer_name(is_indexed):
    disk = Disk(16, is_indexed, cart=3, carts=KEYS)
    sizes = [await disk.size_of(bucket) for bucket in ("car", "cart", "carts")]
    assert sizes == [Size(0, 0), Size(3, 300), Size(KEYS, 100 * KEYS)]


async def test_only_the_given_partitions_count():
    disk = Disk(2, carts=100)
    first, second = [(await disk.size_of("carts", [partition])).keys for partition in (0, 1)]
    assert (first + second, 30 < first < 70) == (100, True)


@pytest.mark.long
@pytest.mark.parametrize(("partitions", "is_indexed"), [(256, True), (4, True), (256, False), (4096, True)])
async def test_a_large_bucket_is_estimated_from_a_bounded_number_of_rows(partitions, is_indexed):
    disk = Disk(partitions, is_indexed, large=40_000, medium=10_000)
    for bucket, count in (("large", 40_000), ("medium", 10_000)):
        disk.rows_read = 0
        assert await disk.size_of(bucket) == pytest.approx((count, 100 * count), rel=0.1)
        assert disk.rows_read <= SCANNED_ROWS_MAX + PAGE_ROWS + 4 * KEYS


async def test_large_values_end_the_sample_early():
    disk = Disk(16, entry_bytes=500_000, files=200)
    assert await disk.size_of("files") == Size(200, 200 * 500_000)
    assert disk.bytes_read <= BYTES_MAX + 500_001


async def test_a_bucket_that_the_scan_misses_has_at_least_the_keys_of_its_index(monkeypatch):
    monkeypatch.setattr(size_sample, "SCANNED_ROWS_MAX", 1)
    monkeypatch.setattr(size_sample, "PAGE_ROWS", 1)
    disk = Disk(1, carts=KEYS + 50)
    disk.put(rows.data_row(b"\0\0\x80\0\0\0\0\0other\0register\0k"), b"first in hash order")
    assert (await disk.size_of("carts")).keys == KEYS + 1
