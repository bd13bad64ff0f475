"""`ListedKeys`: keeps the keys that a restore or an undo lists until a run succeeds.

Once a key is written, the next run no longer sees why it was in doubt. The file has names of keys, but no values.
"""

import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import TextIO

from crdtkv.backup.restore_progress import fingerprint
from crdtkv.config.model import ClusterConfig


class ListedKeys:
    """The lines of one `task` on a cluster. `tell` prints a line."""

    def __init__(self, directory: Path, cluster: ClusterConfig, task: object, tell: Callable[[str], None]) -> None:
        addresses = sorted((node.host, node.port) for node in cluster.nodes)
        self._path = directory / f"{fingerprint([cluster.cluster, addresses, task])}.listed"
        self._tell = tell
        self._file: TextIO | None = None

    def repeat(self) -> None:
        """Print the lines of the runs that did not succeed."""
        with contextlib.suppress(OSError), self._path.open(encoding="utf-8", errors="replace") as lines:
            self._tell("keys from an earlier run, which did not finish:")
            for line in lines:
                self._tell(line.removesuffix("\n"))

    def add(self, line: str) -> None:
        """Print a line, and keep it."""
        self._store(line)
        self._tell(line)

    def keep(self, line: str) -> None:
        """Keep a line for the next run; print it only if that fails."""
        if not self._store(line):
            self._tell(line)

    def forget(self) -> None:
        """Note that a run has succeeded."""
        with contextlib.suppress(OSError):
            self._path.unlink()

    def close(self) -> None:
        """Close the file."""
        with contextlib.suppress(OSError):
            if self._file is not None:
                self._file.close()

    def _store(self, line: str) -> bool:
        try:
            if self._file is None:
                self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                self._file = self._path.open("a", buffering=1, encoding="utf-8", errors="backslashreplace")
            self._file.write(f"{line}\n")
        except OSError:
            return False
        return True
