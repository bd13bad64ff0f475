"""`PatchingStore`: a store in which a small change of a large entry is a small write.

A large entry has a *base* row with its bytes as they once were, and numbered *patches* (`patch_format`), one for each
write since. A reader sees one value, exactly the bytes that were written last: only this class handles patches, and its
callers get and scan as in any store. When the patches are as large as the base, or as many as a read should have to
apply, the next write makes a new base and drops them, in the same commit. So a change writes about its own size, and
the disk holds at most about twice the value.

Invariants: base and patches change only here. Patches are written in the order of their numbers, each in the commit it
belongs to, so a crash, which leaves a prefix of the commits, leaves a complete earlier value. A base row begins with a
mark that no entry begins with and a digest of its bytes, and each patch with that digest: a patch of another base is
damage, never applied. Rows without the mark are plain entries: those of `put_plain`, and of earlier versions.

The content on disk is known in pieces, which it shares with the entries in memory, only for entries that were written
here lately. Any other entry gets a new base first.
"""

from collections import OrderedDict
from collections.abc import Callable, Sequence

from crdtkv.errors import DamagedStore
from crdtkv.hashing import digest_of
from crdtkv.storage import patch_format, rows
from crdtkv.storage.gauge import Gauge, NeverBlocks
from crdtkv.storage.read_ahead import KEPT_BYTES, ReadAhead
from crdtkv.storage.remnants import Remnants
from crdtkv.storage.store import SCAN_BYTES, Reached, Row, Store, is_whole

#: The first byte of a base row; an entry is a CBOR array and never begins with it.
MARK = b"\0"
TAG_BYTES = 8
_HEAD_BYTES = len(MARK) + TAG_BYTES

PATCHES_MAX = 256
FOLDED_MAX = 16
#: The most bytes of entries on disk that are kept in memory in pieces.
KNOWN_BYTES = 64 * 1024 * 1024
#: How much longer than a page of background work one may be that a client or a peer waits for.
WAITED_FOR = 8
_UNLIMITED = 1 << 62


def read_warming_patches(read: Callable[[list[bytes]], list[bytes | None]], wanted: list[bytes]) -> list[bytes | None]:
    """Return the values of rows. Also read the patches of base rows among them, which leaves those in the caches."""
    values = read(wanted)
    patched = [
        rows.storage_key_in(row)
        for row, value in zip(wanted, values, strict=True)
        if rows.is_data(row) and value is not None and value[:1] == MARK
    ]
    first = 1
    while patched and first <= PATCHES_MAX:
        found = read([rows.patch_row(key, number) for key in patched for number in range(first, 2 * first)])
        patched = [key for key, last in zip(patched, found[first - 1 :: first], strict=True) if last is not None]
        first *= 2
    return values


class _OnDisk:
    """The value that a base and its patches represent, and the number and size of the patches."""

    __slots__ = ("base_bytes", "count", "patch_bytes", "pieces", "size", "tag")

    def __init__(self, tag: bytes, pieces: Sequence[bytes], size: int) -> None:
        self.tag = tag
        self.pieces = pieces
        self.size = self.base_bytes = size
        self.count = 0
        self.patch_bytes = 0


