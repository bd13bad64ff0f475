"""`EntryCache`: what is known of recently used entries, which saves a disk read, parsing and hashing.

RocksDB caches blocks, but a lookup through its binding and the parsing of the result cost more than everything else a
replica does with a write (`benchmarks/core_path.py`). The only code that changes entries writes through the cache, so
it never holds an entry that the store does not. It is bounded by bytes; the entries that came first are evicted first,
many at a time: the search for the first key of a `dict` passes all keys that were removed before it. An entry that was
used again gets a second chance, so that a stream of cold keys does not push out the hot ones.

A collection grows tenfold as its parts are parsed, so it is weighed after each use. A full cache first packs the
collections that were used longest ago, and keeps the outline of one that it evicts (`crdt.packing`). Only the parsed
parts of the collection that was used last are not counted.
"""

from collections import OrderedDict
from itertools import islice
from typing import Final

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.packing import COLLECTION_HEADS, FORMS, Outline, is_in_chunks, loaded, memory_of, packed

#: The memory of an entry beyond its bytes: objects, dictionaries, the key.
OVERHEAD_BYTES: Final = 1_000
#: A collection of up to this size counts like any other entry.
TINY_BYTES: Final = 200
#: In a full cache, parsed parts and outlines may take these shares.
PARSED_PERCENT: Final = 20
OUTLINES_PERCENT: Final = 30


class Held:
    """What a node stores under a key, or that it stores nothing (`size` is 0).

    `digest` is that of the Merkle tree, 0 for a large entry. `encoded` are the bytes, None if they are made of `entry`
    on demand. `is_noted` says whether there is a note of a tombstone. Digest and note are known if `is_examined`: reads
    do without them. `entry` is None until somebody needs it.
    """

    __slots__ = (
        "digest", "encoded", "entry", "is_collection", "is_examined", "is_noted", "is_used", "may_be_patched", "size",
        "weight",
    )  # fmt: skip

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
        #: Its memory, without the parsed parts of a collection.
        self.weight = OVERHEAD_BYTES + size
        self.is_collection = size > TINY_BYTES and (
            (encoded or b"").startswith(COLLECTION_HEADS) if entry is None else entry.type_tag in FORMS
        )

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
        #: The collection that was used last, and the memory of the parsed parts of the others.
        self._in_use = b""
        self._parsed: OrderedDict[bytes, int] = OrderedDict()
        self._parsed_bytes = 0
        self._outlines: OrderedDict[bytes, Outline] = OrderedDict()
        self._outline_bytes = 0

    def get(self, storage_key: bytes) -> Held | None:
        """Return what is known of a key, None if nothing is known here."""
        held = self._held.get(storage_key)
        if held is not None:
            held.is_used = True
            if held.is_collection and storage_key != self._in_use:
                self._use(storage_key)
                self._make_room()
        return held

    def restored(self, storage_key: bytes, encoded: bytes) -> Entry:
        """Return the entry of a collection that was read from the store, packed."""
        outline = self._take_outline(storage_key)
        return (None if outline is None else outline.filled(encoded)) or loaded(encoded)

    def has(self, storage_key: bytes) -> bool:
        """Return whether a key is cached; this does not count as a use."""
        return storage_key in self._held

    def discard(self, storage_key: bytes) -> None:
        """Forget a key."""
        held = self._held.pop(storage_key, None)
        if held is not None:
            self._bytes -= held.weight
            self._take_parsed(storage_key)
        self._take_outline(storage_key)

    def clear(self) -> None:
        """Drop all entries."""
        self._held.clear()
        self._parsed, self._outlines = OrderedDict(), OrderedDict()
        self._bytes = self._parsed_bytes = self._outline_bytes = 0

    def put(self, storage_key: bytes, held: Held) -> None:
        """Put what is stored under a key now."""
        before = self._held.get(storage_key)
        self._bytes += held.weight if before is None else held.weight - before.weight
        self._held[storage_key] = held
        if held.is_collection and storage_key != self._in_use:
            self._use(storage_key)
        if self._bytes > self._max_bytes:
            self._make_room()

    def _use(self, storage_key: bytes) -> None:
        """Begin to use a collection, and weigh the one before it."""
        self._take_parsed(storage_key)
        held = self._held.get(self._in_use)
        if held is not None and held.is_collection and held.entry is not None:
            size = self._parsed[self._in_use] = self._weigh(held, held.entry)
            self._parsed_bytes += size
            self._bytes += size
        self._in_use = storage_key

    def _weigh(self, held: Held, entry: Entry) -> int:
        """Update the weight of a collection; return the memory of its parsed parts."""
        results, parsed = memory_of(entry)
        weight = OVERHEAD_BYTES + held.size + results
        self._bytes += weight - held.weight
        held.weight = weight
        return parsed

    def _make_room(self) -> None:
        while self._bytes > self._max_bytes and self._held:
            if 100 * self._parsed_bytes > PARSED_PERCENT * self._max_bytes:
                self._pack(next(iter(self._parsed)))
            else:
                self._evict()

    def _pack(self, storage_key: bytes) -> None:
        self._take_parsed(storage_key)
        held = self._held.get(storage_key)
        if held is not None and held.is_collection and held.entry is not None:
            held.entry = packed(held.entry)
            self._weigh(held, held.entry)

    def _evict(self) -> None:
        """Drop the unused entries among the oldest sixteenth. Outlines take time, so make no more than necessary."""
        for storage_key in [*islice(self._held, len(self._held) // 16 + 1)]:
            held = self._held.pop(storage_key)
            if held.is_used:
                held.is_used = False
                self._held[storage_key] = held
                continue
            self._bytes -= held.weight
            if held.is_collection:
                self._take_parsed(storage_key)
                if held.entry is not None and is_in_chunks(held.entry):
                    self._keep_outline(storage_key, Outline(held.entry))
                    if self._bytes <= self._max_bytes:
                        return

    def _keep_outline(self, storage_key: bytes, outline: Outline) -> None:
        self._take_outline(storage_key)
        self._outlines[storage_key] = outline
        self._outline_bytes += OVERHEAD_BYTES + outline.memory_bytes
        self._bytes += OVERHEAD_BYTES + outline.memory_bytes
        while 100 * self._outline_bytes > OUTLINES_PERCENT * self._max_bytes:
            self._take_outline(next(iter(self._outlines)))

    def _take_outline(self, storage_key: bytes) -> Outline | None:
        outline = self._outlines.pop(storage_key, None)
        if outline is not None:
            self._outline_bytes -= OVERHEAD_BYTES + outline.memory_bytes
            self._bytes -= OVERHEAD_BYTES + outline.memory_bytes
        return outline

    def _take_parsed(self, storage_key: bytes) -> None:
        size = self._parsed.pop(storage_key, 0)
        self._parsed_bytes -= size
        self._bytes -= size
