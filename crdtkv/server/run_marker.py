"""`RunMarker`: the node's latest commit positions, in a memory-mapped file outside its data volume.

The marker survives a killed process and is no part of a volume snapshot, so it tells the two apart. It is never synced,
and counts only during the boot in which it was written. A node without one is safe, but takes a new actor after each
unclean end.
"""

import hashlib
import logging
import mmap
import os
import stat
import tempfile
from pathlib import Path

from crdtkv.storage.positions import POSITION_BYTES
from crdtkv.storage.start_check import Marked

RUNTIME_DIR = "CRDTKV_RUNTIME_DIR"
_SHARED_MEMORY = Path("/dev/shm")  # noqa: S108 - `_private_directory` checks the owner
_COMMITTED = slice(0, POSITION_BYTES)
_DURABLE = slice(POSITION_BYTES, 2 * POSITION_BYTES)

log = logging.getLogger("crdtkv.node")


class RunMarker:
    """The marker of one data directory; `found` is what the previous process left in it."""

    def __init__(self, data: Path, node: str, boot: str) -> None:
        blank = bytes(_DURABLE.stop) + boot.encode()
        name = f"{node}-{hashlib.sha256(bytes(data.resolve())).hexdigest()[:16]}"
        #: Whether a snapshot may include the marker. The root volume cannot be restored without a reboot.
        self.shares_volume = False
        try:
            path = _private_directory(data) / name
            self.shares_volume = _volume_of(path) == _volume_of(data) != Path("/")
            if not path.exists() or path.read_bytes()[_DURABLE.stop :] != boot.encode():
                path.write_bytes(blank)
            with path.open("r+b") as file:
                self._map = mmap.mmap(file.fileno(), len(blank))
        except OSError as error:
            log.warning("no run marker, so a crash will count as a power loss; set %s: %s", RUNTIME_DIR, error)
            self._map = mmap.mmap(-1, len(blank))
        self.found = Marked(self._map[_COMMITTED], self._map[_DURABLE])

    def note(self, position: bytes, is_durable: bool) -> None:
        """Record a position, before any message that depends on it is sent."""
        self._map[_DURABLE if is_durable else _COMMITTED] = position

    def close(self) -> None:
        """Release the mapping; the file stays."""
        self._map.close()


def _volume_of(path: Path) -> Path:
    return next(place for place in (path.resolve(), *path.resolve().parents) if os.path.ismount(place))


def _private_directory(data: Path) -> Path:
    base = os.environ.get(RUNTIME_DIR) or (_SHARED_MEMORY if _SHARED_MEMORY.is_dir() else tempfile.gettempdir())
    directory = Path(base) / f"crdtkv-{os.getuid()}"
    if directory.resolve().is_relative_to(data.resolve()):
        raise OSError(f"{base} must be outside the data directory")
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    found = directory.lstat()
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.getuid() or found.st_mode & 0o022:
        raise PermissionError(f"{directory} must be a directory that only this user can write to")
    return directory
