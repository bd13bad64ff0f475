"""`Undelete`: brings deleted keys back from a backup, as new writes, since a merge would lose to the deletion.

What happens to a key depends on what it holds now:

| now | outcome |
|---|---|
| nothing | `written` |
| a part of the backup's content, all of it written since | `written`: an interrupted run left it so |
| the backup's content | `unchanged` |
| anything else | `kept`, or `overwritten` on request |

A *rollback* overwrites, also grow-only values, and then `removed` counts the keys that the backup does not show.

The expiry of a whole key can be set only after its content is written, so an interrupted run may have left it out.

A dry run makes the same decisions, and writes nothing.
"""

import contextlib
import sqlite3
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial

from crdtkv.client.client import Client
from crdtkv.client.expiring import cutoff_s_of, has_key_expiry
from crdtkv.client.for_each import for_each
from crdtkv.client.values import shown_key
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.errors import CrdtkvError, StorageError
from crdtkv.ids import Key, identity_of, parse_identity
from crdtkv.transfer import cluster_time
from crdtkv.transfer.importing import WORKERS, Retries
from crdtkv.transfer.lifetimes import Expiry, earliest, is_same
from crdtkv.transfer.record_writer import write_record
from crdtkv.transfer.records import (
    CUTOFF,
    Record,
    expiry_in,
    fields_in,
    name_in,
    parts_in,
    record_of,
    scores_in,
    type_in,
    with_cutoff,
)
from crdtkv.transfer.tally import Tally

NAMED_KEYS = 10
_Parts = dict[tuple[object, ...], tuple[object, Expiry]]


class Undelete:
    """One run. `by_type` counts the outcomes of each type, and `examples` has the first keys of each outcome."""

    def __init__(self, client: Client, tally: Tally, is_dry: bool, overwrites: bool = False) -> None:
        self._client = client
        self._tally = tally
        self._is_dry = is_dry
        self._overwrites = overwrites
        self._replaces = False
        self._retries = Retries()
        self.by_type: dict[str, Counter[str]] = {}
        self.examples: dict[str, list[bytes]] = {}

    async def run(self, entries: Iterable[tuple[bytes, Entry]]) -> None:
        """Handle the entries of a backup. After cancellation some keys may be partly written; a new run ends them."""
        keyed = ((parse_identity(identity), entry) for identity, entry in entries)
        await for_each(keyed, lambda found: self._count(found[0], partial(self._undelete, *found)), WORKERS)

    async def roll_back(self, entries: Iterable[tuple[bytes, Entry]], bucket: str, prefix: bytes) -> None:
        """Make the keys of a bucket with a prefix equal to those of a backup. Raises the errors of a scan."""
        self._overwrites = self._replaces = True
        with _temporary_index() as index:

            def noted() -> Iterator[tuple[bytes, Entry]]:
                for identity, entry in entries:
                    if not cluster_time.visible(entry).is_tombstone:
                        index.execute("INSERT INTO shown VALUES (?)", (identity,))
                    yield identity, entry

            await self.run(noted())
            async for name, entry in self._client.bucket(bucket).keys_of(None).scan(prefix):
                if entry.exists and entry.state is not None and (entry.state.type_tag != "bcounter" or entry.value):
                    index.execute("INSERT INTO present VALUES (?)", (identity_of(bucket, entry.state.type_tag, name),))
            newer = (
                parse_identity(row[0]) for row in index.execute("SELECT * FROM present EXCEPT SELECT * FROM shown")
            )
            await for_each(newer, lambda key: self._count(key, partial(self._remove, key)), WORKERS)

    async def _count(self, key: Key, act: Callable[[], Awaitable[str]]) -> None:
        try:
            outcome = await self._retries.run(act)
        except CrdtkvError as error:
            self._tally.fail(repr(key), error)
            return
        self._tally.count(outcome)
        self.by_type.setdefault(key.type_tag, Counter())[outcome] += 1
        examples = self.examples.setdefault(outcome, [])
        if len(examples) < NAMED_KEYS:
            examples.append(key.key)

    async def _remove(self, key: Key) -> str:
        bucket, name = self._client.bucket(key.bucket), shown_key(key.key)
        if key.type_tag == "bcounter":  # it cannot be deleted, and one that was never written reads 0 too
            await write_record(
                bucket, {"key_hex": key.key.hex(), "type": key.type_tag, "value": 0}, is_dry=self._is_dry
            )
        elif not self._is_dry:
            await bucket.of_type(key.type_tag, name).delete()
        return "removed"

    async def _undelete(self, key: Key, stored: Entry) -> str:
        saved = cluster_time.visible(stored)
        if saved.is_tombstone:
            return "expired"
        bucket, name = self._client.bucket(key.bucket), shown_key(key.key)
        record = with_cutoff(record_of(name, saved.state, saved.expiries), stored)
        handle = bucket.of_type(key.type_tag, name)
        present = await handle.entry()
        outcome = "written"
        if present.exists and present.state is not None:
            now, then = _parts(record_of(name, present.state, present.expiries)), _parts(record)
            cutoff = expiry_in(record, CUTOFF) if has_key_expiry(handle) else None
            lacks_cutoff = cutoff is not None and await cutoff_s_of(handle, present) is None
            if lacks_cutoff:
                now = {path: (content, earliest(expiry, cutoff)) for path, (content, expiry) in now.items()}
            is_part = all(
                path in then and _is_begun(content, then[path][0]) and is_same(expiry, then[path][1])
                for path, (content, expiry) in now.items()
            )
            if is_part and not lacks_cutoff and _contents(now) == _contents(then):
                return "unchanged"
            if not is_part or _shows_any_of(present.state, stored):
                outcome = "overwritten" if self._overwrites else "kept"
        elif key.type_tag == "bcounter" and not record["value"]:
            return "unchanged"  # one that was never written reads 0 too
        if outcome == "kept" or self._is_dry:
            return outcome
        result = await write_record(bucket, record, present=present, replaces=self._replaces)
        return outcome if result == "written" else result


