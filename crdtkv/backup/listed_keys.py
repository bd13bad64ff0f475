"""What a restore or an undo must remember until a run succeeds. The files have no values.

`ListedKeys`: once a key is written, the next run no longer sees why it was in doubt. Only this file has names.

`UnfinishedKeys`: a key that a run has partly written looks just like one from which an application has removed parts.
One that it has written, but not read again, may hide a concurrent write.

`UncheckedPages`: the same for the keys that a restore has merged.

`Marker`: one finding about the whole task.

No task includes the restored time, because `latest` may move between two runs.
"""

import contextlib
import fcntl
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple, TextIO

from crdtkv.backup.restore_progress import fingerprint
from crdtkv.config.model import ClusterConfig
from crdtkv.hashing import token_bytes
from crdtkv.ids import Key
from crdtkv.storage.files import write_whole

#: The file of unfinished keys is written anew when it has this many outdated lines.
OUTDATED_LINES_MAX = 100_000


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
        self._file = None

    def _store(self, line: str) -> bool:
        try:
            if self._file is None:
                self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                self._file = self._path.open("a", buffering=1, encoding="utf-8", errors="backslashreplace")
                with contextlib.suppress(OSError):  # not every file system has locks
                    fcntl.flock(self._file, fcntl.LOCK_SH)
            self._file.write(f"{line}\n")
        except OSError:
            return False
        return True


class ListedKeys(_Journal):
    """The lines that a `command` has listed for a `selection`. `tell` prints a line."""

    def __init__(
        self, directory: Path, cluster: ClusterConfig, command: object, selection: object, tell: Callable[[str], None]
    ) -> None:
        self.suffix = f".{fingerprint(selection)}.listed"
        super().__init__(directory, cluster, command)
        self._tell = tell
        self._repeated: list[Path] = []

    def repeat(self) -> None:
        """Print the lines of the runs that did not succeed, whatever they had selected."""
        with contextlib.suppress(OSError):
            paths = self._path.parent.glob(f"{self._path.name.removesuffix(self.suffix)}.*.listed")
            self._repeated = sorted(path for path in paths if not _is_in_use(path))
        for number, line in enumerate(line for path in self._repeated for line in _lines_of(path)):
            if not number:
                self._tell("keys from an earlier run, which did not finish:")
            self._tell(line)

    def forget(self) -> None:
        """Note that a run has succeeded, and has printed all these lines."""
        super().forget()
        for path in self._repeated:
            with contextlib.suppress(OSError):
                path.unlink()

    def add(self, line: str) -> None:
        """Print a line, and keep it."""
        self._store(line)
        self._tell(line)

    def keep(self, line: str) -> None:
        """Keep a line for the next run; print it only if that fails."""
        if not self._store(line):
            self._tell(line)


class Marker(_Journal):
    """A finding that the next run may no longer be able to make."""

    suffix = ".found"

    def __init__(self, directory: Path, cluster: ClusterConfig, task: object) -> None:
        super().__init__(directory, cluster, task)
        self.is_set = os.path.exists(self._path)

    def set(self) -> None:
        """Note the finding; if the file cannot be written, only for this run."""
        if not self.is_set:
            self.is_set = True
            self._store("")
            self.close()


class Unfinished(NamedTuple):
    """The number of `writes` that a key had had before an undo wrote it, and whether that may be incomplete."""

    writes: int
    is_partial: bool


class UnfinishedKeys(_Journal):
    """The keys of one bucket that an undo has begun to write, and has yet to check. The last line of a key counts."""

    suffix = ".unfinished"

    def __init__(self, directory: Path, cluster: ClusterConfig, task: object) -> None:
        super().__init__(directory, cluster, task)
        self._keys: dict[str, Unfinished] = {}
        self._line_count = 0
        for line in _lines_of(self._path):
            self._line_count += 1
            match line.split():
                case [name]:
                    self._keys.pop(name, None)
                case [name, writes, "partial" | "whole" as state] if writes.isdecimal():
                    self._keys[name] = Unfinished(int(writes), state == "partial")

    def get(self, key: Key) -> Unfinished | None:
        """Return what this run or an earlier one has noted."""
        return self._keys.get(_name_of(key))

    def note(self, key: Key, state: Unfinished | None) -> None:
        """Keep the state of a key; None if it is finished."""
        name = _name_of(key)
        if state == self._keys.get(name):
            return
        if state is None:
            del self._keys[name]
        else:
            self._keys[name] = state
        self._store(_line_of(name, state))
        self._line_count += 1
        if self._line_count > len(self._keys) + OUTDATED_LINES_MAX:
            self.close()
            self._line_count = len(self._keys)
            with contextlib.suppress(OSError):
                write_whole(self._path, "".join(f"{_line_of(*one)}\n" for one in self._keys.items()))


class UncheckedPages(_Journal):
    """The ranges of tokens whose keys a restore has begun to merge, and has yet to read again."""

    suffix = ".unchecked"

    def __init__(self, directory: Path, cluster: ClusterConfig, task: object) -> None:
        super().__init__(directory, cluster, task)
        begun: dict[str, bool] = {}
        for line in _lines_of(self._path):
            begun[line[1:]] = line.startswith("+")
        self._earlier = [span.partition("-")[::2] for span, is_open in begun.items() if is_open]

    def covers(self, identity: bytes) -> bool:
        """Return whether an earlier run may have left a key unchecked."""
        return any(first <= token_bytes(identity).hex() <= last for first, last in self._earlier)

    @contextlib.contextmanager
    def merging(self, first: bytes, last: bytes) -> Iterator[None]:
        """Note the keys between two identities as unchecked, until the block ends without an error."""
        span = f"{token_bytes(first).hex()}-{token_bytes(last).hex()}"
        self._store(f"+{span}")
        yield
        self._store(f" {span}")


def _lines_of(path: Path) -> Iterator[str]:
    with contextlib.suppress(OSError), path.open(encoding="utf-8", errors="replace") as lines:
        yield from (line.removesuffix("\n") for line in lines)


def _is_in_use(path: Path) -> bool:
    """Return whether a running command writes to a file."""
    with contextlib.suppress(OSError), path.open("r+b") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def _name_of(key: Key) -> str:
    return fingerprint([key.type_tag, key.key.hex()])


def _line_of(name: str, state: Unfinished | None) -> str:
    return name if state is None else f"{name} {state.writes} {'partial' if state.is_partial else 'whole'}"
