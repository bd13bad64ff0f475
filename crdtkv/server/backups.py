"""`Backups`: copies of a node's store on its own disk, in `backups/NAME/NODE` of its data directory.

A copy shares files with the store by hard links, so it is made in a moment, and takes space only as the store replaces
these files. `db` is the copy; `backup.json` beside it says whose it is, and is written last: a directory without it is
unfinished. The path names the node, so that the copies of all nodes can be moved into one directory.
Since release 0.6.0, its field `follows` lists the node's other copies, with their dates, because names can be reused.

The copy has no identity. If an operator puts it in the place of a store, the node takes a new incarnation, whatever
else is in its directory: under the old one it would issue dots a second time.

Backups that leave the machine use the same kind of copy, for as long as they are read (`backup_uploads`).
"""

import asyncio
import contextlib
import json
import logging
import os
import shutil
import time
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, TypeVar

from crdtkv.errors import CrdtkvError, InvalidRequest, StorageError
from crdtkv.ids import check_name
from crdtkv.node.kernel.agreed_time import STARTING_S
from crdtkv.node.replica.bucket_layout import placements_in
from crdtkv.ring.topology import Topology
from crdtkv.server.backup_uploads import ACTIONS, STAGED_MAX, Uploads
from crdtkv.storage import rows
from crdtkv.storage.files import PRIVATE_DIRECTORY, sync_directory, write_whole
from crdtkv.storage.identity import Owner
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.rocks import RocksStore
from crdtkv.version import shown_version
from crdtkv.wire.client_messages import BackupRequest, ErrorReply, StatusReply
from crdtkv.wire.messages import Message

ABOUT = "backup.json"
STORE = "db"
#: What reading a missing or damaged `ABOUT` raises.
UNREADABLE = (OSError, ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError)
TIDY_EVERY_S = 300.0
_POLL_S = 0.05

T = TypeVar("T")

log = logging.getLogger("crdtkv.node")


def made_at_s_in(about: dict[str, Any]) -> float:
    """Return when a copy was made. In release 0.5.0, only its period was by the agreed time."""
    made_at_s = float(about["period_ms"][0] / 1000 if about.get("period_ms") else about["made_at_s"])
    datetime.fromtimestamp(made_at_s, UTC)  # raises an `UNREADABLE` error for a number that is no date
    return made_at_s


