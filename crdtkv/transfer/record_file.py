"""A file of records in any format, and which of its lines count.

A file has the meaning that importing its lines one after the other would have. So a line that a later one of the same
key replaces is not written at all: a second import of the file then finds no differences, and writes nothing. For types
that only grow every line counts; the same holds for their fields in a map, which are joined.

The file is read twice. The first pass finds invalid lines before anything is written, and notes the lines of each
key in a temporary database, so that memory does not grow with the file.
"""

import io
import sqlite3
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from hashlib import blake2b
from pathlib import Path
from typing import Any, NamedTuple

from crdtkv.errors import ConfigError, CrdtkvError, InvalidRequest
from crdtkv.ids import key_bytes, printable
from crdtkv.transfer import cluster_time
from crdtkv.transfer.etcd_input import etcd_lines, is_etcd
from crdtkv.transfer.json_input import json_lines
from crdtkv.transfer.lifetimes import is_past
from crdtkv.transfer.records import GROWING, Line, Record, check_record, expiry_in, name_in, succeeded, type_in
from crdtkv.transfer.table_input import Table, table_lines
from crdtkv.transfer.text_input import LINE_MAX, TextInput, decoded

__all__ = ["FileFormat", "Line", "RecordFile", "opened"]


class FileFormat(NamedTuple):
    """How to read a file. Without a `table` it is JSON: records, or the output of etcdctl."""

    table: Table | None = None
    encoding: str | None = None
    lease_ttl_s: float | None = None
    may_be_empty: bool = False


_JSON = FileFormat()


