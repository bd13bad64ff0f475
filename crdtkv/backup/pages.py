"""Groups the entries of a backup into pages that one node can store: each is of one shard, and of bounded size."""

from collections.abc import Iterable, Iterator

from crdtkv.crdt.entry import Entry
from crdtkv.ring.shards import Shards
from crdtkv.ring.token import partition_at
from crdtkv.wire.bulk_messages import PAGE_BYTES, PAGE_ROWS


class Page:
    """Identities and entries of one shard; `size` is their bytes."""

    def __init__(self) -> None:
        self.entries: list[tuple[bytes, Entry]] = []
        self.size = 0


def pages_of(entries: Iterable[tuple[bytes, Entry]], shards: Shards) -> Iterator[Page]:
    """Yield all entries in pages, which are full if the entries come in the order of their tokens."""
    filling: dict[int, Page] = {}
    current = -1
    for found in entries:
        identity, entry = found
        partition = partition_at(identity, shards.partitions)
        if partition != current:
            yield from filling.values()
            filling, current = {}, partition
        placement = shards.first_of(identity[: identity.find(b"\0")])
        page = filling.get(placement)
        if page is None:
            page = filling[placement] = Page()
        page.entries.append(found)
        page.size += len(identity) + entry.size
        if len(page.entries) >= PAGE_ROWS or page.size >= PAGE_BYTES:
            yield filling.pop(placement)
    yield from filling.values()
