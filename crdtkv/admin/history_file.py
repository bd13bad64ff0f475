"""`HistoryFile`: the dashboard's samples in a node's data directory, so that a restart keeps the last hour.

Each sample is one appended line, which is not synced: a crash may leave a torn one, and `History` skips that. The file
is replaced when it has twice the lines that are kept. Charts never stop a node, so errors are only logged.
"""

import logging
from collections.abc import Sequence
from pathlib import Path

from crdtkv.storage.files import write_whole

FILE_NAME = "history.jsonl"

log = logging.getLogger("crdtkv.node")


class HistoryFile:
    """The file of one node. Its methods block."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / FILE_NAME
        #: The number of lines that this process has written; 0 if the end of the file may be torn.
        self._lines = 0
        self._problem = ""

    def read(self) -> list[str]:
        """Return the lines; none if the file cannot be read."""
        try:
            return self._path.read_text(encoding="utf-8", errors="replace").splitlines()
        except FileNotFoundError:
            return []
        except OSError as error:
            self._warn("read", error)
            return []

    def save(self, samples: Sequence[str]) -> None:
        """Save the samples that are kept, of which only the last is new."""
        try:
            if 0 < self._lines < 2 * len(samples):
                with self._path.open("a", encoding="utf-8") as file:
                    file.write(f"{samples[-1]}\n")
                self._lines += 1
            else:
                write_whole(self._path, "".join(f"{sample}\n" for sample in samples))
                self._lines = len(samples)
        except OSError as error:
            self._lines = 0
            self._warn("written", error)

    def _warn(self, done: str, error: OSError) -> None:
        problem = f"{self._path}: the dashboard's history cannot be {done}: {error.strerror}"
        if problem != self._problem:
            self._problem = problem
            log.warning("%s", problem)
