"""`Import`: writes records into a bucket, many at a time, and waits out node restarts.

Only differences are written (`record_writer`), so running an interrupted import again resumes it.
"""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import nullcontext
from typing import TypeVar

from crdtkv.client.client import Client
from crdtkv.errors import (
    ConfigError,
    CrdtkvError,
    InsufficientStorage,
    NoNodeReachable,
    Overloaded,
    ReadTimeout,
    Unavailable,
    WriteTimeout,
)
from crdtkv.transfer.in_flight import MEMORY_BYTES, for_each_within
from crdtkv.transfer.record_writer import write_record
from crdtkv.transfer.records import Line, Record
from crdtkv.transfer.tally import Tally

WORKERS = 128
#: A record with more parts is large. A node writes it in one step, so too many at once would outlast their timeouts.
LARGE_PARTS, LARGE_AT_ONCE = 100, 3
RETRY_FOR_S = 60.0
_TRANSIENT = (Unavailable, ReadTimeout, WriteTimeout, Overloaded, InsufficientStorage, NoNodeReachable)

T = TypeVar("T")


def longest_record(entry_kib: int) -> int:
    """Return the most characters that a record may have: JSON can be several times as long as the stored value."""
    return 16 * 1024 * max(entry_kib, 512)


class Retries:
    """Waits out node restarts. Once an outage has lasted `RETRY_FOR_S`, all further work fails without a try."""

    def __init__(self) -> None:
        self._outage: CrdtkvError | None = None

    async def run(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Return the outcome of the first attempt that the cluster answers."""
        if self._outage is not None:
            raise self._outage.with_traceback(None)
        deadline, pause_s = time.monotonic() + RETRY_FOR_S, 0.05
        while True:
            try:
                return await attempt()
            except _TRANSIENT as error:
                if self._outage is not None or time.monotonic() >= deadline:
                    self._outage = error
                    raise
            await asyncio.sleep(pause_s)
            pause_s = min(1.0, pause_s * 2)


class Import:
    """One import into one bucket. If it `is_dry` it only reads. `on_failure` gets the place and cause of each one."""

    def __init__(
        self,
        client: Client,
        bucket: str,
        tally: Tally,
        bucket_ttl_s: float = 0,
        is_dry: bool = False,
        on_failure: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._bucket_ttl_s = bucket_ttl_s
        self._is_dry = is_dry
        self._on_failure = on_failure
        self._target = client.bucket(bucket)
        self._tally = tally
        self._retries = Retries()
        self._large = asyncio.Semaphore(LARGE_AT_ONCE)

    async def run(self, lines: Iterable[Line]) -> None:
        """Write all records.

        Raises:
            ConfigError: the source failed; the records in progress are finished first.
        """
        failures: list[ConfigError] = []

        def readable() -> Iterator[Line]:
            try:
                yield from lines
            except ConfigError as error:
                failures.append(error)

        await for_each_within(readable(), self._import, WORKERS, _memory_of)
        if failures:
            raise failures[0]

    async def run_pages(self, pages: Iterator[list[Line]]) -> None:
        """Write the records of a source that blocks. A thread fetches its next page while one is written."""
        fetching = _next_page(pages)
        while (page := await asyncio.wrap_future(fetching)) is not None:
            fetching = _next_page(pages)
            await self.run(page)

    async def _import(self, line: Line) -> None:
        record = line.record
        if isinstance(record, CrdtkvError):
            self._fail(line.place, record)
        elif record is None:
            self._tally.count("superseded")
        else:
            try:
                async with self._large if _count_of_parts(record) > LARGE_PARTS else nullcontext():
                    self._tally.count(await self._retries.run(lambda: self._write(record)))
            except CrdtkvError as error:
                self._fail(line.place, error)

    async def _write(self, record: Record) -> str:
        return await write_record(self._target, record, self._bucket_ttl_s, is_dry=self._is_dry)

    def _fail(self, place: str, error: CrdtkvError) -> None:
        self._tally.fail(place, error)
        self._on_failure(f"{place}: {error}")


def _next_page(pages: Iterator[list[Line]]) -> Future[list[Line] | None]:
    """Fetch in a daemon thread: an executor would keep an interrupted program waiting for a stalled source."""
    fetching: Future[list[Line] | None] = Future()
    fetching.set_running_or_notify_cancel()

    def fetch() -> None:
        try:
            fetching.set_result(next(pages, None))
        except Exception as error:
            fetching.set_exception(error)

    threading.Thread(target=fetch, name="import-source", daemon=True).start()
    return fetching


def _memory_of(line: Line) -> int:
    """Estimate the memory for a record, the stored value and the writes; small members take the most per character."""
    try:
        return 64 * len(repr(line.record))
    except RecursionError:
        return MEMORY_BYTES


def _count_of_parts(record: Record) -> int:
    return sum([len(parts) for name in ("members", "scores", "fields") if type(parts := record.get(name)) is list])
