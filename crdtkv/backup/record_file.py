"""A file of records (`json_input`), and which of its lines count.

A file has the meaning that importing its lines one after the other would have. So a line that a later one of the same
key replaces is not written at all: a second import of the file then finds no differences, and writes nothing. For types
that only grow every line counts; the same holds for their fields in a map, which are joined.

The file is read twice. The first pass finds invalid lines before anything is written, and keys that occur more than
once; it keeps one bit per key, and the last line of those whose bit was set already.
"""

import io
import json
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from hashlib import blake2b
from pathlib import Path
from typing import IO, NamedTuple

from crdtkv.backup.json_input import LINE_MAX, record_texts
from crdtkv.backup.lifetimes import is_past
from crdtkv.backup.records import GROWING, Record, check_record, expiry_in, name_in, succeeded, type_in
from crdtkv.encoding import strict_json
from crdtkv.errors import ConfigError, CrdtkvError
from crdtkv.ids import key_bytes

_FILTER_BYTES = 32 << 20


class Line(NamedTuple):
    """One record, None if a later one supersedes it, and its place in the input."""

    record: Record | None
    place: str


class RecordFile:
    """An open file of records; `source` is its name in errors. A stream that cannot seek needs a `spool` file."""

    def __init__(
        self, stream: io.BufferedReader, source: str, record_max: int = LINE_MAX, spool: IO[str] | None = None
    ) -> None:
        self._stream = stream
        self._source = source
        self._record_max = record_max
        self._spool = spool
        self._start = stream.tell() if spool is None else 0
        self._now_s = time.time()
        self._last: dict[bytes, int] = {}
        #: The number of records, after `survey`.
        self.count = 0

    def survey(self) -> None:
        """Read the file for the first time.

        Raises:
            ConfigError: it cannot be read, or holds something other than JSON objects.
        """
        bits = bytearray(_FILTER_BYTES)
        with self._naming_source():
            for place, text in record_texts(self._stream, self._record_max):
                self.count += 1
                key = self._key_of(_parsed(place, text))
                if self._spool is not None:
                    self._spool.write(json.dumps([place, text]) + "\n")
                if key is not None:
                    index, bit = divmod(int.from_bytes(key[:8], "big") % (8 * len(bits)), 8)
                    if bits[index] & 1 << bit:
                        self._last[key] = self.count
                    bits[index] |= 1 << bit

    def lines(self) -> Iterator[Line]:
        """Yield every record; call `survey` before."""
        earlier: dict[bytes, Record] = {}  # maps that occur again
        number = 0
        with self._naming_source():
            for number, (place, text) in enumerate(self._again(), 1):
                record = _parsed(place, text)
                key = self._key_of(record) if self._last else None
                if key is None or key not in self._last:
                    yield Line(record, place)
                    continue
                if type_in(record) == "map":
                    record = earlier[key] = succeeded(earlier.get(key), record)
                if number == self._last[key]:
                    earlier.pop(key, None)
                yield Line(record if number == self._last[key] else None, place)
            if number != self.count:
                raise ConfigError(f"changed during the import, from {self.count:,} to {number:,} records")

    def _again(self) -> Iterator[tuple[str, str]]:
        if self._spool is not None:
            self._spool.seek(0)
            return map(json.loads, self._spool)
        self._stream.seek(self._start)
        return record_texts(self._stream, self._record_max)

    def _key_of(self, record: Record) -> bytes | None:
        """Return a hash of the key if only its last record counts; None for a growing, expired or invalid record."""
        try:
            check_record(record)
            if type_in(record) in GROWING or is_past(expiry_in(record), self._now_s):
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
            raise ConfigError(f"{self._source}: {error}") from None
        except OSError as error:
            action = "read" if self._spool is None else f"copied to {tempfile.gettempdir()}"
            raise ConfigError(f"{self._source}: cannot be {action}: {error.strerror}") from None


@contextmanager
def opened(file: Path | None, standard_input: io.BufferedReader, record_max: int = LINE_MAX) -> Iterator[RecordFile]:
    """Open a file of records; None is standard input.

    Raises:
        ConfigError: it cannot be opened.
    """
    source = str(file or "standard input")
    with ExitStack() as files:
        try:
            stream = files.enter_context(file.open("rb")) if file is not None else standard_input
            spool = None if stream.seekable() else files.enter_context(tempfile.TemporaryFile("w+", encoding="ascii"))
        except OSError as error:
            raise ConfigError(f"{source}: cannot be opened: {error.strerror}") from None
        yield RecordFile(stream, source, record_max, spool)


def _parsed(place: str, text: str) -> Record:
    try:
        record = strict_json.loads(text)
    except strict_json.Lossy as error:
        raise ConfigError(f"{place}: unsupported JSON: {error}") from None
    except ValueError as error:
        raise ConfigError(f"{place}: not JSON: {str(error).replace(': line 1 column', ' at column')}") from None
    if not isinstance(record, dict):
        raise ConfigError(f"{place}: a record must be a JSON object, not {text.strip()[:40]!r}")
    return record
