"""`RequestExecutor`: the requests of one client or session as coroutines; each begins a call of the core and awaits it.

A canceled read has no effect. A canceled write may have been applied, or may be applied later.
"""

import asyncio
from typing import Any

from crdtkv.client.arguments import Unchecked, checked_timeout
from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.querying import QueryRead
from crdtkv.client.core.reading import Read
from crdtkv.client.core.scanning import Page, PartitionScan, RangeScan
from crdtkv.client.core.sessions import SessionRead
from crdtkv.client.core.waiting import Restore, Wait
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.client.host import ClientHost
from crdtkv.client.written import Written
from crdtkv.crdt.queries import Query
from crdtkv.encoding import cbor
from crdtkv.quorum.level import ConsistencyLevel, level_named
from crdtkv.wire.client_messages import MutateReply, QueryReply
from crdtkv.wire.key_range import KeyRange


class RequestExecutor:
    """Executes requests. `observations` holds what its caller has seen; in a session every read must show all of it."""

    def __init__(
        self,
        host: ClientHost,
        default_level: ConsistencyLevel | None,
        timeout_s: float,
        observations: Observations | None = None,
    ) -> None:
        self.host = host
        self.default_level = default_level
        self.timeout_s = timeout_s
        self.observations = observations if observations is not None else Observations()
        #: The beginnings of ranges at which to skip tombstones first, and until when, monotonic.
        self.dead_starts: dict[tuple[object, ...], float] = {}
        self._levels: dict[str, ConsistencyLevel] = {}

    @property
    def view(self) -> DatacenterView:
        """The data center of rank 0: the preferred one if it was reached at `connect`."""
        return self.host.core.routing.views[0]

    def level(self, explicit: Unchecked, bucket: str) -> ConsistencyLevel:
        """Return the level of a request: its own, else the client's, else the bucket's.

        Raises:
            InvalidRequest: there is no such level.
        """
        if explicit is not None:
            return explicit if isinstance(explicit, ConsistencyLevel) else level_named(explicit)
        if self.default_level is not None:
            return self.default_level
        text = self.view.buckets.get(bucket, "LOCAL_QUORUM")
        level = self._levels.get(text)
        if level is None:
            level = self._levels[text] = level_named(text)
        return level

    async def entry(self, identity: bytes, level: ConsistencyLevel, timeout: Unchecked) -> bytes | None:
        """Read one key; return the bytes of its entry, None if there is no entry.

        Raises:
            ReadTimeout, Unavailable, Overloaded, NoNodeReachable, ClosedError: the read failed.
            StaleReplica: this data center did not receive in time what the session has seen.
            InvalidRequest: the timeout is invalid, or the session remembers too many keys.
        """
        timeout_s = self.timeout_s if timeout is None else checked_timeout(timeout, self.timeout_s)
        call: Read | SessionRead
        if self.observations.seen is None:
            call = Read(identity, level, timeout_s)
        else:
            call = SessionRead(identity, level, timeout_s, self.observations)
        try:
            return await self.host.begin(call)  # type: ignore[no-any-return]
        except asyncio.CancelledError:
            self.host.cancel(call)
            raise

    async def query(self, identity: bytes, query: Query, level: ConsistencyLevel, timeout: Unchecked) -> Any:
        """Return the result of a query about one key. Raises the errors of `entry`."""
        timeout_s = self.timeout_s if timeout is None else checked_timeout(timeout, self.timeout_s)
        call: QueryRead | SessionRead
        if self.observations.seen is None:
            call = QueryRead(identity, query, level, timeout_s)
        else:
            call = SessionRead(identity, level, timeout_s, self.observations, None, query)
        try:
            reply: QueryReply = await self.host.begin(call)
        except asyncio.CancelledError:
            self.host.cancel(call)
            raise
        self.observations.observe(reply.newest)
        return cbor.decode_value(reply.result)

    async def mutate(
        self,
        identity: bytes,
        operation: str,
        arguments: list[object],
        context: list[Any] | None,
        level: ConsistencyLevel,
        timeout: Unchecked,
        ttl_ms: int | None = None,
    ) -> MutateReply:
        """Execute one operation; the reply has the dot and the timestamp of the write.

        Raises:
            WriteTimeout: the operation may have been applied.
            CrdtkvError: every other error means that it was not applied, unless `maybe_applied` is true.
        """
        timeout_s = self.timeout_s if timeout is None else checked_timeout(timeout, self.timeout_s)
        mutation = Mutation(operation, arguments, context, ttl_ms)
        call = Write(identity, mutation, level, timeout_s, self.observations)
        try:
            return await self.host.begin(call)  # type: ignore[no-any-return]
        except asyncio.CancelledError:
            self.host.cancel(call)
            raise

    async def wait_for(self, written: Written, datacenters: list[str], timeout: Unchecked) -> tuple[str, ...]:
        """Wait until a write is in these data centers. Raises the errors of `Client.wait_for`."""
        timeout_s = self.timeout_s if timeout is None else checked_timeout(timeout, self.timeout_s)
        call = Wait(written.identity, written.dot, datacenters, timeout_s)
        return Written.of(written.identity, await self.host.run(call)).datacenters

    async def restore(self, identity: bytes, entry: bytes, timeout: Unchecked) -> None:
        """Merge an entry of a backup into a key. Raises the errors of `Client.restore`."""
        await self.host.run(
            Restore(identity, entry, self.timeout_s if timeout is None else checked_timeout(timeout, self.timeout_s))
        )

    async def range_page(
        self,
        keys: KeyRange,
        page_rows: int,
        keys_only: bool,
        level: ConsistencyLevel,
        timeout_s: float,
        skips: bool = False,
        expired: bool = False,
    ) -> Page | None:
        """Read the first page of a range; return None if the cluster has no complete index yet.

        Raises the errors of `entry`.
        """
        pages: list[Page] = []
        scan = RangeScan(keys, keys_only, page_rows, level, timeout_s, self.observations, 0, skips, expired)
        await self.host.run(scan, pages.append)
        return pages[0] if pages else None

    async def scan(
        self,
        partition: int,
        prefixes: tuple[bytes, ...],
        page_rows: int,
        level: ConsistencyLevel,
        timeout_s: float,
        after: bytes = b"",
        enough: int | None = None,
    ) -> list[tuple[bytes, bytes]]:
        """Read the keys of a partition behind the storage key `after`, page by page.

        Return (identity, entry) pairs.

        The scan ends with the page after which at least `enough` live entries (no tombstones) were read. `timeout_s` is
        per page. Raises the errors of `entry`.
        """
        rows: list[tuple[bytes, bytes]] = []

        def take(page: Page) -> None:
            rows.extend(page.rows)

        call = PartitionScan(partition, prefixes, page_rows, level, timeout_s, self.observations, after, enough)
        await self.host.run(call, take)
        return rows
