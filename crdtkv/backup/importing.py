"""`Import`: writes records into a bucket, many at a time, and waits out node restarts.

Only differences are written (`record_writer`), so running an interrupted import again resumes it.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable

from crdtkv.backup.record_file import Line
from crdtkv.backup.record_writer import write_record
from crdtkv.backup.records import Record
from crdtkv.backup.tally import Tally
from crdtkv.client.client import Client
from crdtkv.client.for_each import for_each
from crdtkv.errors import (
    CrdtkvError,
    InsufficientStorage,
    NoNodeReachable,
    Overloaded,
    ReadTimeout,
    Unavailable,
    WriteTimeout,
)

WORKERS = 128
RETRY_FOR_S = 60.0
_TRANSIENT = (Unavailable, ReadTimeout, WriteTimeout, Overloaded, InsufficientStorage, NoNodeReachable)


def longest_record(entry_kib: int) -> int:
    """Return the most characters that a record may have: JSON can be several times as long as the stored value."""
    return 16 * 1024 * max(entry_kib, 512)


class Retries:
    """Waits out node restarts. Once an outage has lasted `RETRY_FOR_S`, all further work fails without a try."""

    def __init__(self) -> None:
        self._outage: CrdtkvError | None = None

    async def run(self, attempt: Callable[[], Awaitable[str]]) -> str:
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
    """One import into one bucket."""

    def __init__(self, client: Client, bucket: str, tally: Tally, has_ttl: bool = False) -> None:
        self._has_ttl = has_ttl
        self._target = client.bucket(bucket)
        self._tally = tally
        self._retries = Retries()

    async def run(self, lines: Iterable[Line]) -> None:
        """Write all records."""
        await for_each(lines, self._import, WORKERS)

    async def _import(self, line: Line) -> None:
        try:
            self._tally.count(await self._retries.run(lambda: self._write(line.record)))
        except CrdtkvError as error:
            self._tally.fail(line.place, error)

    async def _write(self, record: Record | None) -> str:
        return "superseded" if record is None else await write_record(self._target, record, self._has_ttl)
