"""`Index`: the entries of keys at up to four times, in a temporary file, so that memory does not grow with them."""

import contextlib
import sqlite3
from collections.abc import Callable, Iterable, Iterator

from crdtkv.backup.undo_content import Place, content_at
from crdtkv.backup.undo_rules import History, is_deleted_again
from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.version_vector import VersionVector
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.errors import StorageError
from crdtkv.ids import Key, parse_identity
from crdtkv.ring.token import identity_in, storage_key_of
from crdtkv.transfer import cluster_time

#: The cache of `add_later` is emptied once the entries in it have this size; parsed, they take many times as much.
_CACHED_BYTES = 1 << 20


class Index:
    """Keys are in the order of a backup. An entry is empty if the key had none, and null if it equals the first."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        database.executescript(
            "CREATE TABLE history (key PRIMARY KEY, e0 DEFAULT x'', e1 DEFAULT x'', e2 DEFAULT x'', e3 DEFAULT x'');"
            "CREATE TABLE rewritten (key, path, member, PRIMARY KEY (key, path, member));"
            "CREATE TABLE later (key, actor, counter, PRIMARY KEY (key, actor));"
            "CREATE TABLE names (identity, is_saved)"
        )

    def add(self, position: int, entries: Iterable[tuple[bytes, Entry]]) -> None:
        """Store the entries for one position of `History`, beginning with the first."""
        self._database.executemany(
            f"INSERT INTO history (key, e{position}) VALUES (?, ?) "  # noqa: S608
            f"ON CONFLICT (key) DO UPDATE SET e{position} = nullif(excluded.e{position}, e0)",
            ((storage_key_of(identity), entry.to_bytes()) for identity, entry in entries),
        )

    def tell_keys(self, tell: Callable[[bytes], None]) -> None:
        """Pass on the identity of each key that has an entry so far."""
        for (stored,) in self._database.execute("SELECT key FROM history"):
            tell(identity_in(stored))

    def add_later(self, entries: Iterable[tuple[bytes, bytes]]) -> None:
        """Find `History.rewritten` and `later` in the identities and entries of all changes after the window."""
        cached: dict[bytes, tuple[set[Place], Entry | None]] = {}
        size = 0
        for identity, encoded in entries:
            key = storage_key_of(identity)
            if key not in cached:
                if size >= _CACHED_BYTES:
                    cached, size = {}, 0
                removed, end = cached[key] = self._removed_in(key)
                size += len(key) + sum(8 + len(place.member) for place in removed) + (end.size if end else 0)
            removed, end = cached[key]
            if not removed or end is None:
                continue
            later = Entry.from_bytes(encoded)
            self._database.executemany(
                "INSERT INTO later VALUES (?, ?, ?) "
                "ON CONFLICT (key, actor) DO UPDATE SET counter = max(counter, excluded.counter)",
                [(key, actor, later.context.highest(actor)) for actor in later.context.actors()],
            )
            for place in _rewritten_by(later, removed, end):
                removed.discard(place)
                row = key, cbor.encode([*place.path]), place.member
                self._database.execute("INSERT OR IGNORE INTO rewritten VALUES (?, ?, ?)", row)

    def changed(self) -> Iterator[tuple[Key, History]]:
        """Yield the keys whose entries are not all equal."""
        for stored, *encoded in self._database.execute("SELECT * FROM history WHERE coalesce(e1, e2, e3) IS NOT NULL"):
            key = parse_identity(identity_in(stored))
            whole = [encoded[0] if one is None else one for one in encoded]
            e0, e1, e2, e3 = [Entry.from_bytes(one) if one else Entry.empty(key.type_tag) for one in whole]
            rows = self._database.execute("SELECT path, member FROM rewritten WHERE key = ?", (stored,))
            rewritten = frozenset(Place(tuple(cbor.decode(path)), member) for path, member in rows)
            counters = dict(self._database.execute("SELECT actor, counter FROM later WHERE key = ?", (stored,)))
            yield key, History(e0, e1, e2, e3, rewritten, CausalContext(VersionVector(counters)))

    def _removed_in(self, key: bytes) -> tuple[set[Place], Entry | None]:
        """Return the parts of a key that the window has removed or that have expired, and its entry at the end."""
        row = self._database.execute("SELECT e0, e2 FROM history WHERE key = ?", (key,)).fetchone()
        if row is None or not row[0] or row[1] is None:
            return set(), None
        start = Entry.from_bytes(row[0])
        end = Entry.from_bytes(row[1]) if row[1] else Entry.empty(start.type_tag)
        removed = content_at(start, 0).parts.keys() - content_at(end, cluster_time.now_s()).parts.keys()
        return removed, end if removed else None

    def note(self, identity: bytes, is_saved: bool) -> None:
        """Note that the backup has a key, or that the cluster has."""
        self._database.execute("INSERT INTO names VALUES (?, ?)", (identity, is_saved))

    def unsaved(self) -> Iterator[Key]:
        """Yield the noted keys that only the cluster has."""
        for (identity,) in self._database.execute("SELECT identity FROM names GROUP BY 1 HAVING NOT max(is_saved)"):
            yield parse_identity(identity)


def _rewritten_by(later: Entry, removed: set[Place], end: Entry) -> list[Place]:
    if later.is_tombstone and is_deleted_again(end, later.context):
        return [Place()]
    return [
        place
        for place, part in content_at(later, 0).parts.items()
        if place in removed and any(not isinstance(dot, Dot) or dot not in end.context for dot in part.writes)
    ]


@contextlib.contextmanager
def temporary_index() -> Iterator[Index]:
    """Yield an empty index. Raises `StorageError` if it cannot be stored."""
    try:
        with contextlib.closing(sqlite3.connect("")) as database:
            yield Index(database)
    except* sqlite3.Error as failed:
        raise StorageError(f"the list of keys cannot be stored ({failed.exceptions[0]}): set TMPDIR") from None
