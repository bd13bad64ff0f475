"""`Compacting`: rewrites a store so that its files hold no deleted or overwritten value.

RocksDB drops such a value only when a compaction happens to reach it. A *pass* reaches all that were dead at its start:

1. It deletes the dead letters, and folds the patches of large entries, whose base rows have the removed members.
2. It flushes the log and rewrites the tables. Now RocksDB knows the garbage in each blob file.
3. It rewrites the blob files up to the newest with garbage, in rounds that fit into the free space. A restart resumes
   this step. A small store does it together with the second.
4. It waits until the replaced files are gone.

A pass is due when much was deleted, when the disk is full and anything was, and halfway to the erasure deadline.
"""

import asyncio
import contextlib
import logging
import math
import struct
import time
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from crdtkv.config.model import StorageConfig
from crdtkv.errors import StorageError
from crdtkv.node.admin.backlogs import backlog
from crdtkv.node.core import NodeCore
from crdtkv.storage import blob_policy, rows
from crdtkv.storage.rocks import RocksStore
from crdtkv.storage.space import Space

#: The pause after a pass is this many times its duration: at least `PAUSE_S`, or at most that if the next is urgent.
PAUSE_FACTOR = 4
PAUSE_S = 60.0
RETRY_S = 5.0
PAGE_PAUSE_S = 0.002
LOOK_AGAIN_S = 0.05
#: So many rounds in a row may free no file, because flushes shift the share that RocksDB picks.
IDLE_ROUNDS_MAX = 3
#: Erasure is behind after this share of its deadline, which leaves an operator time to act.
BEHIND_AT = 0.75
#: `rows.ERASURE`: since when the values of an unfinished pass wait, and the last blob file of its third step; else 0.
_PROGRESS = struct.Struct(">QQ")

T = TypeVar("T")
#: Calls a function between two steps, with the core, or with None while there is none.
Between = Callable[[Callable[[NodeCore | None], Any]], Any]

log = logging.getLogger("crdtkv.node")


