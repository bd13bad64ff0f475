"""Range reads in key order.

A node merges each page from the key indexes of the replicas. While those are missing or incomplete, the client computes
the page itself from a scan of the whole prefix: the result is the same, but the cost is that of the scan.
"""

import time
from collections.abc import AsyncIterator
from typing import Any, NamedTuple

from crdtkv.client import scanning
from crdtkv.client.codecs import CBOR, Codec
from crdtkv.client.entry import ValueEntry
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.ring.token import identity_in
from crdtkv.wire.key_range import MAX_PAGE_ROWS, KeyRange, prefix_end

#: The keys that one scan yields in the absence of an index. Up to twice as many entries are in memory.
UNINDEXED_PAGE_ROWS = 10_000
#: For how long, and for how many beginnings of ranges, a client remembers that the first page had only tombstones.
DEAD_START_S, DEAD_STARTS_MAX = 600.0, 1024

_Rows = list[tuple[bytes, ValueEntry[Any] | None]]


def narrowed(keys: KeyRange) -> KeyRange:
    """Return the same range of one prefix, under the longest prefix that its bounds imply.

    Nodes grant a read by its prefix. This one lies inside a granted prefix exactly if the whole range does.
    """
    (prefix,) = keys.prefixes
    if keys.start > keys.stop or not keys.start.startswith(prefix):
        return keys
    length = len(prefix)
    while length < len(keys.start) and keys.stop <= prefix_end(keys.start[: length + 1]):
        length += 1
    return keys._replace(prefixes=(keys.start[:length],))


class RangeRead(NamedTuple):
    """A range read with checked arguments."""

    executor: RequestExecutor
    keys: KeyRange
    limit: int | None
    level: ConsistencyLevel
    timeout_s: float

    async def items(self, codec: Codec[Any]) -> AsyncIterator[tuple[str | bytes, ValueEntry[Any]]]:
        """Yield the keys with their entries."""
        async for page in self._pages(codec, keys_only=False):
            for identity, entry in page:
                assert entry is not None
                yield scanning.key_in(identity), entry

    async def names(self) -> AsyncIterator[str | bytes]:
        """Yield the keys. A session needs their entries nevertheless, to compare them with what it has seen."""
        async for page in self._pages(CBOR, keys_only=self.executor.observations.seen is None):
            for identity, _ in page:
                yield scanning.key_in(identity)

    async def _pages(self, codec: Codec[Any], keys_only: bool) -> AsyncIterator[_Rows]:
        self.executor.host.check_loop()
        keys, left, skips = self.keys, self.limit, self._has_dead_start
        page_rows = min(scanning.PAGE_ROWS, left or scanning.PAGE_ROWS)
        while True:
            page = await self.executor.range_page(keys, page_rows, keys_only, self.level, self.timeout_s, skips)
            if page is None:
                found, end = await self._by_scan(keys, min(UNINDEXED_PAGE_ROWS, left or UNINDEXED_PAGE_ROWS), codec)
            else:
                found = [(row[0], None) for row in page.rows] if keys_only else [*scanning.live(page.rows, codec)]
                end = identity_in(page.end or b"")
            yield found[:left]
            if not end or (left is not None and (left := left - len(found)) <= 0):
                return
            if keys is self.keys and not (found or skips):
                self._note_dead_start()
            keys = keys.after(end)
            # A small limit must not crawl through tombstones.
            skips = not found
            page_rows = min(scanning.PAGE_ROWS if found else MAX_PAGE_ROWS, 2 * page_rows)

    @property
    def _start(self) -> tuple[object, ...]:
        keys = self.keys
        return keys.prefixes, keys.reverse, keys.stop if keys.reverse else keys.start

    @property
    def _has_dead_start(self) -> bool:
        """Whether to skip before the first page, as at the head of a queue."""
        return time.monotonic() < self.executor.dead_starts.get(self._start, 0.0)

    def _note_dead_start(self) -> None:
        noted = self.executor.dead_starts
        noted.pop(self._start, None)
        noted[self._start] = time.monotonic() + DEAD_START_S
        if len(noted) > DEAD_STARTS_MAX:
            del noted[next(iter(noted))]

    async def _by_scan(self, keys: KeyRange, count: int, codec: Codec[Any]) -> tuple[_Rows, bytes]:
        """Return the first keys of a range, and the last of them if more may follow."""

        def first(rows: _Rows) -> _Rows:
            return sorted(rows, key=lambda row: row[0], reverse=keys.reverse)[:count]

        found: _Rows = []
        extent = scanning.Extent(keys.prefixes)
        async for identity, entry in scanning.by_partition(self.executor, extent, self.level, self.timeout_s, codec):
            if keys.includes(identity):
                found.append((identity, entry))
                if len(found) == 2 * count:
                    found = first(found)
        found = first(found)
        return found, found[-1][0] if len(found) == count else b""
