"""`Erasure`: removes deleted values from a data directory, by their deadlines or when an operator asks.

A `BackupRequest` has one of two actions. Its name identifies it in the node's status, which has the result. A restart
forgets the requests.

- `remove-leftovers` removes expired values and traces from entries, where no pass reaches them (`upkeep.leftovers`).
  Its name begins with the wall time by which they have expired, in milliseconds, and a hyphen.
- `erase` makes a pass (`compacting`) that begins after it.
"""

import asyncio
import logging
import re
from functools import partial
from pathlib import Path
from typing import Any

from crdtkv.config.model import StorageConfig
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded
from crdtkv.ids import check_name
from crdtkv.node.core import NodeCore
from crdtkv.server import set_aside
from crdtkv.server.backups import Backups
from crdtkv.server.compacting import PAGE_PAUSE_S, Between, Compacting
from crdtkv.storage import rows
from crdtkv.storage.patching import page_rows
from crdtkv.storage.rocks import RocksStore
from crdtkv.wire.client_messages import BackupRequest, ErrorReply, StatusReply
from crdtkv.wire.messages import Message

ACTIONS = REMOVE, ERASE = ("remove-leftovers", "erase")
CHECK_S = 1.0
PAGE_ROWS = 64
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
            if request.action == REMOVE and not re.match(r"[0-9]{1,14}-", request.name):
                raise InvalidRequest(f"the name of {REMOVE} must begin with a time in milliseconds and a hyphen")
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
            if any(result.get("is_removing") for result in self._results.values()):
                await self.compacting.with_core(self._follow_removals)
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
                elif self._config.set_aside_max_age_s and await self.compacting.with_core(_lacks_only_room):
                    await asyncio.to_thread(set_aside.make_room, self._data)
                if is_serving and self._config.backup_max_age_s:
                    await self._backups.delete_older(now_s - self._config.backup_max_age_s)
            except (OSError, CrdtkvError) as error:
                if str(error) != problem:
                    log.warning("an old copy of the store was not deleted: %s", error)
                problem = str(error)

    async def _serve(self, requests: dict[str, str]) -> None:
        results = {name: await self._search(_time_in(name)) for name in requests if requests[name] == REMOVE}
        if ERASE in requests.values():
            await self.compacting.compact()
            result = {"problem": self.compacting.problem, "copies": self._list_copies()}
            results |= {name: result for name in requests if requests[name] == ERASE}

        def publish(_: NodeCore) -> None:
            self._results = dict([*self._results.items(), *results.items()][-REQUESTS_MAX:])
            self._waiting = {name: action for name, action in self._waiting.items() if name not in requests}

        await self.compacting.with_core(publish)

    async def _search(self, until_ms: int) -> dict[str, Any]:
        """Queue the leftovers of all entries; return the result of the request."""
        result: dict[str, Any] = {"keys": 0, "problem": ""}

        def read_page(start: bytes, core: NodeCore) -> bytes:
            store, leftovers = core.parts.replica.entries.store, core.parts.upkeep.leftovers
            page = store.scan(start, rows.DATA_RANGE[1], page_rows(store, PAGE_ROWS))
            for row, encoded in page:
                if found := leftovers.find(rows.storage_key_in(row), encoded, until_ms):
                    result["keys"] += 1
                    if leftovers.obstacle:
                        result["problem"] = leftovers.obstacle
                    else:
                        leftovers.hurry(found, until_ms)
            return page[-1][0] + b"\0" if page else b""

        start = rows.DATA_RANGE[0]
        while start := await self.compacting.with_core(partial(read_page, start)):  # noqa: ASYNC110
            await asyncio.sleep(PAGE_PAUSE_S)
        return result | {"is_removing": result["keys"] > 0 and not result["problem"]}

    def _follow_removals(self, core: NodeCore) -> None:
        for name, result in self._results.items():
            if result.get("is_removing"):
                result["is_removing"] = not core.parts.upkeep.leftovers.is_done(_time_in(name))

    def _list_copies(self) -> list[str]:
        places = [*set_aside.stores_in(self._data), *self._data.glob("backups/*"), *self._data.glob("uploads/*")]
        return sorted(str(place.relative_to(self._data)) for place in places if place.is_dir())


def _time_in(name: str) -> int:
    return int(name.partition("-")[0])


def _lacks_only_room(core: NodeCore) -> bool:
    """Return whether the node is the only learner, reaches all other replicas, and has a full disk."""
    cluster = core.parts.kernel.cluster
    has_sources = all(cluster.is_alive(peer) for peer in core.parts.anti_entropy.peers)
    return cluster.ring.learners == {cluster.node} and has_sources and not core.health.has_disk_space


def _standing(core: NodeCore) -> tuple[float, bool, bool]:
    """Return the agreed time, whether the node has caught up, and whether other nodes had all of its data."""
    health, topology, cluster = core.health, core.topology, core.parts.kernel.cluster
    factors = [bucket.replication_factor or topology.replication_factor for bucket in cluster.buckets.values()]
    is_replicated = min([len(topology.nodes), *factors]) > 1 and not core.parts.enrollment.lost.shards
    is_serving = cluster.may.vouch and not health.awaits_time
    return core.parts.kernel.step.now.wall_ms / 1000, is_serving, is_replicated