class Backups:
    """The backups of one node.

    `correction_ms` returns what its agreed time adds to its clock. `awaits_time` tells whether the node still waits for
    a witness to check its clock.
    """

    def __init__(
        self,
        data: Path,
        store: RocksStore,
        owner: Owner,
        correction_ms: Callable[[], int] = int,
        has_clients: Callable[[], bool] = bool,
        awaits_time: Callable[[], bool] = bool,
    ) -> None:
        self._correction_ms = correction_ms
        self._awaits_time = awaits_time
        self._directory = data / "backups"
        self._store = store
        self._owner = owner
        self._one_at_a_time = asyncio.Lock()
        self._working: asyncio.Future[Any] | None = None
        self._uploads = Uploads(data, self._lend, self._now_s, has_clients)
        #: By the name of a lent checkpoint, the oldest first: whether its command is still connected.
        self._borrowers: dict[str, Callable[[], bool]] = {}

    @property
    def last_success_s(self) -> float | None:
        """When the newest complete backup that reached a destination was taken, in Unix seconds."""
        return self._uploads.last_success_s

    async def answer(self, request: BackupRequest, is_connected: Callable[[], bool] = bool) -> Message:
        """Carry out the request of a client that `is_connected` or not, while the loop goes on; return the answer."""
        if request.action == "stage":
            self._borrowers = dict([*(self._borrowers | {request.name: is_connected}).items()][-STAGED_MAX:])
        if request.action in ("create", "stage"):
            await self._wait_for_witness()
        try:
            if request.action in ACTIONS:
                document = await self._in_turn(lambda: self._uploads.carry_out(request.action, request.name))
            else:
                document = json.dumps(await self._in_turn(lambda: self.carry_out(request))).encode()
        except CrdtkvError as error:
            log.warning("%s", error)
            return ErrorReply.of(request.id, error)
        return StatusReply(request.id, document)

    async def tidy(self) -> None:
        """Delete the checkpoints that killed uploads left behind; runs until cancelled."""
        while True:
            await asyncio.sleep(TIDY_EVERY_S)
            await self.remove_unused(time.time())

    async def remove_unused(self, now_s: float) -> None:
        """Delete the checkpoints whose commands have been gone for long."""
        awaited = [name for name, is_connected in self._borrowers.items() if is_connected()]
        await self._in_turn(lambda: self._uploads.remove_unused(now_s, awaited))

    async def delete_older(self, before_s: float) -> None:
        """Delete the backups from before a Unix time, also unfinished ones. Raises `OSError`."""

        def delete() -> None:
            for one in self.all():
                if (one["made_at_s"] or os.path.getmtime(one["directory"])) < before_s:
                    self._delete(one["name"])
                    log.info("deleted the backup %s (storage.backup_max_age_s)", one["name"])

        await self._in_turn(delete)

    async def _wait_for_witness(self) -> None:
        """Wait until a witness has checked the clock, for at most `STARTING_S`; the backup is then made in any case.

        If a backup's date is too late, a restore does not notice that tombstones were collected after it was made.
        """
        for _ in range(round(STARTING_S / _POLL_S)):
            if not self._awaits_time():
                return
            await asyncio.sleep(_POLL_S)

    async def _in_turn(self, work: Callable[[], T]) -> T:
        async with self._one_at_a_time:
            self._working = working = asyncio.ensure_future(asyncio.to_thread(work))
            return await asyncio.shield(working)

    async def close(self) -> None:
        """Wait until nothing uses the store any more."""
        if self._working is not None:
            with contextlib.suppress(CrdtkvError, OSError):  # `answer` has told it, or its client is gone
                await self._working

    def carry_out(self, request: BackupRequest) -> list[dict[str, Any]]:
        """Carry out a request; return the backups that there are then. One that exists is not made again.

        Raises:
            InvalidRequest, InvalidKey: there is no such request, or no such backup.
            StorageError: the disk failed.
        """
        try:
            if request.action == "create":
                self._create(check_name("backup", request.name))
            elif request.action == "delete":
                self._delete(check_name("backup", request.name))
            elif request.action != "list":
                raise InvalidRequest(f"the backup action must be create, delete or list, not {request.action!r:.40}")
            return self.all()
        except OSError as error:
            raise StorageError(
                f"{error.filename or self._directory}: {error.strerror}: no backup was changed"
            ) from None

    def all(self) -> list[dict[str, Any]]:
        """Return what is known of each backup, the oldest first; `made_at_s` of an unfinished one is None."""
        found = []
        for place in self._directory.glob(f"*/{self._owner.node}"):
            about: dict[str, Any] = {
                "name": place.parent.name,
                "node": self._owner.node,
                "datacenter": self._owner.datacenter,
            }
            try:
                known = json.loads((place / ABOUT).read_text(encoding="utf-8"))
                about |= {"made_at_s": made_at_s_in(known), "bytes": int(known["bytes"])}
            except UNREADABLE:
                about |= {"made_at_s": None, "bytes": None}
            found.append({**about, "directory": str(place.absolute())})
        return sorted(found, key=lambda one: (one["made_at_s"] or 0.0, one["name"]))

    def _now_s(self) -> float:
        return time.time() + self._correction_ms() / 1000

    def _create(self, name: str) -> None:
        place = self._directory / name / self._owner.node
        if (place / ABOUT).exists():
            return
        if place.exists():
            shutil.rmtree(place)
        place.mkdir(mode=PRIVATE_DIRECTORY, parents=True)
        try:
            about, _ = self._checkpoint(place / STORE)
            follows = {one["name"]: one["made_at_s"] for one in self.all() if one["made_at_s"] is not None}
            write_whole(place / ABOUT, json.dumps({"name": name, "follows": follows, **about}))
            sync_directory(place.parent)
        except (OSError, CrdtkvError):
            shutil.rmtree(place, ignore_errors=True)
            raise

    def _checkpoint(self, copy: Path) -> tuple[dict[str, Any], MemoryStore]:
        """Copy the store into a new directory; return a description, and the copy's topology and placements."""
        if copy.parent.stat().st_dev != self._store.directory.stat().st_dev:
            raise StorageError(f"{copy.parent}: must be on the same file system as the store: no backup was made")
        made_at_s, excerpt = self._now_s(), MemoryStore()
        for row, value in self._store.checkpoint(copy, [rows.IDENTITY], [rows.TOPOLOGY, rows.PLACEMENTS]):
            excerpt.put(row, value)
        about = {
            "made_at_s": round(made_at_s, 3),
            "period_ms": [round(1000 * made_at_s), round(1000 * self._now_s())],
            "cluster": self._owner.cluster,
            "datacenter": self._owner.datacenter,
            "node": self._owner.node,
            "version": shown_version(),
            "bytes": sum(file.stat().st_size for file in os.scandir(copy)),
        }
        return about, excerpt

    def _lend(self, copy: Path) -> dict[str, Any]:
        """Copy the store for an upload; the description also has what decides whether a backup is complete."""
        about, excerpt = self._checkpoint(copy)
        stored, placements = excerpt.get(rows.TOPOLOGY), placements_in(excerpt)
        if stored is None:
            raise StorageError("the node has no ring yet")
        topology = replace(Topology.from_json(stored), datacenters=())  # their NATS URLs may contain passwords
        return {**about, "topology": topology.to_json().decode(), "placements": sorted(set(placements.values()))}

    def _delete(self, name: str) -> None:
        place = self._directory / name / self._owner.node
        if not place.exists():
            raise InvalidRequest(f"{self._owner.node} has no backup {name!r}")
        (place / ABOUT).unlink(missing_ok=True)
        shutil.rmtree(place)
        with contextlib.suppress(OSError):  # something else is in it
            place.parent.rmdir()
