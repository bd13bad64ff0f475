"""`DirectoryDisk`: the `Disk` of a durable embedded store. It is the data directory of a server's node.

It has no other replica. So where a server's node would start empty and learn from the others, this refuses to open.
"""

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Callable, Coroutine
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from crdtkv.config.model import StorageConfig
from crdtkv.errors import DamagedStore, StorageError
from crdtkv.inprocess.driver import Driver
from crdtkv.inprocess.reloaders import wait_for_parent
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.events import Event
from crdtkv.ring.topology import Topology
from crdtkv.server.backups import Backups
from crdtkv.server.erasure import ACTIONS, Erasure
from crdtkv.server.node_disk import NodeDisk
from crdtkv.storage import directory_lock, identity
from crdtkv.wire.client_messages import BackupRequest
from crdtkv.wire.messages import Message

HOLDER = "an embedded store"
#: A store that is open for moments at a time would otherwise never finish an erasure.
LINGER_S = 3.0
LINGER_TICK_S = 0.02
#: The pause after a failed attempt to open the store again.
REOPEN_PAUSE_S = 1.0

#: Stores whose path now leads to another one. Closing them would change its files, so not even a destructor may run.
_displaced: dict[Path, NodeDisk] = {}

log = logging.getLogger("crdtkv.node")


