"""`Destination`: a place for named objects, and `Directory`, the one in a file system.

An object is complete or absent, and whatever was written or deleted shows in the next listing. The repository relies
on both, and on `put_new` to give a name to one backup only. It needs no locks or renames.
"""

import contextlib
import io
import os
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, NamedTuple, Protocol

from crdtkv.errors import StorageError
from crdtkv.storage.files import copy_durably, make_private_directory, sync_directory

#: The prefix and suffix of a file that is being written, or whose writer was killed.
PARTIAL_PREFIX, PARTIAL = "tmp", ".crdtkv-partial"


class Stored(NamedTuple):
    """The size of an object, when it was written by the clock of the destination, and whether it is offline."""

    size: int
    written_at_s: float
    is_archived: bool = False


class Destination(Protocol):
    """Objects with keys like `FOLDER/NAME`; folders nest. Methods block, are thread-safe, and raise `StorageError`."""

    #: How messages name it; free of credentials.
    shown: str

    def listing(self, folder: str) -> dict[str, Stored]:
        """Return the objects of a folder by name."""

    def walk(self, folder: str, prefix: str = "", stop: str = "") -> Iterator[tuple[str, Stored]]:
        """Yield those whose names have a prefix and sort before `stop`, in any order. They may be deleted meanwhile."""

    def folders(self, folder: str) -> list[str]:
        """Return the names of the folders in a folder; some may be empty."""

    def put(self, key: str, content: IO[bytes]) -> None:
        """Store a whole file durably. After an error, the object is the old one or the new one."""

    def put_new(self, key: str, content: bytes) -> None:
        """Store an object durably unless the key has one. Read it to learn which of the two happened."""

    def is_exclusive(self, own_key: str) -> bool:
        """Return whether `put_new` is atomic, by trying it with a JSON object that only the caller writes."""

    def chunks(self, key: str) -> Iterator[bytes]:
        """Yield the content of an object; raises `MissingObject` if there is none."""

    def delete(self, key: str, is_durable: bool = True) -> bool:
        """Delete an object, if it exists; return whether the destination keeps it as an old version."""


class MissingObject(StorageError):
    """A destination has no object with this key."""


class UnreadableObject(StorageError):
    """One object is damaged or archived; the destination itself works."""


class Directory:
    """A `Destination` in a directory, which the first write creates."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.shown = str(root)

    def listing(self, folder: str) -> dict[str, Stored]:
        """Return the files of a folder by name, partial ones included."""
        return dict(self.walk(folder))

    def walk(self, folder: str, prefix: str = "", stop: str = "") -> Iterator[tuple[str, Stored]]:
        """Yield some of them; of the others, only the names are read."""
        with self._explained(folder), contextlib.suppress(FileNotFoundError), os.scandir(self.root / folder) as files:
            for file in files:
                if file.name.startswith(prefix) and (not stop or file.name < stop):
                    with contextlib.suppress(FileNotFoundError):  # deleted meanwhile
                        about = file.stat()
                        yield file.name, Stored(about.st_size, about.st_mtime)

    def folders(self, folder: str) -> list[str]:
        """Return the subdirectories."""
        with self._explained(folder), contextlib.suppress(FileNotFoundError), os.scandir(self.root / folder) as files:
            return [file.name for file in files if file.is_dir()]
        return []

    def put(self, key: str, content: IO[bytes]) -> None:
        """Write a file beside its place, then rename it."""
        self._write(key, content, os.replace)

    def put_new(self, key: str, content: bytes) -> None:
        """Write a file beside its place, then link it there."""
        self._write(key, io.BytesIO(content), _link)

    def is_exclusive(self, own_key: str) -> bool:
        """Return whether the file system has hard links."""
        with contextlib.suppress(OSError):
            os.link(self.root / own_key, self.root / f"{own_key}{PARTIAL}")
            os.unlink(self.root / f"{own_key}{PARTIAL}")
            return True
        return False

    def _write(self, key: str, content: IO[bytes], place: Callable[[str, Path], None]) -> None:
        path = self.root / key
        with self._explained(key):
            if not path.parent.is_dir():
                make_private_directory(path.parent)
                for above in Path(key).parents[1:]:
                    sync_directory(self.root / above)
            descriptor, partial = tempfile.mkstemp(prefix=PARTIAL_PREFIX, suffix=PARTIAL, dir=path.parent)
            try:
                with open(descriptor, "wb") as file:
                    content.seek(0)
                    copy_durably(content, file)
                place(partial, path)
            finally:
                Path(partial).unlink(missing_ok=True)
            sync_directory(path.parent)

    def chunks(self, key: str) -> Iterator[bytes]:
        """Yield the content of a file."""
        try:
            with (self.root / key).open("rb") as file:
                yield from iter(lambda: file.read(1 << 20), b"")
        except FileNotFoundError:
            raise MissingObject(f"{self.root / key} is missing") from None
        except OSError as error:
            raise UnreadableObject(f"{self.root / key}: {error.strerror or error}") from None

    def delete(self, key: str, is_durable: bool = True) -> bool:
        """Delete a file, durably by default: a manifest must not return after its files are gone."""
        with self._explained(key), contextlib.suppress(FileNotFoundError):
            (self.root / key).unlink()
            if is_durable:
                sync_directory((self.root / key).parent)
        if key.count("/") > 1:
            with contextlib.suppress(OSError):  # a nested folder goes with its last object
                (self.root / key).parent.rmdir()
        return False

    @contextlib.contextmanager
    def _explained(self, key: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise StorageError(f"{self.root / key}: {error.strerror or error}") from None


def _link(partial: str, path: Path) -> None:
    try:
        os.link(partial, path)
    except OSError:
        if not path.exists():  # the file system has no hard links
            os.replace(partial, path)
