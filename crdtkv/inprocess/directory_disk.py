"""`DirectoryDisk`: the `Disk` of a durable embedded store. It is the data directory of a server's node."""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from crdtkv.config.model import StorageConfig
from crdtkv.errors import StorageError
from crdtkv.inprocess.driver import Driver
from crdtkv.node.kernel.events import Event
from crdtkv.ring.topology import Topology
from crdtkv.server.backups import Backups
from crdtkv.server.compacting import Compacting
from crdtkv.server.node_disk import NodeDisk
from crdtkv.storage import identity
from crdtkv.storage.directory_lock import holding
from crdtkv.wire.client_messages import BackupRequest
from crdtkv.wire.messages import Message

log = logging.getLogger("crdtkv.node")


class DirectoryDisk:
    """An open and locked directory. No other replica has its data, so a damaged store is never replaced."""

    is_slow = True

    def __init__(self, path: Path, config: StorageConfig, owner: identity.Owner, driver: Driver) -> None:
        """Open the directory.

        Raises:
            StorageError: it is in use, unusable or damaged, or belongs to a node of a cluster.
        """
        self._driver = driver
        with contextlib.ExitStack() as held:
            held.enter_context(holding(path, "an embedded store"))
            self._disk = disk = NodeDisk(path, config, owner, is_only_copy=True)
            held.callback(disk.release)
            disk.establish()
            disk.check_continuity(b"")
            self._held = held.pop_all()
        self.store = disk.store
        self.keep_topology = disk.keep_topology
        self.save_incarnation = disk.save_incarnation
        self.note_position = disk.marker.note
        self._backups = Backups(path, disk.store, owner)

    def topology(self, first: Topology) -> Topology:
        """Return the stored document, or else `first`, with this disk as a member.

        A restored copy takes a new incarnation. In a cluster it would learn from the other replicas; here none exists.
        """
        known, incarnation = self._disk.topology() or first, f"{self._disk.who.incarnation:016x}"
        [node] = known.nodes
        member = replace(node, incarnation=incarnation, is_learner=False)
        return known if node == member else replace(known, epoch=known.epoch + 1, nodes=(member,))

    def start(self, put: Callable[[Event], None], dropped_bytes: Callable[[], int]) -> identity.Identity:
        """See `Disk`."""
        run = self._driver.run
        compacting = Compacting(self.store, dropped_bytes, partial(run, self.store.put))

        async def keep_up() -> None:
            try:
                await asyncio.gather(self._disk.watch_space(partial(run, put)), compacting.run(), self._backups.tidy())
            except StorageError as error:
                log.error("%s", error)

        self._driver.spawn(keep_up())
        return self._disk.who

    def back_up(self, request: BackupRequest, answer: Callable[[Message], None]) -> None:
        """See `Disk`."""

        async def carry_out() -> None:
            try:
                self._driver.run(answer, await self._backups.answer(request))
            finally:
                await self._backups.close()

        self._driver.spawn(carry_out())

    def close(self, is_sound: bool) -> None:
        """See `Disk`."""
        with self._held:
            if is_sound:
                self._disk.end_in_order()
            else:
                self._disk.mark_failed()
