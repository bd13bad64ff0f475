"""`NodeDisk`: opens, checks and closes the store and the identity of one node."""

import asyncio
import logging
import secrets
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from crdtkv.config.model import StorageConfig
from crdtkv.errors import StorageError
from crdtkv.node.kernel.events import AMPLE, SCARCE, SPENT, DiskSpace, Event
from crdtkv.ring.topology import Topology
from crdtkv.server.data_directory import fence, open_store
from crdtkv.server.run_marker import RunMarker
from crdtkv.storage import identity, rows
from crdtkv.storage.rocks_options import OPEN_FILES_MIN
from crdtkv.storage.space import Space
from crdtkv.storage.start_check import StartCheck

SPACE_CHECK_S = 1.0
#: Near the floor, so that fast writes do not run through the reserve between two checks.
NEAR_BYTES = 1 << 30
NEAR_CHECK_S = 0.1
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")

log = logging.getLogger("crdtkv.node")


class NodeDisk:
    """An open data directory. `who` is the identity of this start."""

    def __init__(
        self,
        data: Path,
        config: StorageConfig,
        owner: identity.Owner,
        open_files: int = OPEN_FILES_MIN,
        is_only_copy: bool = False,
    ) -> None:
        """Open the directory; `establish` must follow. A damaged store is set aside, unless it `is_only_copy`.

        Raises:
            StorageError: it is unusable or damaged.
        """
        self.directory = data
        self._config = config
        self._owner = owner
        self._open_files = open_files
        self.store = open_store(data, config, open_files, is_only_copy)
        self._is_established = False
        self._boot = _present_boot()
        #: Names the file system, for as long as its machine runs.
        self.volume = f"{self._boot[:13]}/{data.stat().st_dev}"
        self.marker = RunMarker(data, owner.node, self._boot)
        self._is_only_copy = is_only_copy
        self._starts_remembered = 0
        #: The space left for writes once the blob garbage is collected, as `watch_space` has last measured it.
        self.headroom_bytes = 0

    def establish(self) -> None:
        """Check the owner of this disk, and whether it has lost anything; count this start.

        Raises:
            StorageError: the disk belongs to another node, or failed.
        """
        self._record = identity.IdentityFile(self.directory)
        # An older copy of the only copy is what its user wants. A new incarnation would lose its bcounter rights.
        marked = self.marker.found._replace(durable=b"") if self._is_only_copy else self.marker.found
        self._check = StartCheck(self._record, self._owner, marked)
        self.who = self._check.establish(self.store, secrets.randbits(64), self._boot)
        self._is_established = True
        if self.store.get(rows.POWER_LOSS) is not None and not self._is_only_copy:
            log.warning("possible power loss during the last run: comparing all entries with the other nodes")
        if self.who.renewed_because:
            log.info("new incarnation %016x: %s", self.who.incarnation, self.who.renewed_because)

    def outlive(self, remembered: int) -> None:
        """Take a new incarnation if the topology bucket holds more starts than this disk has noted there."""
        self._starts_remembered = remembered
        self._become(
            identity.outlive(self._record, self.store, self._owner, self.who, remembered, secrets.randbits(64))
        )

    def check_continuity(self, recorded: bytes, is_sole: bool = False) -> None:
        """Compare the store with the run marker, and with the position `recorded` in the topology bucket."""
        self._become(
            self._check.conclude(self.store, self.who, self._starts_remembered, recorded, secrets.randbits(64), is_sole)
        )

    @property
    def is_rebooted(self) -> bool:
        """Whether this machine cannot tell the store from a restored snapshot."""
        return self._check.is_rebooted(self.store) or self.marker.shares_volume

    def _become(self, who: identity.Identity) -> None:
        if who is not self.who:
            log.warning("new incarnation %016x: %s", who.incarnation, who.renewed_because)
            self.who = who

    def fence_an_old_copy(self, wall_ms: int, grace_s: float) -> None:
        """Set the store aside if it is a copy older than `grace_s`, and continue with an empty one."""
        if not identity.is_fenced(self.who, self.store, wall_ms, grace_s):
            return
        topology, starts = self.store.get(rows.TOPOLOGY), self.who.starts
        self.store = fence(self.store, self.directory, self._config, self._open_files)
        if topology is not None:
            self.store.put(rows.TOPOLOGY, topology)
        self.who = identity.establish(self._record, self.store, self._owner, secrets.randbits(64), self.who.boot)
        log.warning("new incarnation %016x after start %d", self.who.incarnation, starts)

    def save_incarnation(self, incarnation: int) -> None:
        """Write a new incarnation to the identity file.

        Raises:
            StorageError: the file cannot be written.
        """
        self.who = replace(self.who, incarnation=incarnation, is_replacement=True)
        identity.save(self._record, self._owner, self.who)

    @property
    def has_entries(self) -> bool:
        """Whether the store has an entry of any key."""
        return bool(self.store.scan(*rows.DATA_RANGE, 1))

    def topology(self) -> Topology | None:
        """Return the last topology that this node knew, None if there is none."""
        stored = self.store.get(rows.TOPOLOGY)
        return Topology.from_json(stored) if stored is not None else None

    def keep_topology(self, topology: Topology) -> None:
        """Store a topology, durably."""
        self.store.put(rows.TOPOLOGY, topology.to_json())
        self.store.commit()
        self.store.sync()

    async def watch_space(self, put: Callable[[Event], None]) -> None:
        """Regulate garbage collection, and report whether the disk has space for writes; runs until cancelled."""
        told = DiskSpace(True)
        while True:
            figures = self.store.figures()
            space = Space(self.directory, self._config.free_space_floor_mib, figures)
            self.headroom_bytes = space.for_writes + figures["blob_garbage_bytes"]
            try:
                self.store.regulate_collection(space.for_collection >= 0)
            except StorageError as error:
                log.warning("%s", error)
            # A full compaction uses the reserve as intended, which must not stop the writes.
            lent_bytes = space.reserve // 2 if told.is_sufficient and self.store.is_compacting else 0
            reserve = AMPLE if space.for_tombstones >= 0 else SCARCE if space.for_removals >= 0 else SPENT
            now = DiskSpace(space.for_writes + lent_bytes >= 0 and reserve != SPENT, space.used_percent, reserve)
            if now.is_sufficient != told.is_sufficient:
                log.warning(
                    "disk space is %s",
                    "sufficient again" if now.is_sufficient else "below the floor: only removals are accepted",
                )
            if now != told:
                put(now)
                told = now
            await asyncio.sleep(NEAR_CHECK_S if space.for_removals < NEAR_BYTES else SPACE_CHECK_S)

    def mark_failed(self) -> None:
        """Note that the disk has failed: the next start counts as after a power loss."""
        self._note_end("failed")

    async def close(self, is_sound: bool) -> None:
        """Close the store; sync it first if it is sound.

        Raises:
            StorageError: the disk failed.
        """
        try:
            if is_sound:
                await asyncio.to_thread(self.end_in_order)
        finally:
            self.release(logging.WARNING if is_sound else logging.DEBUG)

    def end_in_order(self) -> None:
        """Sync the store, and note that the next start needs no recovery.

        Raises:
            StorageError: the disk failed.
        """
        try:
            self.store.sync()
        except StorageError:
            self.mark_failed()
            raise
        self._note_end("")

    def release(self, level: int = logging.WARNING) -> None:
        """Close the files; an error is logged at this level."""
        self.marker.close()
        try:
            self.store.close()
        except StorageError as error:  # every acknowledged write is in the log already
            log.log(level, "%s", error)

    def _note_end(self, boot: str) -> None:
        if not self._is_established:
            return
        self.who = replace(self.who, boot=boot)
        try:
            identity.save(self._record, self._owner, self.who)
        except StorageError as error:
            log.warning("%s: the next start will run crash recovery", error)


def _present_boot() -> str:
    """Return the id that Linux gives each of its boots; elsewhere one that no other start has."""
    try:
        return _BOOT_ID.read_text(encoding="ascii").strip()
    except OSError:
        return secrets.token_hex(16)
