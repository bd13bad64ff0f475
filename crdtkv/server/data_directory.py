"""A node's data directory: its store, its identity file, and the handling of a damaged store.

Damage is detected when the store is opened or, later, when a corrupt block is read. The node then stops, because its
data is not what it acknowledged, and leaves a mark. At the next start (`crdtkv node` restarts by itself) the damaged
store is set aside (`set_aside`), never repaired, and an empty one takes its place. The identity file detects that,
so the node returns with a new incarnation: as a learner that the other replicas fill. They serve its keys meanwhile.

If only the write-ahead log is damaged, the store keeps every commit before the damage. The node still returns as a
learner, and the damaged log is preserved.

A restored copy from before cluster version 6 is set aside as well, if it is older than `gc_grace_s` (`fence`): it would
resurrect data that was deleted since.

A directory is created for its owner only, and a warning is logged if others can read one.

A directory without an identity file may not be this node's: there, damage is an error that an operator must examine.
"""

import contextlib
import logging
import shutil
import stat
import time
from pathlib import Path

from crdtkv.config.model import StorageConfig
from crdtkv.errors import DamagedStore, StorageError
from crdtkv.server import set_aside
from crdtkv.storage.files import write_whole
from crdtkv.storage.identity import FILE_NAME, IdentityFile, disown
from crdtkv.storage.rocks import RocksStore
from crdtkv.storage.rocks_options import OPEN_FILES_MIN

_STORE = "db"
_MARK = "damaged"

log = logging.getLogger("crdtkv.node")


def open_store(
    data: Path, config: StorageConfig, open_files: int = OPEN_FILES_MIN, is_only_copy: bool = False
) -> RocksStore:
    """Open the store of a data directory; a damaged one is set aside, and an empty one opened.

    If it `is_only_copy`, no replica could fill that, so all damage is an error.

    Raises:
        StorageError: the directory is unwritable, in use, or damaged and without an identity file.
    """
    _keep_private(data)
    if (data / _MARK).exists():
        _set_aside(data, "the last run found it corrupt or outdated, and has logged why")
        (data / _MARK).unlink()
    try:
        return _open(data, config, open_files)
    except DamagedStore as damage:
        if is_only_copy or not (data / FILE_NAME).exists():
            raise
        with contextlib.suppress(DamagedStore):
            return _salvage(data, config, open_files)
        _set_aside(data, str(damage))
    return _open(data, config, open_files)


def fence(store: RocksStore, data: Path, config: StorageConfig, open_files: int = OPEN_FILES_MIN) -> RocksStore:
    """Set aside a store that is too old to take part; return an empty one.

    Raises:
        StorageError: the store cannot be renamed or opened.
    """
    store.close()
    _set_aside(data, "it is a copy older than collection.gc_grace_s, and could resurrect deleted keys", "fenced")
    return _open(data, config, open_files)


def mark_damaged(data: Path) -> None:
    """Mark the store to be set aside at the next start."""
    try:
        write_whole(data / _MARK, "")
    except OSError as error:
        log.error("%s: cannot mark the store as damaged: %s", data, error.strerror)


def _keep_private(data: Path) -> None:
    """Create the directory for its owner only; log a warning if others can read an existing one."""
    with contextlib.suppress(OSError):  # opening the store reports the error
        data.mkdir(mode=0o700, parents=True, exist_ok=True)
        mode = stat.S_IMODE(data.stat().st_mode)
        if mode & 0o077:
            log.warning("%s: accessible to other users (mode %03o): chmod 700 %s", data, mode, data)


def _open(data: Path, config: StorageConfig, open_files: int, salvages: bool = False) -> RocksStore:
    cache_mib, buffer_mib = config.sized.block_cache_mib, config.sized.write_buffer_mib
    return RocksStore(data / _STORE, cache_mib, buffer_mib, salvages=salvages, open_files=open_files)


def _salvage(data: Path, config: StorageConfig, open_files: int) -> RocksStore:
    """Open a store with the commits that precede the damage in its log.

    Raises:
        DamagedStore: the damage is not in the log.
    """
    disown(IdentityFile(data))  # first, because the store looks intact once it has been opened
    kept = data / f"wal.damaged-{time.strftime('%Y%m%dT%H%M%S')}"
    try:
        kept.mkdir(exist_ok=True)
        for path in (data / _STORE).glob("*.log"):
            shutil.copy(path, kept)
        store = _open(data, config, open_files, salvages=True)
    except OSError as error:
        raise StorageError(f"{kept}: cannot preserve the damaged log: {error.strerror}") from None
    except DamagedStore:
        shutil.rmtree(kept, ignore_errors=True)
        raise
    set_aside.mark(kept)
    log.error("the write-ahead log is damaged, and was copied to %s; other replicas supply the later commits", kept)
    return store


def _set_aside(data: Path, reason: str, what: str = "damaged") -> None:
    aside = data / f"{_STORE}.{what}-{time.strftime('%Y%m%dT%H%M%S')}"
    try:
        (data / _STORE).rename(aside)
    except OSError as error:
        raise StorageError(f"{data / _STORE}: cannot be set aside: {error.strerror}") from None
    set_aside.mark(aside)
    log.error("the store was set aside as %s and will be rebuilt from other replicas: %s", aside, reason)
