"""`Segments`: the level of a Merkle tree below its leaves, which grows with the shard.

The *position* of a key is the 24 bits of its token that follow those of the partition. The first 8 select its leaf, and
the next `depth` its segment within the leaf. A segment is the xor of the lower 64 bits of its entries' digests, so
trees of different depths can be compared: the xor of two neighbors is their segment one level up.

Segments are kept in *pages*, which are the unit of storage and exist only once an entry has been added to them.
"""

from array import array
from functools import reduce
from operator import xor
from typing import Final

from crdtkv.ring.token import TOKEN_BITS, TOKEN_BYTES, partition_start

POSITION_BITS: Final = 24
POSITIONS: Final = 1 << POSITION_BITS
#: The bits of a position below those of the leaf, and the number of positions in a leaf.
DEPTH_MAX: Final = 16
LEAF_WIDTH: Final = 1 << DEPTH_MAX
SEGMENT_BYTES: Final = 8
PAGE_BITS: Final = 9
PAGE_SEGMENTS: Final = 1 << PAGE_BITS
SEGMENT_MASK: Final = (1 << 64) - 1


class Segments:
    """The segments of one tree, `2 ** depth` per leaf; at depth 0 there are none."""

    __slots__ = ("depth", "pages")

    def __init__(self, depth: int) -> None:
        self.depth = depth
        self.pages: dict[int, array[int]] = {}

    @property
    def width(self) -> int:
        """The number of positions in a segment."""
        return LEAF_WIDTH >> self.depth

    def page_of(self, position: int) -> int:
        """Return the number of the page that has a position's segment."""
        return position >> (DEPTH_MAX - self.depth + PAGE_BITS)

    def toggle(self, position: int, digest: int) -> None:
        """Add the digest of an entry, or remove it."""
        index = position >> (DEPTH_MAX - self.depth)
        page = self.pages.get(index >> PAGE_BITS)
        if page is None:
            page = self.pages[index >> PAGE_BITS] = array("Q", bytes(PAGE_SEGMENTS * SEGMENT_BYTES))
        page[index & (PAGE_SEGMENTS - 1)] ^= digest & SEGMENT_MASK

    def digests(self, first: int, width: int, count: int) -> list[int]:
        """Return the digests of `count` consecutive pieces of `width` positions, each made of whole segments."""
        each, start = width // self.width, first // self.width
        return [self._xor(start + number * each, each) for number in range(count)]

    def matches(self, other: "Segments") -> bool:
        """Return whether the segments of a tree of the same depth are equal to these."""
        return self._used() == other._used()

    def _used(self) -> "dict[int, array[int]]":
        return {number: page for number, page in self.pages.items() if any(page)}

    def _xor(self, start: int, count: int) -> int:
        found = 0
        for index in range(start, start + count, PAGE_SEGMENTS):
            page, offset = self.pages.get(index >> PAGE_BITS), index & (PAGE_SEGMENTS - 1)
            if page is not None:
                found = reduce(xor, page[offset : offset + count], found)
        return found


def position_of(storage_key: bytes, partitions: int) -> int:
    """Return the position of a storage key within its partition; 0 if it has no token."""
    if len(storage_key) < TOKEN_BYTES:
        return 0
    # 40 bits hold any partition and position, and keep the product within a machine word.
    top = storage_key[0] << 32 | storage_key[1] << 24 | storage_key[2] << 16 | storage_key[3] << 8 | storage_key[4]
    return (top * partitions >> 16) & (POSITIONS - 1)


def boundary(partition: int, position: int, partitions: int) -> bytes:
    """Return bytes that sort after every storage key before a position, and before all others."""
    token = partition_start(partition * POSITIONS + position, partitions * POSITIONS)
    return b"\xff" * (TOKEN_BYTES + 1) if token >> TOKEN_BITS else token.to_bytes(TOKEN_BYTES, "big")
