"""`Uploads`: checkpoints that a node lends to `backup create`, in `uploads/ID` of its data directory.

The command reads the files over its client link and stores them itself. So a node holds no credentials, never learns
the destination, and writes nowhere but in its data directory. The actions of a `BackupRequest` are:

| action | name | answer |
|---|---|---|
| `stage` | `ID` | the checkpoint's description; repeated until `files` is there, since checksums take time |
| `read` | `ID/FILE/OFFSET` | the next `CHUNK_BYTES` of a file, as they are |
| `release` | `ID` | nothing; the checkpoint is deleted |
| `succeeded` | Unix time | nothing; a complete backup of that time is stored |

A checkpoint keeps replaced files on the disk, so that of a killed command is deleted after `UNUSED_FOR_S`. One whose
command is still connected counts as used: that command may be waiting for hours for another node's checksums.

Checksums are remembered, so that a file is read for the first backup only. A file's name does not identify it: a new
store, and every checkpoint, numbers its files by itself. Inode, size and modification time do.
"""

import contextlib
import hashlib
import json
import os
import re
import shutil
import time
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any

from crdtkv.errors import InvalidRequest, StorageError
from crdtkv.ids import check_name
from crdtkv.node.kernel.pace import SHARE
from crdtkv.storage.files import make_private_directory, write_whole

ACTIONS = ("stage", "read", "release", "succeeded")
CHUNK_BYTES = 1024 * 1024
UNUSED_FOR_S = 3600.0
#: One more checkpoint replaces the one that has been unused longest.
STAGED_MAX = 4
#: A `stage` request begins no further checksum after this long.
HASHING_S = 1.0
#: Beside clients, a pause follows each chunk that is hashed. It is bounded, so that a slow disk answers in time.
PAUSE_MAX_S = 0.01

_DESCRIPTION = "upload.json"
_PART = re.compile(r"([\w-]{1,64})/(\w[\w.-]{0,99})/([0-9]{1,15})", re.ASCII)


class Uploads:
    """The lent checkpoints of one node; not for two threads at once.

    `checkpoint` makes one in a new directory, and describes it. `now_s` returns the agreed time.
    """

    def __init__(
        self,
        data: Path,
        checkpoint: Callable[[Path], dict[str, Any]],
        now_s: Callable[[], float],
        has_clients: Callable[[], bool] = bool,
    ) -> None:
        self._has_clients = has_clients
        self._now_s = now_s
        self._directory = data / "uploads"
        self._checksums_file = self._directory / "checksums.json"
        self._success_file = self._directory / "success.json"
        self._checkpoint = checkpoint
        self._checksums = {file: one for file, one in _remembered(self._checksums_file).items() if type(one) is str}
        made_at_s = _remembered(self._success_file).get("made_at_s")
        #: When the newest complete backup that reached a destination was taken, in Unix seconds.
        self.last_success_s: float | None = made_at_s if type(made_at_s) is float else None

    def carry_out(self, action: str, name: str) -> bytes:
        """Carry out one of `ACTIONS`; return the answer.

        Raises:
            InvalidRequest, InvalidKey: the name is invalid, or there is no such file.
            StorageError: the disk failed.
        """
        try:
            if action == "read":
                return self._read(name)
            if action == "stage":
                return json.dumps(self._stage(self._directory / check_name("checkpoint", name))).encode()
            if action == "release":
                _remove(self._directory / check_name("checkpoint", name))
            else:
                self._note_success(name)
        except OSError as error:
            raise StorageError(f"{error.filename or self._directory}: {error.strerror}") from None
        return b"{}"

    def remove_unused(self, now_s: float, awaited: Collection[str] = ()) -> None:
        """Delete the checkpoints of commands that are gone, which are not `awaited`; a failed call may be repeated."""
        with contextlib.suppress(OSError):
            for place in self._staged():
                if place.name in awaited:
                    os.utime(place, (now_s, now_s))
                elif now_s - place.stat().st_mtime > UNUSED_FOR_S:
                    _remove(place)

    def _staged(self) -> list[Path]:
        """Return the checkpoints, the most recently used first."""
        places = [place for place in self._directory.glob("*") if place.is_dir()]
        return sorted(places, key=lambda place: -place.stat().st_mtime)

    def _stage(self, place: Path) -> dict[str, Any]:
        about = _remembered(place / _DESCRIPTION) or self._begin(place)
        os.utime(place)
        paths = [path for path in sorted((place / "db").iterdir()) if not path.name.startswith(("LOG", "LOCK"))]
        files, deadline_s, hashed_bytes = [], None, 0
        checksums: dict[str, str] = {}
        for path in paths:
            found = path.stat()
            identity = f"{path.name} {found.st_ino} {found.st_size} {found.st_mtime_ns}"
            if identity not in self._checksums:
                if deadline_s is None:
                    deadline_s = time.monotonic() + HASHING_S
                elif time.monotonic() >= deadline_s:
                    return {**about, "hashed_bytes": hashed_bytes}
                self._checksums[identity] = self._checksum(path)
            checksums[identity] = self._checksums[identity]
            hashed_bytes += found.st_size
            files.append({"name": path.name, "bytes": found.st_size, "sha256": checksums[identity]})
        self._checksums = checksums
        write_whole(self._checksums_file, json.dumps(checksums))
        return {**about, "files": files}

    def _checksum(self, path: Path) -> str:
        digest, began_s = hashlib.sha256(), time.monotonic()
        with path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                digest.update(chunk)
                if self._has_clients():
                    time.sleep(min((time.monotonic() - began_s) * (1 / SHARE - 1), PAUSE_MAX_S))
                began_s = time.monotonic()
        return digest.hexdigest()

    def _begin(self, place: Path) -> dict[str, Any]:
        for old in (place, *self._staged()[STAGED_MAX - 1 :]):
            _remove(old)
        make_private_directory(place)
        try:
            about = self._checkpoint(place / "db")
            write_whole(place / _DESCRIPTION, json.dumps(about))
        except BaseException:
            shutil.rmtree(place, ignore_errors=True)
            raise
        return about

    def _read(self, name: str) -> bytes:
        part = _PART.fullmatch(name)
        if part is None:
            raise InvalidRequest(f"a part of a checkpoint must be named ID/FILE/OFFSET, not {name!r:.80}")
        place = self._directory / part[1]
        try:
            with (place / "db" / part[2]).open("rb") as file:
                os.utime(place)
                return os.pread(file.fileno(), CHUNK_BYTES, int(part[3]))
        except FileNotFoundError:
            raise InvalidRequest(f"the checkpoint is gone, or has no file {part[2]}") from None

    def _note_success(self, seconds: str) -> None:
        if not re.fullmatch(r"[0-9]{1,12}(\.[0-9]{1,9})?", seconds):
            raise InvalidRequest(f"the time of a backup must be in Unix seconds, not {seconds!r:.40}")
        now_s = self._now_s()  # a time in the future would silence alerts
        made_at_s = min(max(float(seconds), self.last_success_s or 0.0), now_s)
        make_private_directory(self._directory)
        write_whole(self._success_file, json.dumps({"made_at_s": made_at_s}))
        self.last_success_s = made_at_s


def _remembered(path: Path) -> dict[str, Any]:
    """Return the object in a JSON file; an empty one if the file is missing or damaged."""
    try:
        found = json.loads(path.read_bytes())
    except (OSError, ValueError):
        return {}
    return found if isinstance(found, dict) else {}


def _remove(place: Path) -> None:
    if place.exists():
        (place / _DESCRIPTION).unlink(missing_ok=True)  # first, so that the rest is never taken for a checkpoint
        shutil.rmtree(place)
