"""`Compacting`: compacts the whole store after many deletions, so that their space is freed without further writes.

RocksDB learns that a value is garbage only when a compaction reaches it. The node counts the bytes that it drops
instead, and keeps the count across restarts. `blob_policy` decides when they are worth a compaction.
"""

import asyncio
import contextlib
import logging
import shutil
import time
from collections.abc import Callable

from crdtkv.errors import StorageError
from crdtkv.storage import blob_policy, rows
from crdtkv.storage.rocks import RocksStore

CHECK_S = 5.0
#: The pause after a full compaction: at least this long, and this many times its duration.
PAUSE_MIN_S = 60.0
PAUSE_FACTOR = 4
#: Enough rounds to rewrite every blob file, a quarter at a time.
ROUNDS_MAX = 6

log = logging.getLogger("crdtkv.node")


class Compacting:
    """The full compactions of one store; `dropped_bytes` returns a count that grows from 0.

    `put` replaces the store's own if the core runs in other threads.
    """

    def __init__(
        self, store: RocksStore, dropped_bytes: Callable[[], int], put: Callable[[bytes, bytes], None] | None = None
    ) -> None:
        self._store = store
        self._put = put or store.put
        self._dropped_bytes = dropped_bytes
        self._saved = int.from_bytes(store.get(rows.DROPPED_BYTES) or b"", "big")
        #: The value of the count when the last full compaction began; negative for one of an earlier run.
        self._freed_until = -self._saved

    async def run(self) -> None:
        """Compact whenever it is due; runs until cancelled."""
        while True:
            await asyncio.sleep(CHECK_S)
            began_s = time.monotonic()
            if await self.compact_if_due():
                await asyncio.sleep(max(PAUSE_MIN_S, PAUSE_FACTOR * (time.monotonic() - began_s)))

    async def compact_if_due(self) -> bool:
        """Save the count, and compact if it is high enough; return whether it tried to.

        After a cancellation during a compaction, the store compacts and flushes nothing any more: close it.
        """
        count = self._dropped_bytes()
        self._save(count - self._freed_until)
        if not blob_policy.should_compact(self._store.figures(), count - self._freed_until):
            return False
        try:
            if await self._compact():
                self._freed_until = count
                self._save(self._dropped_bytes() - count)
        except (StorageError, OSError) as error:
            log.warning("the space of deleted values was not freed: %s", error)
        return True

    async def _compact(self) -> bool:
        """Find the garbage, then collect it; return False if the disk has no room for that."""
        share = 0.0
        for _ in range(1 + ROUNDS_MAX):
            if self._free_bytes() < blob_policy.compaction_reserve_bytes(self._store.figures()):
                return False
            await self._round(share)
            share = blob_policy.share_to_collect(self._store.figures(), self._free_bytes())
            if not share:
                break
        return True

    async def _round(self, share: float) -> None:
        compaction = asyncio.ensure_future(asyncio.to_thread(self._store.compact, share))
        try:
            await asyncio.shield(compaction)
        except asyncio.CancelledError:
            self._store.cancel_compactions()
            while not compaction.done():  # the store cannot be closed under it, however often this is cancelled
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.wait([compaction])
            compaction.exception()
            raise

    def _free_bytes(self) -> int:
        return shutil.disk_usage(self._store.directory).free

    def _save(self, count: int) -> None:
        """Write the count with the next commit of the core, unless it has hardly changed."""
        if abs(count - self._saved) >= blob_policy.DROPPED_BYTES_MIN // 8:
            self._saved = count
            self._put(rows.DROPPED_BYTES, count.to_bytes(8, "big"))
