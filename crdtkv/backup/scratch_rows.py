"""`ScratchRows`: sorted rows in a temporary file. Unlike RocksDB, SQLite reuses a replaced value's space at once."""

import contextlib
import sqlite3
import tempfile
from collections.abc import Iterable, Iterator

from crdtkv.errors import StorageError
from crdtkv.storage.store import SCAN_BYTES, Row

_CACHE_KIB = 64 * 1024


class ScratchRows:
    """Rows that need not survive the process."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        database.executescript(
            f"PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -{_CACHE_KIB};"
            "CREATE TABLE scratch (key PRIMARY KEY, value)"
        )

    @property
    def size(self) -> int:
        """The bytes of the file, which never shrinks."""
        found = self._database.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size")
        return int(found.fetchone()[0])

    def get(self, key: bytes) -> bytes | None:
        """Return a value, None if there is none."""
        found = self._database.execute("SELECT value FROM scratch WHERE key = ?", (key,)).fetchone()
        return found[0] if found else None

    def put(self, key: bytes, value: bytes) -> None:
        """Add or replace a row."""
        self._database.execute(
            "INSERT INTO scratch VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET value = excluded.value", (key, value)
        )

    def delete(self, key: bytes) -> None:
        """Delete a row; `pages` may go on if it has passed it."""
        self._database.execute("DELETE FROM scratch WHERE key = ?", (key,))

    def pages(self, start: bytes) -> Iterator[list[Row]]:
        """Yield the rows from a key on, as `paged` does."""
        return paged(self._database.execute("SELECT key, value FROM scratch WHERE key >= ? ORDER BY key", (start,)))


def paged(rows: Iterable[Row]) -> Iterator[list[Row]]:
    """Yield sorted rows in pages of about `SCAN_BYTES`. No page is empty, and no key spans two."""
    page, size = list[Row](), 0
    for row in rows:
        if size >= SCAN_BYTES and row[0] != page[-1][0]:
            yield page
            page, size = [], 0
        page.append(row)
        size += len(row[0]) + len(row[1])
    if page:
        yield page


@contextlib.contextmanager
def scratch_rows() -> Iterator[ScratchRows]:
    """Yield an empty set of rows. Raises `StorageError` if they cannot be stored."""
    try:
        with (
            tempfile.TemporaryDirectory(prefix="crdtkv-replay-") as directory,
            contextlib.closing(sqlite3.connect(f"{directory}/rows")) as database,
        ):
            yield ScratchRows(database)
    except* sqlite3.Error as failed:
        raise StorageError(f"{tempfile.gettempdir()}: {failed.exceptions[0]}: set TMPDIR") from None