@contextlib.contextmanager
def _temporary_index() -> Iterator[sqlite3.Connection]:
    """Yield two tables of identities on disk."""
    try:
        with contextlib.closing(sqlite3.connect("")) as index:
            index.executescript("CREATE TABLE shown (identity); CREATE TABLE present (identity)")
            yield index
    except* sqlite3.Error as failed:
        raise StorageError(f"the list of keys cannot be stored ({failed.exceptions[0]}): set TMPDIR") from None


def _shows_any_of(state: CausalState, stored: Entry) -> bool:
    """Return whether a write of the backup is visible in a state; counters also keep the dots of deleted ones."""
    newer = state.without(frozenset(dot for dot in state.dots() if dot in stored.context))
    return newer.is_empty or _parts(record_of("", newer)) != _parts(record_of("", state))


def _is_begun(content: object, wanted: object) -> bool:
    """Return whether a part is as wanted, or after the first of the two writes of a very large score."""
    return content == wanted or (type(wanted) is int and content == max(-MAX_WHOLE, min(wanted, MAX_WHOLE)))


def _contents(parts: _Parts) -> dict[tuple[object, ...], object]:
    return {path: content for path, (content, _) in parts.items()}


def _parts(record: Record, path: tuple[object, ...] = (), limit: Expiry = None) -> _Parts:
    """Return the content and the expiry of each separately written part of a record, by its path."""
    expiry, kind = earliest(expiry_in(record), limit), type_in(record)
    if kind == "map":
        inner = [_parts(one, (*path, type_in(one), name_in(one, "field")), expiry) for one in fields_in(record)]
        return {place: part for parts in inner for place, part in parts.items()}
    if kind in ("register", "lww", "set", "rwset", "gset", "board"):
        scores = scores_in(record) if kind == "board" else {}
        return {(*path, part): (scores.get(part), own) for part, own in parts_in(record, expiry).items()}
    return {path: (record.get("sketch", record["value"]), expiry)}
