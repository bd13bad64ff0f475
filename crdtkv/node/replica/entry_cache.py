"""`EntryCache`: what is known of recently used entries, which saves a disk read, parsing and hashing.

RocksDB caches blocks, but a lookup through its binding and the parsing of the result cost more than everything else a
replica does with a write (`benchmarks/core_path.py`). The only code that changes entries writes through the cache, so
it never holds an entry that the store does not. It is bounded by bytes; the entries that came first are evicted first,
many at a time: the search for the first key of a `dict` passes all keys that were removed before it. An entry that was
used again gets a second chance, so that a stream of cold keys does not push out the hot ones.
"""

from itertools import islice
from typing import Final

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.crdt.entry import Entry

#: The memory of an entry beyond its bytes: objects, dictionaries, the key.
OVERHEAD_BYTES: Final = 1_000


class Held:
    """What a node stores under a key, or that it stores nothing (`size` is 0).

    `digest` is that of the Merkle tree, 0 for a large entry. `encoded` are the bytes, None if they are made of `entry`
    on demand. `is_noted` says whether there is a note of a tombstone. Digest and note are known if `is_examined`: reads
    do without them. `entry` is None until somebody needs it.
    """

    __slots__ = ("digest", "encoded", "entry", "is_examined", "is_noted", "is_used", "may_be_patched", "size")

    def __init__(
        self,
        size: int,
        digest: int,
        encoded: bytes | None,
        is_noted: bool,
        entry: Entry | None,
        is_examined: bool = True,
    ) -> None:
        self.size = size
        self.digest = digest
        self.encoded = encoded
        self.is_noted = is_noted
        self.entry = entry
        self.is_examined = is_examined
        self.is_used = False
        #: Whether the store may hold it as a base with patches.
        self.may_be_patched = False

    @property
    def context(self) -> CausalContext:
        """The operations that the entry has seen; `StoredEntries.get` must have parsed it."""
        return self.entry.context if self.entry is not None else EMPTY


#: Nothing is stored.
NOTHING: Final = Held(0, 0, None, False, None)


class EntryCache:
    """What is stored, by storage key."""

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._bytes = 0
        self._held: dict[bytes, Held] = {}

    def get(self, storage_key: bytes) -> Held | None:
        """Return what is known of a key, None if nothing is known here."""
        held = self._held.get(storage_key)
        if held is not None:
            held.is_used = True
        return held

    def has(self, storage_key: bytes) -> bool:
        """Return whether a key is cached; this does not count as a use."""
        return storage_key in self._held

    def discard(self, storage_key: bytes) -> None:
        """Forget a key."""
        held = self._held.pop(storage_key, None)
        if held is not None:
            self._bytes -= OVERHEAD_BYTES + held.size

    def clear(self) -> None:
        """Drop all entries."""
        self._held.clear()
        self._bytes = 0

    def put(self, storage_key: bytes, held: Held) -> None:
        """Put what is stored under a key now."""
        before = self._held.get(storage_key)
        if before is None:
            self._bytes += OVERHEAD_BYTES + held.size
        else:
            self._bytes += held.size - before.size
        self._held[storage_key] = held
        if self._bytes > self._max_bytes:
            self._evict()

    def _evict(self) -> None:
        """Drop the unused entries among the oldest sixteenth, and go on if that is not enough."""
        while self._bytes > self._max_bytes and self._held:
            for storage_key in [*islice(self._held, len(self._held) // 16 + 1)]:
                held = self._held.pop(storage_key)
                if held.is_used:
                    held.is_used = False
                    self._held[storage_key] = held
                else:
                    self._bytes -= OVERHEAD_BYTES + held.size