class DirectoryDisk:
    """An open and locked directory."""

    is_slow = True

    def __init__(self, path: Path, config: StorageConfig, owner: identity.Owner, driver: Driver) -> None:
        """Open the directory.

        Raises:
            StorageError: it is in use, unusable or damaged, or has other content.
        """
        self._path, self._config, self._owner = path, config, owner
        self._driver = driver
        self._tasks: set[asyncio.Task[None]] = set()
        self._core: Callable[[], NodeCore | None] = lambda: None
        _check_is_own(path)
        if not _release_displaced(path):
            raise StorageError(f"{path}: was replaced while this process had it open: restart the process")
        wait_for_parent(path)
        with contextlib.ExitStack() as held:
            held.enter_context(directory_lock.holding(path, HOLDER))
            self._open()
            self._held = held.pop_all()

    def _open(self) -> None:
        self._is_open = self._has_failed = False
        try:
            disk = NodeDisk(self._path, self._config, self._owner, is_only_copy=True)
        except DamagedStore as damage:
            raise DamagedStore(f"{str(damage).partition(': move the')[0]}: restore a copy") from None
        with contextlib.ExitStack() as held:
            held.callback(disk.release)
            if loss := identity.loss_in(identity.IdentityFile(self._path), disk.store):
                raise DamagedStore(
                    f"{self._path}: files are missing ({loss}): restore a copy, or delete {identity.FILE_NAME} to "
                    "open what is left"
                )
            disk.establish()
            disk.check_continuity(b"")
            held.pop_all()
        self._disk, self.store, self._is_open = disk, disk.store, True
        self._inodes = _inodes_in(self._path)
        self._backups = Backups(self._path, disk.store, self._owner)

    def topology(self, first: Topology) -> Topology:
        """Return the stored document, or else `first`, with this disk as a member even if it is a restored copy.

        It gets the cluster version of `first`: an embedded store has no operator to raise it, and no older peers.
        """
        known, incarnation = self._disk.topology() or first, f"{self._disk.who.incarnation:016x}"
        [node] = known.nodes
        member = replace(node, incarnation=incarnation, is_learner=False)
        wanted = replace(known, nodes=(member,), cluster_version=first.cluster_version)
        return known if wanted == known else replace(wanted, epoch=known.epoch + 1)

    def start(self, put: Callable[[Event], None], core: Callable[[], NodeCore | None]) -> identity.Identity:
        """See `Disk`."""
        run, self._core = self._driver.run, core
        self._erasure = erasure = Erasure(
            self._path, self.store, self._config, self._backups, lambda work: run(lambda: work(core()))
        )
        watch_space = partial(self._disk.watch_space, partial(run, put))
        for work in (watch_space, erasure.run, erasure.expire_copies, self._backups.tidy):
            self._spawn(work)
        return self._disk.who

    def status(self, core: NodeCore) -> dict[str, Any]:
        """See `Disk`."""
        return {"erasure": self._erasure.snapshot(core), "backlogs": self._erasure.compacting.backlogs(core)}

    def check_place(self) -> None:
        """See `Disk`."""
        if not self._inodes or _inodes_in(self._path) != self._inodes:
            raise DamagedStore(f"{self._path}: was deleted, moved or replaced while the store was open")

    def note_failure(self) -> None:
        """See `Disk`."""
        self._has_failed = True

    async def recover(self) -> None:
        """See `Disk`."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if not self._is_open:
            await asyncio.sleep(REOPEN_PAUSE_S)
        self._close(is_sound=True)
        self.check_place()
        self._open()

    def keep_topology(self, topology: Topology) -> None:
        """See `Disk`."""
        self._disk.keep_topology(topology)

    def save_incarnation(self, incarnation: int) -> None:
        """See `Disk`."""
        self._disk.save_incarnation(incarnation)

    def note_position(self, position: bytes, is_durable: bool) -> None:
        """See `Disk`."""
        self._disk.marker.note(position, is_durable)

    def back_up(self, request: BackupRequest, answer: Callable[[Message], None]) -> None:
        """See `Disk`."""

        async def carry_out() -> None:
            try:
                self._driver.run(answer, await self._backups.answer(request))
            finally:
                await self._backups.close()

        if request.action in ACTIONS:
            answer(self._erasure.answer(request))
        else:
            self._spawn(carry_out)

    def linger(self) -> None:
        """See `Disk`."""

        def is_urgent() -> bool:
            core = self._core()
            return (
                core is not None and self._erasure.compacting.is_urgent(core) and not self._erasure.compacting.problem
            )

        for _ in range(int(LINGER_S / LINGER_TICK_S)):
            if not self._driver.run(is_urgent):
                return
            time.sleep(LINGER_TICK_S)

    def close(self, is_sound: bool) -> None:
        """See `Disk`."""
        with self._held:
            self._close(is_sound)

    def _close(self, is_sound: bool) -> None:
        if not self._is_open:
            return
        self._is_open = False
        if _inodes_in(self._path) != self._inodes:
            self.store.cancel_compactions()
            _displaced[self._path] = self._disk
            if not _release_displaced(self._path):
                import ctypes  # noqa: PLC0415 - rarely needed

                ctypes.pythonapi.Py_IncRef(ctypes.py_object(_displaced))
            return
        try:
            if is_sound and not self._has_failed:
                self._disk.end_in_order()
            else:
                self._disk.mark_failed()
        finally:
            self._disk.release()

    def _spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        async def logged() -> None:
            try:
                await work()
            except StorageError as error:
                log.error("%s", error)

        def begin() -> None:
            self._tasks.add(task := asyncio.create_task(logged()))
            task.add_done_callback(self._tasks.discard)

        self._driver.in_background(begin)


def _inodes_in(path: Path) -> list[int]:
    """Return the inodes of the two lock files; no other file can get them while they are open."""
    try:
        return [(path / name).stat().st_ino for name in (directory_lock.FILE_NAME, "db/LOCK")]
    except OSError:
        return []


def _release_displaced(path: Path) -> bool:
    """Close the store that has lost this path, unless another one is there; return whether none is left open."""
    if path in _displaced and not os.path.exists(path / "db"):
        _displaced.pop(path).release(logging.DEBUG)
    return path not in _displaced


def _check_is_own(path: Path) -> None:
    """Refuse a directory that has files of something else, and no store."""
    with contextlib.suppress(OSError):  # it does not exist yet, or opening reports the error
        lock = path / directory_lock.FILE_NAME
        is_begun = lock.is_file() and lock.read_bytes()[: len(HOLDER)] in (b"", HOLDER.encode())
        if is_begun or (path / identity.FILE_NAME).exists() or (path / "db" / "CURRENT").exists():
            return
        if any(not one.name.startswith(".") and one.name != "lost+found" for one in path.iterdir()):
            raise StorageError(f"{path}: has other files, and no store: choose an empty or new directory")
