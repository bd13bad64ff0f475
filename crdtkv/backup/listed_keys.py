"""What a restore or an undo must remember of single keys until a run succeeds. The files have names, but no values.

`ListedKeys`: once a key is written, the next run no longer sees why it was in doubt.

`UnfinishedKeys`: a key that a run has partly written looks just like one from which an application has removed parts.
"""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TextIO

from crdtkv.backup.restore_progress import fingerprint
from crdtkv.config.model import ClusterConfig
from crdtkv.ids import Key


class _Journal:
    """The lines of one `task` on a cluster."""

    suffix: str

    def __init__(self, directory: Path, cluster: ClusterConfig, task: object) -> None:
        addresses = sorted((node.host, node.port) for node in cluster.nodes)
        self._path = directory / f"{fingerprint([cluster.cluster, addresses, task])}{self.suffix}"
        self._file: TextIO | None = None

    def forget(self) -> None:
        """Note that a run has succeeded."""
        with contextlib.suppress(OSError):
            self._path.unlink()

    def close(self) -> None:
        """Close the file."""
        with contextlib.suppress(OSError):
            if self._file is not None:
                self._file.close()

    def _lines(self) -> Iterator[str]:
        with contextlib.suppress(OSError), self._path.open(encoding="utf-8", errors="replace") as lines:
            yield from (line.removesuffix("\n") for line in lines)

    def _store(self, line: str) -> bool:
        try:
            if self._file is None:
                self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                self._file = self._path.open("a", buffering=1, encoding="utf-8", errors="backslashreplace")
            self._file.write(f"{line}\n")
        except OSError:
            return False
        return True


class ListedKeys(_Journal):
    """The lines that a task has listed. `tell` prints a line."""

    suffix = ".listed"

    def __init__(self, directory: Path, cluster: ClusterConfig, task: object, tell: Callable[[str], None]) -> None:
        super().__init__(directory, cluster, task)
        self._tell = tell

    def repeat(self) -> None:
        """Print the lines of the runs that did not succeed."""
        for number, line in enumerate(self._lines()):
            if not number:
                self._tell("keys from an earlier run, which did not finish:")
            self._tell(line)

    def add(self, line: str) -> None:
        """Print a line, and keep it."""
        self._store(line)
        self._tell(line)

    def keep(self, line: str) -> None:
        """Keep a line for the next run; print it only if that fails."""
        if not self._store(line):
            self._tell(line)


class UnfinishedKeys(_Journal):
    """The keys of one bucket that are between their first and last write. Without the file, they look changed."""

    suffix = ".unfinished"

    def __init__(self, directory: Path, cluster: ClusterConfig, task: object) -> None:
        super().__init__(directory, cluster, task)
        self._names: set[str] = set()
        for line in self._lines():
            (self._names.add if line.startswith("+") else self._names.discard)(line[1:])

    def __contains__(self, key: Key) -> bool:
        return _name_of(key) in self._names

    def begin(self, key: Key) -> None:
        """Note that the first write is about to be sent."""
        if key not in self:
            self._names.add(_name_of(key))
            self._store(f"+{_name_of(key)}")

    def end(self, key: Key) -> None:
        """Note that the key has all of its writes, or none."""
        if key in self:
            self._names.remove(_name_of(key))
            self._store(f"-{_name_of(key)}")


def _name_of(key: Key) -> str:
    return f"{key.type_tag}/{key.key.hex()}"