class Compacting:
    """The passes over one store. After a cancellation it may compact and flush nothing any more: close it."""

    def __init__(self, store: RocksStore, config: StorageConfig, between: Between) -> None:
        self._store = store
        self._config = config
        self._between = between
        #: The size of the remnants that an unfinished pass has taken over; a restart forgets it.
        self._taken_bytes = 0
        progress = store.get(rows.ERASURE)
        self._since_ms, self._last_blob = (0, 0) if progress is None else _PROGRESS.unpack(progress)
        self._is_new = progress is None
        self._has_history = self._is_new and store.figures()["sst_bytes"] > 0
        self._ended_s, self._took_s = -math.inf, 0.0
        self._is_running = False
        #: When the garbage in blob files was last seen within its share, monotonic.
        self._garbage_low_s = time.monotonic()
        #: Why the last pass has failed; empty if it has not.
        self.problem = ""

    def snapshot(self, core: NodeCore) -> dict[str, Any]:
        """Return what awaits a pass. The bytes are an estimate, without overwrites that no compaction has met yet."""
        age_s, garbage_bytes = self._age_s(core), self._store.figures()["blob_garbage_bytes"]
        dropped_bytes = self._taken_bytes + core.parts.replica.entries.remnants.size_bytes
        return {
            "pending_bytes": 0 if age_s is None else max(dropped_bytes, garbage_bytes),
            "oldest_age_s": age_s,
            "deadline_s": self._config.erase_within_s or None,
            "is_running": self._is_running,
            "problem": self.problem,
        }

    def backlogs(self, core: NodeCore) -> dict[str, dict[str, Any]]:
        """Return the backlogs of the files. Only writes collect blob garbage, so only erasure has a deadline."""
        age_s, excess_bytes = self._age_s(core) or 0.0, self._excess_garbage()
        is_behind = 0 < BEHIND_AT * self._config.erase_within_s < age_s
        excess_s = time.monotonic() - self._garbage_low_s if excess_bytes else 0.0
        return {
            "erasure": backlog(self.snapshot(core)["pending_bytes"], "bytes", age_s, is_behind),
            "blob_garbage": backlog(excess_bytes, "bytes", excess_s, is_behind=False),
        }

    def is_urgent(self, core: NodeCore) -> bool:
        """Return whether values await a pass on a full disk, or have waited for half of the deadline."""
        age_s, has_space = self._age_s(core), core.parts.replica.entries.has_disk_space
        return age_s is not None and (not has_space or 0 < self._config.erase_within_s <= 2 * age_s)

    async def compact_if_due(self) -> bool:
        """Make or resume a pass if one is due; return whether it tried to. Raises `StorageError`."""
        is_due = await self.with_core(self._look)
        if is_due:
            await self.compact(may_resume=True)
        return is_due

    async def compact(self, may_resume: bool = False) -> None:
        """Make a pass; `problem` says afterwards whether it has failed."""
        began_s, self._is_running = time.monotonic(), True
        try:
            if may_resume and self._last_blob and not self.problem:
                await self._rewrite_blobs(self._last_blob)
            else:
                await self.with_core(self._begin)
                await self._rewrite_all()
            await self._wait_for_deletions()
            self._taken_bytes = 0
            await self.with_core(partial(self._note, 0, 0))
            self.problem = ""
        except (StorageError, OSError) as error:
            if str(error) != self.problem:
                log.warning("deleted values were not erased: %s", error)
            self.problem = str(error)
        finally:
            self._ended_s, self._is_running = time.monotonic(), False
            self._took_s = self._ended_s - began_s

    async def with_core(self, work: Callable[[NodeCore], T]) -> T:
        """Call a function between two steps, and commit what it writes, which must change no entry."""

        def attempt(core: NodeCore | None) -> list[T]:
            # Buffered writes are the core's: of its start, or of a step that has failed.
            if core is None or self._store.has_writes or self._store.is_stalled():
                return []
            result = work(core)
            self._store.commit()
            return [result]

        while True:
            results: list[T] = self._between(attempt)
            if results:
                return results[0]
            await asyncio.sleep(LOOK_AGAIN_S)

    def _look(self, core: NodeCore) -> bool:
        """Return whether a pass is due."""
        entries, figures = core.parts.replica.entries, self._store.figures()
        if not self._excess_garbage():
            self._garbage_low_s = time.monotonic()
        if self._is_new:
            entries.remnants.are_new |= self._has_history  # earlier releases kept no record
            entries.remnants.save(core.parts.kernel.step.now.wall_ms)
            self._note(0, 0, core)
        entries.remnants.limit(figures["blob_bytes"] + figures["memtable_bytes"])
        age_s = self._age_s(core)
        if age_s is None:
            return False
        paused_s, pause_s = time.monotonic() - self._ended_s, PAUSE_FACTOR * self._took_s
        # A pass that has failed may have rewritten all tables, so only a full disk hurries the next one.
        if self.is_urgent(core) and not (self.problem and entries.has_disk_space):
            return paused_s >= (RETRY_S if self.problem else 0) + min(pause_s, PAUSE_S)
        freeable_bytes = entries.remnants.size_with(figures["blob_bytes"])  # a flush frees what died in the memtable
        is_wanted = self._since_ms > 0 or blob_policy.should_compact(figures, freeable_bytes)
        return is_wanted and paused_s >= max(pause_s, PAUSE_S)

    def _excess_garbage(self) -> int:
        figures = self._store.figures()
        return max(0, figures["blob_garbage_bytes"] - int(blob_policy.START_AT * figures["blob_bytes"]))

    def _age_s(self, core: NodeCore) -> float | None:
        since_ms = self._since_ms or core.parts.replica.entries.remnants.since_ms
        return max(0, core.parts.kernel.step.now.wall_ms - since_ms) / 1000 if since_ms else None

    def _note(self, since_ms: int, last_blob: int, _: NodeCore) -> None:
        self._since_ms, self._last_blob, self._is_new = since_ms, last_blob, False
        self._store.put(rows.ERASURE, _PROGRESS.pack(since_ms, last_blob))

    def _begin(self, core: NodeCore) -> None:
        """Take over the remnants so far."""
        remnants = core.parts.replica.entries.remnants
        for row in self._store.scan_keys(*rows.DEAD_LETTER_RANGE, 1 << 20):
            self._store.delete(row)
        self._note(self._since_ms or remnants.since_ms or core.parts.kernel.step.now.wall_ms, 0, core)
        self._taken_bytes += remnants.size_bytes
        remnants.clear()

    async def _rewrite_all(self) -> None:
        """Do the first three steps; several times, if the disk has no room to fold all patches at once."""
        start: bytes | None = rows.PATCH_RANGE[0]
        while start is not None:
            room_bytes = (await self._space_for(".sst")).for_a_round // 2
            while start is not None and room_bytes >= 0:
                start, size = await self.with_core(partial(_fold, start))
                room_bytes -= size
                await asyncio.sleep(PAGE_PAUSE_S)
            await self._round(blob_policy.share_with_tables(self._store.figures(), room_bytes))
            last_blob = max([file.number for file in self._store.blob_files() if file.garbage_bytes], default=0)
            if start is None:
                await self.with_core(partial(self._note, self._since_ms, last_blob))
            await self._rewrite_blobs(last_blob)

    async def _rewrite_blobs(self, last_blob: int) -> None:
        idle_rounds, files = 0, self._store.blob_files()
        while files and files[0].number <= last_blob:
            space = await self._space_for(".sst", ".blob")
            if files[0].live_bytes > space.for_copies:
                raise StorageError("the disk has no room to rewrite a blob file: free some space")
            await self._round(blob_policy.share_to_collect(files, last_blob, space.for_a_round))
            oldest, files = files[0].number, self._store.blob_files()
            idle_rounds = idle_rounds + 1 if files and files[0].number == oldest else 0
            if idle_rounds == IDLE_ROUNDS_MAX:
                raise StorageError(f"{self._store.directory}: compactions have left blob file {oldest} in place")

    async def _space_for(self, *suffixes: str) -> Space:
        """Measure the free space before files of these kinds are rewritten. Raises `StorageError` if it lacks."""
        await self._wait_for_deletions()
        shared_bytes = await asyncio.to_thread(self._store.shared_bytes, suffixes)
        space = Space(self._store.directory, self._config.free_space_floor_mib, self._store.figures())
        if space.for_copies < 0:
            raise StorageError("the disk has no room for a compaction: free some space")
        if shared_bytes > max(space.for_writes // 2, space.for_copies // 16):
            raise StorageError("local backups share the store's files, and a copy would fill the disk: delete them")
        return space

    async def _wait_for_deletions(self) -> None:
        """Wait until RocksDB has deleted the files that are replaced by now.

        If a read was using one when its compaction ended, that happens only after the next flush.
        """
        waiting, pause_s = self._store.unused_files(), PAGE_PAUSE_S
        while waiting:
            if pause_s > LOOK_AGAIN_S:
                await self.with_core(partial(self._note, self._since_ms, self._last_blob))  # something to flush
                await self._in_thread(self._store.flush)
            await asyncio.sleep(pause_s)
            waiting, pause_s = waiting & self._store.unused_files(), min(4 * pause_s, PAUSE_S)

    async def _round(self, share: float) -> None:
        await self._in_thread(partial(self._store.compact, share))

    async def _in_thread(self, work: Callable[[], None]) -> None:
        compaction = asyncio.ensure_future(asyncio.to_thread(work))
        try:
            await asyncio.shield(compaction)
        except asyncio.CancelledError:
            self._store.cancel_compactions()
            while not compaction.done():  # the store cannot be closed under it, however often this is cancelled
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.wait([compaction])
            compaction.exception()
            raise


def _fold(start: bytes, core: NodeCore) -> tuple[bytes | None, int]:
    return core.parts.replica.entries.store.fold(start)
