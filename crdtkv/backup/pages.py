"""Groups the entries of a backup into pages that one node can store: each is of one shard, and of bounded size."""

from collections.abc import Iterable, Iterator

from crdtkv.crdt.entry import Entry
from crdtkv.hashing import token_bytes
from crdtkv.ring.shards import Shards
from crdtkv.ring.token import partition_at
from crdtkv.wire.bulk_messages import PAGE_BYTES, PAGE_ROWS


class Page:
    """Identities and entries of one shard; `size` is their bytes.

    If entries come in order, those before the storage key `next_start` are in this page or in earlier ones.
    """

    def __init__(self) -> None:
        self.entries: list[tuple[bytes, Entry]] = []
        self.size = 0
        self.next_start = b""


def pages_of(entries: Iterable[tuple[bytes, Entry]], shards: Shards) -> Iterator[Page]:
    """Yield all entries in pages, which are full if the entries come in the order of their tokens."""
    filling: dict[int, Page] = {}
    current = -1
    for found in entries:
        identity, entry = found
        partition = partition_at(identity, shards.partitions)
        if partition != current:
            while filling:
                yield _taken(filling, next(iter(filling)))
            current = partition
        placement = shards.first_of(identity[: identity.find(b"\0")])
        page = filling.get(placement)
        if page is None:
            page = filling[placement] = Page()
        page.entries.append(found)
        page.size += len(identity) + entry.size
        if len(page.entries) >= PAGE_ROWS or page.size >= PAGE_BYTES:
            yield _taken(filling, placement)
    while filling:
        yield _taken(filling, next(iter(filling)))


def _taken(filling: dict[int, Page], placement: int) -> Page:
    page = filling.pop(placement)
    # Only tokens: the name of a key should not be written to a file.
    firsts = [token_bytes(other.entries[0][0]) for other in filling.values()]
    page.next_start = min([token_bytes(page.entries[-1][0]), *firsts])
    return page
