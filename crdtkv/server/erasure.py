"""`Erasure`: removes deleted values from a data directory, by their deadlines or when an operator asks.

A `BackupRequest` with the action `erase` asks for a pass (`compacting`) that begins after it. Its name identifies it in
the node's status, which has the result. First the node counts the expired values that are still part of entries,
because no pass erases those; the action `erase-deleted` skips that. A restart forgets the requests.
"""

import asyncio
import logging
from collections import Counter
from functools import partial
from pathlib import Path
from typing import Any

from crdtkv.config.model import StorageConfig
from crdtkv.crdt.entry import Entry, may_expire
from crdtkv.errors import CrdtkvError, Overloaded
from crdtkv.ids import check_name
from crdtkv.node.core import NodeCore
from crdtkv.ring.token import bucket_in
from crdtkv.server import set_aside
from crdtkv.server.backups import Backups
from crdtkv.server.compacting import PAGE_PAUSE_S, Between, Compacting
from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.rocks import RocksStore
from crdtkv.wire.client_messages import BackupRequest, ErrorReply, StatusReply
from crdtkv.wire.messages import Message

ACTIONS = ("erase", "erase-deleted")
CHECK_S = 1.0
PAGE_ROWS = 256
#: The most requests that wait, and the most results that are kept.
REQUESTS_MAX = 8

log = logging.getLogger("crdtkv.node")


class Erasure:
    """The erasure of one data directory."""

    def __init__(
        self, data: Path, store: RocksStore, config: StorageConfig, backups: Backups, between: Between
    ) -> None:
        self._data = data
        self._config = config
        self._backups = backups
        self.compacting = Compacting(store, config, between)
        self._waiting: dict[str, str] = {}
        self._results: dict[str, dict[str, Any]] = {}
        self._copies: list[str] = []

    def snapshot(self, core: NodeCore) -> dict[str, Any]:
        """Return the field `erasure` of the status; the result of an unfinished request is None."""
        requests = {**dict.fromkeys(self._waiting), **self._results}
        return self.compacting.snapshot(core) | {"copies": self._copies, "requests": requests}

    def answer(self, request: BackupRequest) -> Message:
        """Accept a request with one of the `ACTIONS`, unless its name is known; between two steps."""
        try:
            if check_name("erasure", request.name) not in self._results and request.name not in self._waiting:
                if len(self._waiting) >= REQUESTS_MAX:
                    raise Overloaded("too many erasures are waiting: retry when the current one has ended")
                self._waiting[request.name] = request.action
        except CrdtkvError as error:
            return ErrorReply.of(request.id, error)
        return StatusReply(request.id, b"[]")

    async def run(self) -> None:
        """Make the passes that are due or requested; runs until cancelled. Raises `StorageError`."""
        while True:
            if self._waiting:
                await self._serve(await self.compacting.with_core(lambda _: {**self._waiting}))
            else:
                await self.compacting.compact_if_due()
            await asyncio.sleep(CHECK_S)

    async def expire_copies(self) -> None:
        """Delete the local backups and the stores set aside that have reached their age; runs until cancelled."""
        problem = ""
        while True:
            await asyncio.sleep(CHECK_S)
            self._copies = self._list_copies()
            if not self._copies:
                continue
            now_s, is_serving, is_replicated = await self.compacting.with_core(_standing)
            try:
                if not is_replicated:
                    set_aside.keep(self._data)
                elif is_serving:
                    await asyncio.to_thread(set_aside.expire, self._data, now_s, self._config.set_aside_max_age_s)
                if is_serving and self._config.backup_max_age_s:
                    await self._backups.delete_older(now_s - self._config.backup_max_age_s)
            except (OSError, CrdtkvError) as error:
                if str(error) != problem:
                    log.warning("an old copy of the store was not deleted: %s", error)
                problem = str(error)

    async def _serve(self, requests: dict[str, str]) -> None:
        # Before the pass: it would miss a value that is removed between its start and the count.
        expired = await self._count_expired() if "erase" in requests.values() else {}
        await self.compacting.compact()
        result = {"problem": self.compacting.problem, "expired": expired, "copies": self._list_copies()}

        def publish(_: NodeCore) -> None:
            self._results = dict([*self._results.items(), *((name, result) for name in requests)][-REQUESTS_MAX:])
            self._waiting = {name: action for name, action in self._waiting.items() if name not in requests}

        await self.compacting.with_core(publish)

    async def _count_expired(self) -> dict[str, int]:
        """Return by bucket how many entries hold a value that has expired by now."""
        now = await self.compacting.with_core(lambda core: core.parts.replica.expiry_now)
        counts: Counter[str] = Counter()
        start = rows.DATA_RANGE[0]
        while page := await self.compacting.with_core(partial(_page, start)):
            for row, encoded in page:
                entry = Entry.from_bytes(encoded) if may_expire(encoded) else None
                if entry is not None and entry.expired(now) and entry.state_at(now).to_wire() != entry.state.to_wire():
                    counts[bucket_in(rows.storage_key_in(row)).decode()] += 1
            start = page[-1][0] + b"\0"
            await asyncio.sleep(PAGE_PAUSE_S)
        return dict(counts)

    def _list_copies(self) -> list[str]:
        places = [*set_aside.stores_in(self._data), *self._data.glob("backups/*"), *self._data.glob("uploads/*")]
        return sorted(str(place.relative_to(self._data)) for place in places if place.is_dir())


def _page(start: bytes, core: NodeCore) -> list[tuple[bytes, bytes]]:
    store = core.parts.replica.entries.store
    return store.scan(start, rows.DATA_RANGE[1], page_rows(store, PAGE_ROWS))


def _standing(core: NodeCore) -> tuple[float, bool, bool]:
    """Return the agreed time, whether the node has caught up, and whether other nodes had all of its data."""
    health, topology, cluster = core.health, core.topology, core.parts.kernel.cluster
    factors = [bucket.replication_factor or topology.replication_factor for bucket in cluster.buckets.values()]
    is_replicated = min([len(topology.nodes), *factors]) > 1 and not core.parts.enrollment.lost.shards
    is_serving = health.standing == "member" and not health.is_being_filled and not health.awaits_time
    return core.parts.kernel.step.now.wall_ms / 1000, is_serving, is_replicated
