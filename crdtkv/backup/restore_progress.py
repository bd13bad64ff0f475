"""`RestoreProgress`: a small file that says how far a restore has come, so that the next attempt continues there.

Entries are restored in the order of their storage keys, so progress is one key: all before it are durable at a majority
in every data center. It is valid only for the same copies, selection and placements, and only under the same topology
documents, which name every disk. The file holds a fingerprint of all that. It is ignored if the fingerprint differs, or
if a data center may have gone back to snapshots since (`witnesses`).

The file is only a shortcut. If it is missing, damaged or cannot be written, a restore sends everything.
"""

import contextlib
import hashlib
import json
import os
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from crdtkv.backup.witnesses import Witnesses, unwitnessed
from crdtkv.ring.token import TOP_BITS, top_of
from crdtkv.ring.topology import Topology
from crdtkv.storage.files import write_whole

SAVE_EVERY_S = 1.0


def state_directory() -> Path:
    """Return where this user's unfinished restores are noted."""
    home = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return Path(home) / "crdtkv" / "restores"


class RestoreProgress:
    """The progress of one restore. `what` identifies its copies and selection, and `tell` takes notes for the user."""

    def __init__(self, directory: Path, what: object, tell: Callable[[str], None], resumes: bool = True) -> None:
        self._path = directory / f"{fingerprint(what)}.json"
        self._tell = tell
        self._resumes = resumes
        self._target = ""
        self._witnesses: Witnesses = {}
        self._start = self._saved = b""
        self._saved_at_s = time.monotonic()
        self._can_save = True
        #: The number of pages that have been begun, and of those that are done without a gap.
        self._begun = self._done = 0
        #: By the number of a page that is done out of turn: where to continue once all before it are done.
        self._ahead: dict[int, bytes] = {}
        self._has_failed = False

    @property
    def is_saved(self) -> bool:
        """Whether an earlier attempt has left its progress."""
        return os.path.exists(self._path)

    def begin(self, topologies: Iterable[Topology], placements: object, witnesses: Witnesses) -> bytes:
        """Return the storage key from which to restore into the data centers with these documents."""
        self._target = fingerprint([sorted(topology.to_json() for topology in topologies), placements])
        self._witnesses = witnesses
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError, AttributeError):
            noted = json.loads(self._path.read_text(encoding="utf-8"))
            if self._resumes and noted["target"] == self._target and not unwitnessed(noted["witnesses"], witnesses):
                self._start = self._saved = bytes.fromhex(noted["start"])
        if self._start:
            percent = 100 * top_of(self._start) >> TOP_BITS
            self._tell(f"resuming an interrupted restore at {percent}%; pass --restart to send all keys again")
        else:
            self.finish()
        return self._start

    def page_begun(self) -> int:
        """Return the number of the next page."""
        self._begun += 1
        return self._begun - 1

    def page_done(self, number: int, next_start: bytes, has_failures: bool) -> None:
        """Note that a page has ended. Progress stops at the first failure, so that the next attempt repeats it."""
        self._has_failed = self._has_failed or has_failures
        if self._has_failed:
            return
        self._ahead[number] = next_start
        while self._done in self._ahead:
            self._start = self._ahead.pop(self._done)
            self._done += 1
        if time.monotonic() - self._saved_at_s >= SAVE_EVERY_S:
            self.save()

    def save(self) -> None:
        """Write the progress down."""
        self._saved_at_s = time.monotonic()
        if self._start == self._saved or not self._can_save:
            return
        try:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            noted = {"target": self._target, "witnesses": self._witnesses, "start": self._start.hex()}
            write_whole(self._path, json.dumps(noted))
            self._saved = self._start
        except OSError as error:
            self._can_save = False
            self._tell(f"{self._path.parent}: {error.strerror}: to be able to resume, set XDG_STATE_HOME")

    def finish(self) -> None:
        """Forget the progress: the next restore sends everything."""
        with contextlib.suppress(OSError):
            self._path.unlink()


def fingerprint(document: object) -> str:
    """Return a file name that stands for plain data."""
    return hashlib.sha256(json.dumps(document, sort_keys=True, default=repr).encode()).hexdigest()[:32]
