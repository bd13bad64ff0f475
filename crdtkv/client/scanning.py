"""Prefix scans over all partitions, several at a time.

Keys are placed by hash, so every partition may have keys with a prefix, and keys are returned in ring order. A scan
with `after` begins in the partition of that key. A scan with `limit` reads one partition first; then it reads as many
at a time as the missing keys require at the density of keys so far.

A scan first tries to read its whole prefix as one page of a range, which saves a request for each partition.
"""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing
from typing import Any, NamedTuple

from crdtkv.client.codecs import CBOR, Codec
from crdtkv.client.core.scanning import Page, PartitionScan
from crdtkv.client.entry import ValueEntry, entry_of_row
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.client.values import shown_key
from crdtkv.errors import Unavailable
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.ring.token import identity_in, partition_at, storage_key_of
from crdtkv.wire.key_range import KeyRange

log = logging.getLogger("crdtkv.client")

PARTITIONS_AHEAD = 8
#: How much of each is read ahead. Each row also counts as `ROW_BYTES`.
AHEAD_BYTES, ROW_BYTES = 8 << 20, 128
PAGE_ROWS = 500
#: The most keys of a prefix that is read as a range.
FEW_KEYS = 128
PAGE_TIMEOUT_S = 10.0

_Rows = list[tuple[bytes, bytes]]


class Extent(NamedTuple):
    """The keys to read: identities with one of the prefixes, behind `after` in ring order, at most `limit` keys."""

    prefixes: tuple[bytes, ...]
    after: bytes | None = None
    limit: int | None = None


class Position(NamedTuple):
    """Where a scan continues: behind a storage key in a partition, with a page of so many rows."""

    partition: int
    after: bytes
    page_rows: int


async def scan(
    executor: RequestExecutor,
    extent: Extent,
    level: ConsistencyLevel,
    timeout_s: float,
    codec: Codec[Any] = CBOR,
) -> AsyncIterator[tuple[str | bytes, ValueEntry[Any]]]:
    """Yield (key, entry) pairs of the extent that are not tombstones."""
    executor.host.check_loop()
    few = await _read_if_few(executor, extent, level, timeout_s)
    if few is not None:
        for identity, entry in [*live(few, codec)][: extent.limit]:
            yield key_in(identity), entry
        return
    async with aclosing(by_partition(executor, extent, level, timeout_s, codec)) as found:
        async for identity, entry in found:
            yield key_in(identity), entry


async def _read_if_few(
    executor: RequestExecutor, extent: Extent, level: ConsistencyLevel, timeout_s: float
) -> _Rows | None:
    """Return all rows of the extent in ring order, or None if they must be read by partition."""
    is_limited_session = extent.limit is not None and executor.observations.seen is not None
    if extent.after is not None or is_limited_session:  # a session has to remember every key that it reads
        return None
    try:
        page = await executor.range_page(KeyRange(extent.prefixes), FEW_KEYS, False, level, timeout_s)
    except Unavailable:
        return None  # each partition may still be available in some data center
    if page is None or page.end is not None:
        return None
    return sorted(page.rows, key=lambda row: storage_key_of(row[0]))


async def expired(
    executor: RequestExecutor, prefixes: tuple[bytes, ...], level: ConsistencyLevel, timeout_s: float
) -> AsyncIterator[bytes]:
    """Yield the identities of the keys whose expired values still take space; none in a session or an older cluster."""
    if executor.observations.seen is not None:
        return
    keys = KeyRange(prefixes)
    try:
        while page := await executor.range_page(keys, PAGE_ROWS, True, level, timeout_s, expired=True):
            for identity, _ in page.rows:
                yield identity
            if page.end is None:
                return
            keys = keys.after(identity_in(page.end))
    except Unavailable as error:  # unlike a scan, a range needs all partitions in one data center
        log.warning("expired values may still take space; repeat the deletion when more nodes are up: %s", error)


async def by_partition(
    executor: RequestExecutor, extent: Extent, level: ConsistencyLevel, timeout_s: float, codec: Codec[Any]
) -> AsyncGenerator[tuple[bytes, ValueEntry[Any]], None]:
    """Yield the identities and entries of the extent that are not tombstones, one partition after another."""
    partitions = executor.view.ring.partitions
    _, after, limit = extent
    unread = iter(range(0 if after is None else partition_at(after, partitions), partitions))
    behind = b"" if after is None else storage_key_of(after)
    reading: deque[asyncio.Task[tuple[_Rows, Position | None]]] = deque()
    count = partitions_read = 0
    try:
        while True:
            ahead = _ahead(limit, count, partitions_read)
            while len(reading) < ahead and (partition := next(unread, None)) is not None:
                # Earlier partitions had too few live keys, so they may be full of tombstones.
                page_rows = PAGE_ROWS if limit is None else min(PAGE_ROWS, limit << partitions_read)
                work = _read_from(executor, Position(partition, behind, page_rows), extent, level, timeout_s)
                reading.append(asyncio.create_task(work))
                behind = b""
            if not reading:
                return
            rows, rest = await reading.popleft()
            if rest is not None:
                reading.appendleft(asyncio.create_task(_read_from(executor, rest, extent, level, timeout_s)))
            for identity, entry in live(rows, codec):
                if count == limit:
                    return
                count += 1
                yield identity, entry
            if count == limit:
                return
            partitions_read += 1
    finally:
        for task in reading:
            task.cancel()


def _ahead(limit: int | None, count: int, partitions_read: int) -> int:
    """Return how many partitions to read at a time, after `count` keys were read from `partitions_read` partitions.

    The number starts at one and at most doubles: `after` may be near the end of its partition, so the first partition
    may be a bad sample of the density.
    """
    if limit is None:
        return PARTITIONS_AHEAD
    at_most = min(PARTITIONS_AHEAD, 1 << partitions_read)
    return min(at_most, -(-(limit - count) * partitions_read // count)) if count else at_most


async def _read_from(
    executor: RequestExecutor, start: Position, extent: Extent, level: ConsistencyLevel, timeout_s: float
) -> tuple[_Rows, Position | None]:
    """Read a partition up to the limit, or else about `AHEAD_BYTES` of it; also return where to continue, if at all."""
    partition, after, page_rows = start
    if extent.limit is not None:
        return await executor.scan(partition, extent.prefixes, page_rows, level, timeout_s, after, extent.limit), None
    rows, size = _Rows(), 0
    while size < AHEAD_BYTES:
        page = await page_at(executor, Position(partition, after, page_rows), extent.prefixes, level, timeout_s)
        rows += page.rows
        if page.end is None:
            return rows, None
        after = page.end
        size += sum([ROW_BYTES + len(identity) + len(encoded) for identity, encoded in page.rows])
    return rows, Position(partition, after, page_rows)


async def page_at(
    executor: RequestExecutor, start: Position, prefixes: tuple[bytes, ...], level: ConsistencyLevel, timeout_s: float
) -> Page:
    """Read one page of a partition, tombstones included."""
    partition, after, page_rows = start
    pages: list[Page] = []
    call = PartitionScan(partition, prefixes, page_rows, level, timeout_s, executor.observations, after, 0)
    await executor.host.run(call, pages.append)
    return pages.pop()


def key_in(identity: bytes) -> str | bytes:
    """Return the key of an identity as callers see it."""
    return shown_key(identity.split(b"\0", 2)[2])


def live(rows: _Rows, codec: Codec[Any]) -> Iterator[tuple[bytes, ValueEntry[Any]]]:
    """Return the entries of a page, without the tombstones."""
    return ((name, entry) for name, encoded in rows if (entry := entry_of_row(name, encoded, codec)) is not None)
