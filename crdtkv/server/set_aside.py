"""The stores and logs that a node has set aside (`data_directory`), and when they are deleted.

One may be the last copy of some data. So it expires only if it has the file `EXPIRES`, which is removed if other
replicas cannot rebuild the node. The file is empty until they have, and then holds that time. A disk is not
sized for two stores, so such a one goes early if it keeps the node from being rebuilt.
"""

import contextlib
import logging
import shutil
from pathlib import Path

from crdtkv.storage.files import write_whole

MARK = "EXPIRES"

log = logging.getLogger("crdtkv.node")


def stores_in(data: Path) -> list[Path]:
    """Return what is set aside in a data directory."""
    return [place for pattern in ("db.damaged-*", "db.fenced-*", "wal.damaged-*") for place in data.glob(pattern)]


def mark(place: Path) -> None:
    """Let a directory that was just set aside expire; if the disk fails, it stays."""
    with contextlib.suppress(OSError):
        write_whole(place / MARK, "")


def keep(data: Path) -> None:
    """Leave all that is set aside now to the operator. Raises `OSError`."""
    for place in stores_in(data):
        (place / MARK).unlink(missing_ok=True)


def expire(data: Path, now_s: float, max_age_s: float) -> None:
    """Note that the node is rebuilt, and delete what has been kept for `max_age_s` since. Raises `OSError`."""
    for place in stores_in(data):
        if not (place / MARK).exists():
            continue
        rebuilt_s = (place / MARK).read_bytes()
        if not rebuilt_s.isdigit() or int(rebuilt_s) > now_s:
            write_whole(place / MARK, str(int(now_s)))
        elif 0 < max_age_s <= now_s - int(rebuilt_s):
            _delete(place, "storage.set_aside_max_age_s")


def make_room(data: Path) -> None:
    """Delete all that would expire, for a learner whose disk is full. Raises `OSError`."""
    for place in stores_in(data):
        if (place / MARK).exists():
            _delete(place, "the disk is full, and intact replicas are rebuilding this node")


def _delete(place: Path, reason: str) -> None:
    for file in place.iterdir():
        if file.name != MARK and file.is_file():  # the mark goes last, so that a restart continues
            file.unlink()
    shutil.rmtree(place)
    log.info("deleted %s (%s)", place, reason)
