"""`ReadThreads`: reads rows of a store in worker threads, so that the event loop does not wait for the disk.

RocksDB reads the rows of one batch one after another, so a batch is spread over the threads. They are started when they
are first needed. The core bounds the rows that are queued (`DiskGate`). The size of a row is unknown until it is
read, so the largest recent one determines how many are read at a time.
"""

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from typing import Final

from crdtkv.ids import MAX_VALUE_BYTES
from crdtkv.node.kernel.events import Fetched

THREADS: Final = 32
#: The rows that one thread reads before it reports them. Each batch takes the GIL from the loop, and costs it a step.
BATCH_ROWS_MIN: Final = 4
BATCH_ROWS_MAX: Final = 16
#: The expected size of a row shrinks by this factor with each smaller one.
SHRINK: Final = 0.99

ReadMany = Callable[[list[bytes]], list[bytes | None]]


class ReadThreads:
    """The readers of one store; all methods are for the loop's thread."""

    def __init__(self, read: ReadMany, ended: Callable[[Fetched | Exception], None], bytes_max: int = 1 << 62) -> None:
        """`read` runs in the threads and must release the GIL; `ended` runs in the loop's thread, once per batch."""
        self._read = read
        self._ended = ended
        self._loop = asyncio.get_running_loop()
        self._wanted: SimpleQueue[list[bytes] | None] = SimpleQueue()
        self._threads: list[threading.Thread] = []
        self._batches = 0
        self._bytes_max = bytes_max
        self._row_bytes = float(MAX_VALUE_BYTES)
        self._rows_begun = 0
        self._deferred: deque[bytes] = deque()
        self._is_stopped = False

    def begin(self, rows: list[bytes]) -> None:
        """Begin to read rows, now or when earlier reads have ended."""
        self._deferred += rows
        room = max(1, int(self._bytes_max / self._row_bytes)) - self._rows_begun
        self._begin([self._deferred.popleft() for _ in range(min(room, len(self._deferred)))])

    def _begin(self, rows: list[bytes]) -> None:
        self._rows_begun += len(rows)
        idle = max(THREADS - self._batches, THREADS // 4)
        size = min(max(1 + len(rows) // idle, BATCH_ROWS_MIN), BATCH_ROWS_MAX)
        for start in range(0, len(rows), size):
            self._batches += 1
            self._wanted.put(rows[start : start + size])
        while len(self._threads) < min(self._batches, THREADS):
            self._threads.append(threading.Thread(target=self._run, name="read", daemon=True))
            self._threads[-1].start()

    def stop(self) -> None:
        """Drop the queued rows, and wait for the reads in progress: the store cannot be closed under them."""
        self._is_stopped = True
        for _ in self._threads:
            self._wanted.put(None)
        for thread in self._threads:
            thread.join()

    def _run(self) -> None:
        while (rows := self._wanted.get()) is not None and not self._is_stopped:
            result: Fetched | Exception
            try:
                result = Fetched(rows, self._read(rows))
            except Exception as error:
                result = error
            self._loop.call_soon_threadsafe(self._report, result)

    def _report(self, result: Fetched | Exception) -> None:
        self._batches -= 1
        if self._is_stopped:
            return
        if isinstance(result, Fetched):
            self._rows_begun -= len(result.rows)
            largest = max([len(value or b"") for value in result.values])
            self._row_bytes = max(1.0, largest, self._row_bytes * SHRINK ** len(result.rows))
            if self._deferred:
                self.begin([])
        self._ended(result)
