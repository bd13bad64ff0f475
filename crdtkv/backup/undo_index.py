"""`Index`: the entries of keys at up to four times, in a temporary file, so that memory does not grow with them."""

import contextlib
import sqlite3
from collections.abc import Iterable, Iterator

from crdtkv.backup.undo_rules import History
from crdtkv.crdt.entry import Entry
from crdtkv.errors import StorageError
from crdtkv.ids import Key, parse_identity
from crdtkv.ring.token import identity_in, storage_key_of


class Index:
    """Keys are in the order of a backup. An entry is empty if the key had none, and null if it equals the first."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        database.executescript(
            "CREATE TABLE history (key PRIMARY KEY, e0 DEFAULT x'', e1 DEFAULT x'', e2 DEFAULT x'', e3 DEFAULT x'');"
            "CREATE TABLE names (identity, is_saved)"
        )

    def add(self, position: int, entries: Iterable[tuple[bytes, Entry]]) -> None:
        """Store the entries for one position of `History`, beginning with the first."""
        self._database.executemany(
            f"INSERT INTO history (key, e{position}) VALUES (?, ?) "  # noqa: S608
            f"ON CONFLICT (key) DO UPDATE SET e{position} = nullif(excluded.e{position}, e0)",
            ((storage_key_of(identity), entry.to_bytes()) for identity, entry in entries),
        )

    def changed(self) -> Iterator[tuple[Key, History]]:
        """Yield the keys whose entries are not all equal."""
        for stored, *encoded in self._database.execute("SELECT * FROM history WHERE coalesce(e1, e2, e3) IS NOT NULL"):
            key = parse_identity(identity_in(stored))
            whole = [encoded[0] if one is None else one for one in encoded]
            yield key, History(*[Entry.from_bytes(one) if one else Entry.empty(key.type_tag) for one in whole])

    def note(self, identity: bytes, is_saved: bool) -> None:
        """Note that the backup has a key, or that the cluster has."""
        self._database.execute("INSERT INTO names VALUES (?, ?)", (identity, is_saved))

    def unsaved(self) -> Iterator[Key]:
        """Yield the noted keys that only the cluster has."""
        for (identity,) in self._database.execute("SELECT identity FROM names GROUP BY 1 HAVING NOT max(is_saved)"):
            yield parse_identity(identity)


@contextlib.contextmanager
def temporary_index() -> Iterator[Index]:
    """Yield an empty index. Raises `StorageError` if it cannot be stored."""
    try:
        with contextlib.closing(sqlite3.connect("")) as database:
            yield Index(database)
    except* sqlite3.Error as failed:
        raise StorageError(f"the list of keys cannot be stored ({failed.exceptions[0]}): set TMPDIR") from None