class PatchingStore:
    """A `Store` on top of another one; entries of more than `large_bytes` are patched.

    All writes of a node pass through it, so it also keeps the rows that were read `ahead` current.
    """

    def __init__(
        self,
        store: Store,
        large_bytes: int,
        gauge: Gauge | None = None,
        known_bytes_max: int = KNOWN_BYTES,
        ahead_bytes_max: int = KEPT_BYTES,
    ) -> None:
        self.gauge: Gauge = gauge or NeverBlocks()
        self._store = store
        self._large_bytes = large_bytes
        self._known: OrderedDict[bytes, _OnDisk] = OrderedDict()
        self._known_bytes = 0
        self._known_bytes_max = known_bytes_max
        self.ahead = ReadAhead(ahead_bytes_max)
        self.remnants = Remnants(store)

    def put_entry(self, storage_key: bytes, pieces: Sequence[bytes], size: int, was_large: bool) -> None:
        """Buffer a write of an entry, given in pieces of `size` bytes together.

        `was_large` says whether there may be patches of the entry it replaces.
        """
        if size <= self._large_bytes:
            self.put_plain(storage_key, b"".join(pieces), was_large)
            return
        known = self._forget(storage_key)
        self.ahead.written(rows.data_row(storage_key))
        if known is None or not self._patch(storage_key, known, pieces, size):
            known = self._write_base(storage_key, b"".join(pieces), pieces)
        self._known[storage_key] = known
        self._known_bytes += size
        while self._known_bytes > self._known_bytes_max and len(self._known) > 1:
            self._forget(next(iter(self._known)))

    def put_plain(self, storage_key: bytes, entry: bytes, was_large: bool) -> None:
        """As `put_entry`, for an entry of any size that is not worth patching."""
        if self._forget(storage_key) is not None or was_large:
            self._drop_patches(storage_key)
        self.put(rows.data_row(storage_key), entry)

    def fold(self, start: bytes) -> tuple[bytes | None, int]:
        """Rewrite a page of patched entries whole, from a row of patches on: their rows have what was removed since.

        Return where to continue, None at the end, and the bytes that were written.
        """
        size = 0
        for _ in range(self.gauge.page_rows(FOLDED_MAX)):
            found = self._store.scan_keys(start, rows.PATCH_RANGE[1], 1)
            if not found:
                return None, size
            storage_key = rows.patched_in(found[0])
            entry = self.get(rows.data_row(storage_key))
            if entry is None:
                raise DamagedStore("a patch belongs to no stored entry")
            self.put_plain(storage_key, entry, True)
            start, size = rows.patches_of(storage_key)[1], size + len(entry)
            if size >= SCAN_BYTES:
                break
        return start, size

    def forget_known(self) -> None:
        """Drop the cached content of the disk."""
        self._known = OrderedDict()
        self._known_bytes = 0
        self.ahead.distrust()

    def get(self, row: bytes) -> bytes | None:
        """Return a value, buffered or committed, None if there is none."""
        value = self._stored(row)
        return value if value is None or value[:1] != MARK else self._whole(row, value)

    def get_entry(self, storage_key: bytes) -> tuple[bytes | None, bool]:
        """Return the entry of a key, and whether it is stored as a base, which may have patches."""
        row = rows.data_row(storage_key)
        value = self._stored(row)
        return (value, False) if value is None or value[:1] != MARK else (self._whole(row, value), True)

    def scan(self, start: bytes, stop: bytes, limit: int, limit_bytes: int = SCAN_BYTES) -> list[Row]:
        """Return rows with `start <= row < stop` in order, up to one of the limits, buffered writes included."""
        found: list[Row] = []
        size = 0
        while True:
            wanted = limit - len(found)
            raw = self._store.scan(start, stop, wanted, limit_bytes)
            if not found and MARK not in [value[:1] for _, value in raw]:
                return raw
            for row, value in raw:
                whole = self._whole(row, value)
                found.append((row, whole))
                size += len(whole)
                if size >= limit_bytes:
                    return found
            # The inner scan may have stopped at its byte limit before this one has reached its own.
            if is_whole(raw, wanted, limit_bytes) or len(found) == limit:
                return found
            start = raw[-1][0] + b"\0"

    def scan_unpatched(self, start: bytes, stop: bytes, limit: int) -> list[Row]:
        """As `scan`, but return base rows as they are stored."""
        return self._store.scan(start, stop, limit)

    def delete_unpatched(self, row: bytes, size: int) -> None:
        """Buffer the deletion of an entry of this size that is known to be no base row."""
        self.remnants.size_bytes += size
        self.remnants.are_new = True
        if self.ahead.slots:
            self.ahead.written(row)
        self._store.delete(row)

    def scan_keys(self, start: bytes, stop: bytes, limit: int, reverse: bool = False) -> list[bytes]:
        """See `Store.scan_keys`."""
        return self._store.scan_keys(start, stop, limit, reverse)

    def first_above(self, start: bytes, stop: bytes, bound: bytes, limit: int, reverse: bool) -> Reached:
        """See `Store.first_above`; not for the rows of entries."""
        return self._store.first_above(start, stop, bound, limit, reverse)

    def put(self, row: bytes, value: bytes) -> None:
        """Buffer a write; for entries use `put_entry`."""
        if self.ahead.slots:
            self.ahead.written(row)
        self._store.put(row, value)

    def delete(self, row: bytes) -> None:
        """Buffer a deletion; for an entry, also of its patches."""
        self._delete(row, (self._stored(row) or b"") if rows.is_data(row) else b"")

    def pop_entry(self, storage_key: bytes) -> bytes:
        """Buffer the deletion of an entry that exists, and return it; this reads it only once."""
        row = rows.data_row(storage_key)
        value = self._stored(row)
        assert value is not None, "the entry exists"
        entry = self._whole(row, value)
        self._delete(row, value)
        return entry

    def _delete(self, row: bytes, value: bytes) -> None:
        self.remnants.size_bytes += len(value)
        self.remnants.are_new = self.remnants.are_new or rows.may_hold_values(row)
        if value[:1] == MARK:
            storage_key = rows.storage_key_in(row)
            self._forget(storage_key)
            self._drop_patches(storage_key)
        if self.ahead.slots:
            self.ahead.written(row)
        self._store.delete(row)

    @property
    def has_writes(self) -> bool:
        """Whether any write is buffered."""
        return self._store.has_writes

    def commit(self) -> None:
        """Write the buffer as one atomic batch, not durable yet."""
        self._store.commit()

    def sync(self) -> None:
        """Make all commits so far durable."""
        self._store.sync()

    def close(self) -> None:
        """Release the disk; buffered writes are dropped."""
        self._store.close()

    def _stored(self, row: bytes) -> bytes | None:
        slot = self.ahead.current(row) if self.ahead.slots else None
        return self._store.get(row) if slot is None else slot.value

    def _patch(self, storage_key: bytes, known: _OnDisk, pieces: Sequence[bytes], size: int) -> bool:
        """Write the patch from the value on disk to this one; return False if a new base is due."""
        if known.count == PATCHES_MAX:
            return False
        patch = patch_format.encoded(patch_format.differences(known.pieces, pieces), known.size, size)
        known.patch_bytes += len(patch)
        if known.patch_bytes > known.base_bytes:
            return False
        known.count += 1
        known.pieces, known.size = pieces, size
        self._store.put(rows.patch_row(storage_key, known.count), known.tag + patch)
        return True

    def _write_base(self, storage_key: bytes, entry: bytes, pieces: Sequence[bytes]) -> _OnDisk:
        self._drop_patches(storage_key)
        tag = digest_of(storage_key, entry)[:TAG_BYTES]
        self._store.put(rows.data_row(storage_key), MARK + tag + entry)
        return _OnDisk(tag, pieces, len(entry))

    def _whole(self, row: bytes, value: bytes) -> bytes:
        """Return the value of a row, with its patches applied.

        Raises:
            DamagedStore: a patch is missing, or belongs to another base.
        """
        if not rows.is_data(row) or value[:1] != MARK:
            return value
        storage_key, tag = rows.storage_key_in(row), value[len(MARK) : _HEAD_BYTES]
        written = self._patches_of(storage_key)
        if not written:
            return value[_HEAD_BYTES:]
        for number, (patch_row, patch) in enumerate(written, 1):
            if patch_row != rows.patch_row(storage_key, number) or patch[:TAG_BYTES] != tag:
                raise DamagedStore("a patch of a stored entry is missing, or belongs to another one")
        return patch_format.patched(value[_HEAD_BYTES:], [patch[TAG_BYTES:] for _, patch in written])

    def _patches_of(self, storage_key: bytes) -> list[Row]:
        # Most entries have no patches, and a Bloom filter answers a get, but not a scan. The second get finds a gap.
        get = self._store.get
        if get(rows.patch_row(storage_key, 1)) is None and get(rows.patch_row(storage_key, 2)) is None:
            return []
        return self._store.scan(*rows.patches_of(storage_key), PATCHES_MAX + 1, _UNLIMITED)

    def _drop_patches(self, storage_key: bytes) -> None:
        for row, _ in self._patches_of(storage_key):
            self._store.delete(row)

    def _forget(self, storage_key: bytes) -> _OnDisk | None:
        known = self._known.pop(storage_key, None)
        if known is not None:
            self._known_bytes -= known.size
        return known


def page_rows(store: Store, limit: int) -> int:
    """Return the limit for one of many scans of a node's entries: lower while the disk is slow."""
    return store.gauge.page_rows(limit) if isinstance(store, PatchingStore) else limit


def waited_for_rows(store: Store, limit: int) -> int:
    """As `page_rows`, for longer pages: a client or a peer waits for them, and each costs a round trip."""
    return min(limit, WAITED_FOR * page_rows(store, limit))