class RecordFile:
    """An open file of records; `source` is its name in errors. A stream that cannot seek needs a `spool` file."""

    def __init__(
        self,
        stream: io.BufferedReader,
        source: str,
        record_max: int = LINE_MAX,
        spool: io.BufferedRandom | None = None,
        form: FileFormat = _JSON,
    ) -> None:
        self._stream = stream
        self.name = source
        self._record_max = record_max
        self._spool = spool
        self._form = form
        self._start = stream.tell() if spool is None else 0
        self._index = sqlite3.connect("")
        self._has_repeats = False
        #: The number of records, after `survey`.
        self.count = 0
        #: What else the user should know about the file, after `survey`.
        self.notes: list[str] = []

    def close(self) -> None:
        """Delete the temporary database."""
        self._index.close()

    def survey(self, progress: Callable[[int], None] = lambda _: None) -> None:
        """Read the file for the first time.

        Raises:
            ConfigError: it cannot be read, or is malformed.
        """
        stream: Any = self._stream if self._spool is None else io.BufferedReader(_Copying(self._stream, self._spool))

        def keys() -> Iterator[tuple[bytes, int, float | None]]:
            for line in self._read(stream, self.notes.append):
                self.count += 1
                progress(self.count)
                if (key := self._key_of(line, 0)) is not None:
                    assert isinstance(line.record, dict)
                    yield key, self.count, expiry_in(line.record)

        with self._naming_source():
            self._index.execute("CREATE TABLE records (key, number, expiry, PRIMARY KEY (key, number)) WITHOUT ROWID")
            written = self._index.executemany("INSERT INTO records VALUES (?, ?, ?)", keys()).rowcount
            self._has_repeats = written > self._index.execute("SELECT count(DISTINCT key) FROM records").fetchone()[0]

    def lines(self) -> Iterator[Line]:
        """Yield every record; call `survey` before."""
        earlier: dict[bytes, Record] = {}  # maps that occur again
        number, now_s = 0, cluster_time.now_s()  # the survey did not know that time yet
        with self._naming_source():
            if self._has_repeats:
                self._index.execute("DELETE FROM records WHERE expiry <= ?", (now_s,))
            stream: Any = self._spool or self._stream
            stream.seek(self._start)
            for number, line in enumerate(self._read(stream, lambda _: None), 1):
                key = self._key_of(line, now_s) if self._has_repeats else None
                yield line if key is None else self._counted(line, key, self._last_of(key) <= number, earlier)
            if number != self.count:
                raise ConfigError(f"changed during the import, from {self.count:,} to {number:,} records")

    def _read(self, stream: io.BufferedReader, note: Callable[[str], None]) -> Iterator[Line]:
        with decoded(stream, self._form.encoding) as text:
            yield from self._lines_of(text, note)

    def _lines_of(self, text: TextInput, note: Callable[[str], None]) -> Iterator[Line]:
        if self._form.table is None and is_etcd(text):
            return etcd_lines(text, self._form.lease_ttl_s, self._record_max, note, self._form.may_be_empty)
        if self._form.lease_ttl_s is not None or self._form.may_be_empty:
            raise ConfigError("--lease-ttl and --empty-values apply only to the output of `etcdctl get -w json`")
        if self._form.table is not None:
            return table_lines(text, self._form.table, self._record_max, note)
        return json_lines(text, self._record_max)

    def _counted(self, line: Line, key: bytes, is_last: bool, earlier: dict[bytes, Record]) -> Line:
        record = line.record
        assert isinstance(record, dict)
        if self._form.table is not None and not is_last:  # more likely a wrong key column than a history of the key
            cause = f"a later row has the same key, {printable(key_bytes(name_in(record)))}, and is imported instead"
            return Line(InvalidRequest(f"{cause} (--key can be repeated)"), line.place)
        if type_in(record) == "map":
            record = succeeded(earlier.pop(key, None), record)
            if not is_last:
                earlier[key] = record
        return Line(record if is_last else None, line.place)

    def _last_of(self, key: bytes) -> int:
        found = self._index.execute("SELECT max(number) FROM records WHERE key = ?", (key,)).fetchone()
        return found[0] or 0

    def _key_of(self, line: Line, now_s: float) -> bytes | None:
        """Return a hash of the key if only its last record counts; None for a growing, expired or invalid record."""
        record = line.record
        if not isinstance(record, dict):
            return None
        try:
            check_record(record)
            if type_in(record) in GROWING or is_past(expiry_in(record), now_s):
                return None
            identity = type_in(record).encode() + b"\0" + key_bytes(name_in(record))
        except CrdtkvError:
            return None
        return blake2b(identity, digest_size=16).digest()

    @contextmanager
    def _naming_source(self) -> Iterator[None]:
        try:
            yield
        except ConfigError as error:
            raise ConfigError(f"{self.name}: {error}") from None
        except OSError as error:
            action = "read" if self._spool is None else f"copied to {tempfile.gettempdir()}"
            raise ConfigError(f"{self.name}: cannot be {action}: {error.strerror}") from None
        except sqlite3.Error as error:
            raise ConfigError(f"{self.name}: its keys cannot be listed in a temporary file: {error}") from None


class _Copying(io.RawIOBase):
    """A pipe that leaves a copy of what is read from it."""

    def __init__(self, pipe: io.BufferedReader, copy: io.BufferedRandom) -> None:
        self._pipe = pipe
        self._copy = copy

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        count = self._pipe.readinto(buffer)
        self._copy.write(buffer[:count])
        return count


@contextmanager
def opened(
    file: Path | None, standard_input: io.BufferedReader, record_max: int = LINE_MAX, form: FileFormat = _JSON
) -> Iterator[RecordFile]:
    """Open a file of records; None is standard input.

    Raises:
        ConfigError: it cannot be opened.
    """
    source = str(file or "standard input")
    with ExitStack() as files:
        try:
            stream = files.enter_context(file.open("rb")) if file is not None else standard_input
            spool = None if stream.seekable() else files.enter_context(tempfile.TemporaryFile("w+b"))
        except OSError as error:
            raise ConfigError(f"{source}: cannot be opened: {error.strerror}") from None
        yield files.enter_context(closing(RecordFile(stream, source, record_max, spool, form)))
