"""`SizeSampler`: estimates the keys and bytes of a bucket in a store, from a bounded number of rows.

Keys are spread over the ring by a hash, so any part of the ring is a fair sample of a bucket. The sampler lists the
bucket's keys in whole partitions of the key index until it has `KEYS`, and scales their number to all partitions. That
finds a small bucket among large ones, and counts it exactly. If a single partition has more than `KEYS`, or there is no
index, it reads entries of all buckets in hash order instead, and scales by the part of the ring that they span.

Then it reads the entries of up to `KEYS` sampled keys for their sizes, and their tombstone notes, which say whether a
key is deleted or has expired. Nothing is parsed, cached or written.
"""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from crdtkv.merkle.segments import POSITIONS, position_of
from crdtkv.node.replica.key_index import identities_between, is_indexed
from crdtkv.node.replica.tombstones import Tombstones
from crdtkv.ring.token import bucket_in, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.short_pages import scan_page
from crdtkv.storage.store import Store

#: The size of a sample, and the most partitions that it is taken from.
KEYS = 1024
PARTITIONS_MAX = 256
#: The most rows of a scan in hash order, and of one of its pages.
SCANNED_ROWS_MAX = 8192
PAGE_ROWS = 256
#: A scan ends after this many bytes, and so does the reading of the sample.
BYTES_MAX = 8 * 1024 * 1024


class Size(NamedTuple):
    """The `keys` that a reader would find, and the `bytes` of all entries, tombstones included, before compression."""

    keys: int
    bytes: int


class _Sample(NamedTuple):
    """All storage keys of a bucket in so many `partitions`, which may be a fraction."""

    storage_keys: list[bytes]
    partitions: float


class SizeSampler:
    """Reads one store, in a ring of so many `partitions`. It awaits `pause` after each read; the store may change."""

    def __init__(self, store: Store, partitions: int, pause: Callable[[], Awaitable[None]]) -> None:
        self._store = store
        self._partitions = partitions
        self._pause = pause
        self._tombstones = Tombstones(store, count=0)  # it only reads notes

    async def size_of(self, bucket: bytes, partitions: list[int], now_ms: int) -> Size:
        """Return the size of a bucket in some partitions, sampled from the first ones. Cancellation leaves nothing.

        Raises:
            StorageError: the disk could not be read.
        """
        first, has_index = partitions[:PARTITIONS_MAX], is_indexed(self._store)
        sample = await self._from_index(bucket, first) if has_index else None
        if sample is None:
            sample = await self._from_entries(bucket, first)
            if has_index and len(sample.storage_keys) < KEYS * sample.partitions:
                # Much larger buckets have crowded it out of the scan. It has at least these keys in a partition.
                sample = _Sample(await self._indexed_in(bucket, first[0]), 1)
        if not sample.storage_keys:
            return Size(0, 0)
        entries = len(sample.storage_keys) * len(partitions) / sample.partitions
        visible_share, mean_bytes = await self._means(sorted(sample.storage_keys)[:KEYS], now_ms)
        return Size(round(entries * visible_share), round(entries * mean_bytes))

    async def _from_index(self, bucket: bytes, partitions: list[int]) -> _Sample | None:
        """Return the keys of whole partitions; None if the first one has too many."""
        found: list[bytes] = []
        for count, partition in enumerate(partitions):
            more = await self._indexed_in(bucket, partition) if len(found) <= KEYS else None
            if more is None or len(more) > KEYS:
                return _Sample(found, count) if found else None
            found += more
        return _Sample(found, len(partitions))

    async def _indexed_in(self, bucket: bytes, partition: int) -> list[bytes]:
        """Return the storage keys of a bucket in a partition, up to one more than `KEYS`."""
        index = rows.partition_index(partition)
        identities = identities_between(self._store, index, bucket + b"\0", bucket + b"\1", KEYS + 1, False)
        await self._pause()
        return [storage_key_of(identity) for identity in identities]

    async def _from_entries(self, bucket: bytes, partitions: list[int]) -> _Sample:
        found: list[bytes] = []
        rows_left, bytes_left = SCANNED_ROWS_MAX, BYTES_MAX
        for count, partition in enumerate(partitions):
            start, stop = rows.partition_range(partition, self._partitions)
            while True:
                page, is_end = scan_page(self._store, start, stop, PAGE_ROWS, 1)
                storage_keys = [rows.storage_key_in(row) for row, _ in page]
                found += [key for key in storage_keys if bucket_in(key) == bucket]
                rows_left -= len(page)
                bytes_left -= sum(len(entry) for _, entry in page)
                await self._pause()
                if rows_left <= 0 or bytes_left <= 0:
                    spanned = 1 if is_end else (position_of(storage_keys[-1], self._partitions) + 1) / POSITIONS
                    return _Sample(found, count + spanned)
                if is_end:
                    break
                start = page[-1][0] + b"\0"
        return _Sample(found, len(partitions))

    async def _means(self, storage_keys: list[bytes], now_ms: int) -> tuple[float, float]:
        """Return the share of visible keys, and the mean size of their entries; any beginning of the list is fair."""
        read = visible = size = 0
        for storage_key in storage_keys:
            entry, noted = self._store.get(rows.data_row(storage_key)), self._tombstones.get(storage_key)
            read += 1
            if entry is not None:
                size += len(entry)
                visible += noted is None or noted.over_ms > now_ms
            await self._pause()
            if size >= BYTES_MAX:
                break
        return visible / read, size / read
